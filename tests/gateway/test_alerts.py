"""Tests that the alert rules fire correctly and refer to existing metrics and manual pages."""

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
    """Return the anchors that GitHub generates for the page's headings."""
    titles = re.findall(r"^#+ (.*)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


class AlertTests(SynchronousTestCase):
    def test_metrics(self) -> None:
        """Every metric used in a rule is exported by the gateway."""
        status = wire.Status(leader="head-1", backups=wire.BackupStatus(interval_seconds=1))
        told = {family.name for family in grid_metrics(status_document(status))}
        asked = set(re.findall(r"filegrid_\w+", RULES.read_text()))
        self.assertGreater(len(asked), 10)
        self.assertEqual(asked - told, set())

    def test_manual(self) -> None:
        """Every alert links to an existing section of the manual."""
        text = RULES.read_text()
        links = re.findall(r"manual: (\S+)#(\S+)", text)
        self.assertEqual(len(links), text.count("- alert: "))
        for page, anchor in links:
            self.assertIn(anchor, anchors(ROOT / page), page)

    def test_firing(self) -> None:
        """Every alert is covered by the promtool tests, and those tests pass."""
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
