"""The alert rules fire when they should, and speak of metrics and pages that are there."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from filegrid.client.admin.status import status_document
from filegrid.gateway.grid_metrics import grid_metrics
from filegrid.protocol.wire import head_pb2 as wire

ROOT = Path(__file__).parents[2]
RULES = ROOT / "deploy/prometheus/alerts.yml"


def anchors(page: Path) -> set[str]:
    """What links can name in it: its headings, as GitHub writes them."""
    titles = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


class AlertTests(SynchronousTestCase):
    def test_metrics(self) -> None:
        """Each metric that a rule asks for is one that a gateway tells."""
        status = wire.Status(leader="head-1", backups=wire.BackupStatus(interval_seconds=1))
        told = {family.name for family in grid_metrics(status_document(status))}
        asked = set(re.findall(r"filegrid_\w+", RULES.read_text()))
        self.assertGreater(len(asked), 10)
        self.assertEqual(asked - told, set())

    def test_manual(self) -> None:
        """Each alert names a part of the manual, which exists."""
        text = RULES.read_text()
        links = re.findall(r"manual: (\S+)#(\S+)", text)
        self.assertEqual(len(links), text.count("- alert: "))
        for page, anchor in links:
            self.assertIn(anchor, anchors(ROOT / page), page)

    def test_firing(self) -> None:
        """Each of them is seen to fire, and none where all is well."""
        tests = RULES.with_name("alerts_test.yml")
        for name in re.findall(r"- alert: (\w+)", RULES.read_text()):
            self.assertIn(f'"{name}"', tests.read_text())
        promtool = shutil.which("promtool")
        if promtool is None:
            raise SkipTest("promtool is not installed: it comes with Prometheus")
        for command in (("check", RULES), ("test", tests)):
            what, file = command
            done = subprocess.run(
                [promtool, what, "rules", file], capture_output=True, text=True, timeout=120
            )
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
