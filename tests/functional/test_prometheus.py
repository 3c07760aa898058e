"""Test the alert rules and the dashboard with a real Prometheus and a real grid."""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import socket
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode

from twisted.trial.unittest import SkipTest

from tests.functional.case import RealGrid

DEPLOY = Path(__file__).parents[2] / "deploy"
RULES = DEPLOY / "prometheus/alerts.yml"
DASHBOARD = DEPLOY / "grafana/filegrid.json"

CONFIG = """
global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: filegrid
    scheme: https
    basic_auth: {{username: "{user}", password: "{password}"}}
    tls_config: {{ca_file: "{authority}"}}
    static_configs: [{{targets: ["{target}"]}}]
  - job_name: head
    static_configs: [{{targets: ["{head}"]}}]
"""


def free_address() -> str:
    """Return a loopback address whose port was free a moment ago."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


class Alarms(RealGrid):
    def begin_prometheus(self, program: str) -> None:
        """Start Prometheus with the shipped rules, but with each `for` duration set to 1 s."""
        text = "".join((self.home / name).read_text() for name in ("web.env", "s3.env"))
        values = dict(re.findall(r"""^(\w+)=['"]?(.*?)['"]?$""", text, re.MULTILINE))
        config = CONFIG.format(
            user=values["AWS_ACCESS_KEY_ID"],
            password=values["AWS_SECRET_ACCESS_KEY"],
            authority=values["AWS_CA_BUNDLE"],
            target=values["FILEGRID_WEB_URL"].removeprefix("https://"),
            head=self.head,
        )
        (self.files / "prometheus.yml").write_text(config)
        rules = re.sub(r"\bfor: \w+", "for: 1s", RULES.read_text())
        (self.files / "alerts.yml").write_text(rules)
        self.address = free_address()
        trust = ssl.create_default_context(cafile=values["AWS_CA_BUNDLE"])
        with contextlib.suppress(HTTPError):  # a refused request is counted too
            urllib.request.urlopen(values["FILEGRID_WEB_URL"] + "/files/", context=trust)
        process = subprocess.Popen(
            [
                program,
                f"--config.file={self.files / 'prometheus.yml'}",
                f"--storage.tsdb.path={self.files / 'series'}",
                f"--web.listen-address={self.address}",
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)

    def until_firing(self, *wanted: str) -> None:
        """Wait until these alerts fire, and no others."""
        deadline_at = time.monotonic() + 60
        firing: set[str] | None = None
        while firing != set(wanted):
            self.assertLess(time.monotonic(), deadline_at, f"{firing} fire, not {wanted}")
            time.sleep(0.2)
            try:
                if not self.found('up{job="filegrid"}==1'):
                    continue
                url = f"http://{self.address}/api/v1/alerts"
                alerts = json.load(urllib.request.urlopen(url, timeout=10))["data"]["alerts"]
            except OSError:
                continue  # Prometheus is still starting
            firing = {one["labels"]["alertname"] for one in alerts if one["state"] == "firing"}

    def found(self, query: str) -> list[object]:
        """Return the series that currently match a query.

        :raises OSError: if Prometheus rejects the query or does not respond.
        """
        url = f"http://{self.address}/api/v1/query?{urlencode({'query': query})}"
        series: list[object] = json.load(urllib.request.urlopen(url, timeout=10))["data"]["result"]
        return series

    def watch_head(self) -> None:
        """Enable the head's own monitoring endpoint."""
        self.head = free_address()
        settings = self.home / "etc/head-1.toml"
        settings.write_text(
            settings.read_text().replace("[node]", f'[node]\nmonitor = "{self.head}"', 1)
        )
        self.node("stop", "head-1")
        self.node("start", "head-1")
        with urllib.request.urlopen(f"http://{self.head}/health/live", timeout=10) as answer:
            self.assertEqual(answer.read(), b"ok\n")

    def check_dashboard(self) -> None:
        """Check that every dashboard query returns data for a healthy grid."""
        panels = json.loads(DASHBOARD.read_text())["panels"]
        queries = {target["expr"] for panel in panels for target in panel.get("targets", ())}
        self.assertGreater(len(queries), 15)
        deadline_at = time.monotonic() + 60
        while queries := {query for query in queries if not self.found(query)}:
            self.assertLess(time.monotonic(), deadline_at, f"nothing is found for {queries}")
            time.sleep(0.5)

    def test_alarms(self) -> None:
        """A dead chunk server fires one alert until it returns, and every dashboard panel has
        data.
        """
        prometheus = shutil.which("prometheus")
        if prometheus is None:
            raise SkipTest("prometheus is not installed")
        self.filegrid(
            *("up", "--home", str(self.home), "--heads", "1", "--health", "0"),
            *("--chunk-servers", "3", "--set", "chunk.heartbeat_seconds=0.2"),
            *("--set", "chunk.suspect_seconds=0.6", "--set", "chunk.dead_seconds=1.5"),
        )
        self.watch_head()
        self.begin_prometheus(prometheus)
        self.until_firing()
        self.check_dashboard()
        self.node("kill", "chunk-1")
        self.until_firing("FileGridNodeDown")
        self.node("start", "chunk-1")
        self.until_firing()
