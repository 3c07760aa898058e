"""Test the gateway's Prometheus endpoint, which reports on the whole grid."""

from __future__ import annotations

import base64
import re
import shutil
import subprocess
from collections.abc import Callable

from twisted.internet.defer import Deferred, succeed

from filegrid.gateway.service import Gateway
from filegrid.gateway.status_request import FRESH_SECONDS
from filegrid.http.connection import Connection
from filegrid.http.messages import Headers, HttpError, Request
from filegrid.model import Identity, Role
from tests.grid.case import GridCase


class Door:
    def close(self) -> Deferred[None]:
        return succeed(None)


def open_door(connect: Callable[[str, Identity | None], Connection]) -> Door:
    return Door()


class ScrapeCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)
        operator = self.new_client("ops", role=Role.OPERATOR)
        key = self.run_(operator.accounts.add_key("prometheus"))
        self.run_(operator.close())
        shown = base64.b64encode(f"{key.access_key}:{key.secret_key}".encode()).decode()
        self.key = Headers([("authorization", f"Basic {shown}")])
        self.gateway = Gateway(self.new_client("gateway-1", role=Role.GATEWAY), open_door)
        self.run_(self.gateway.start())

    def tearDown(self) -> None:
        self.run_(self.gateway.stop())
        super().tearDown()

    def scrape(self) -> dict[str, float]:
        """Return the value of each series, within Prometheus' scrape timeout."""
        request = Request(method="GET", target=b"/metrics", headers=self.key)
        answer = self.run_(self.gateway.answer(request), seconds=10)
        assert isinstance(answer.body, bytes)
        self.text = answer.body.decode()
        lines = (line for line in self.text.splitlines() if not line.startswith("#"))
        return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines)}


class Scrapes(ScrapeCase):
    def test_whole_grid(self) -> None:
        """Metrics cover nodes, disks, certificates and permissions, and new files add no series."""
        self.put("/a", b"hello")
        self.grid.advance(2 * FRESH_SECONDS)
        before = self.scrape()
        self.assertEqual(before["filegrid_has_leader"], 1)
        self.assertEqual(before["filegrid_files"], 1)
        self.assertEqual(before["filegrid_rights_open"], 1)
        for node in self.status().chunk_servers:
            self.assertEqual(before[f'filegrid_node_up{{node="{node.name}",role="chunk"}}'], 1)
            self.assertGreater(before[f'filegrid_server_free_bytes{{node="{node.name}"}}'], 0)
        ends = "filegrid_certificate_expires_timestamp_seconds"
        self.assertGreater(before[f'{ends}{{node="head-1",role="head"}}'], 1_700_000_000)
        for number in range(20):
            self.put(f"/{number}", b"more")
        self.assertEqual(self.scrape().keys(), before.keys())

    def test_well_formed(self) -> None:
        """The output is well formed, and passes promtool if that is installed."""
        self.put("/a", b"hello")
        self.scrape()
        for name in re.findall(r"^# HELP (\w+) ", self.text, re.MULTILINE):
            self.assertEqual(self.text.count(f"# TYPE {name} "), 1, name)
        promtool = shutil.which("promtool")
        if promtool is not None:
            done = subprocess.run(
                [promtool, "check", "metrics"], input=self.text, capture_output=True, text=True
            )
            self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_dead_server(self) -> None:
        """The metrics show a dead chunk server."""
        self.put("/a", b"hello" * 100_000)
        machine = self.grid.chunk_servers[0]
        machine.kill()
        self.grid.advance(6)
        found, name = self.scrape(), machine.name
        self.assertEqual(found[f'filegrid_node_up{{node="{name}",role="chunk"}}'], 0)
        self.assertEqual(found[f'filegrid_server_state{{node="{name}",state="dead"}}'], 1)

    def test_many(self) -> None:
        """All scrapes within one second share a single status query to the heads."""
        asked: list[object] = []
        ask = self.gateway._client.status

        async def status() -> dict[str, object]:
            asked.append(None)
            return await ask()

        self.patch(self.gateway._client, "status", status)
        self.grid.advance(2)
        asked.clear()  # ignore the queries made for the web page
        request = Request(method="GET", target=b"/metrics", headers=self.key)
        scraping = [self.begin(self.gateway.answer(request)) for _ in range(20)]
        for one in scraping:
            self.assertEqual(self.grid.wait(one).status, 200)
        self.scrape()
        self.assertEqual(len(asked), 1)

    def test_strangers(self) -> None:
        """The metrics require authentication and reject POST requests."""
        for headers, method, status in ((Headers(), "GET", 401), (self.key, "POST", 405)):
            request = Request(method=method, target=b"/metrics", headers=headers)
            error = self.failureResultOf(Deferred.fromCoroutine(self.gateway.answer(request)))
            assert isinstance(error.value, HttpError)
            self.assertEqual(error.value.status, status)

    def test_revoked(self) -> None:
        """A revoked certificate loses access to the metrics at once, even if it was just used."""
        eve = Identity("simulated", Role.CLIENT, "eve", valid_from=5)
        request = Request(method="GET", target=b"/metrics", identity=eve)
        self.assertEqual(self.run_(self.gateway.answer(request)).status, 200)
        operator = self.new_client("ops", role=Role.OPERATOR)
        self.run_(operator.accounts.revoke("eve"))
        self.run_(operator.close())
        for _ in range(2):
            with self.assertRaises(HttpError) as caught:
                self.run_(self.gateway.answer(request))
            self.assertEqual(caught.exception.status, 403)


class WithoutLeader(ScrapeCase):
    heads = 3
    chunk_servers = 1

    def test_no_leader(self) -> None:
        """Known scrapers get a prompt response without a leader; anonymous ones are refused."""
        self.scrape()
        eve = Identity("simulated", Role.CLIENT, "eve", valid_from=5)
        by_certificate = Request(method="GET", target=b"/metrics", identity=eve)
        self.run_(self.gateway.answer(by_certificate))
        leader, *others = self.grid.heads
        for machine in others:
            machine.kill()
        self.grid.advance(30)
        since = self.grid.clock.seconds()
        self.assertEqual(self.scrape()["filegrid_has_leader"], 0)
        self.assertLess(self.grid.clock.seconds() - since, 1)
        self.run_(self.gateway.answer(by_certificate))
        stranger = Deferred.fromCoroutine(
            self.gateway.answer(Request(method="GET", target=b"/metrics"))
        )
        self.failureResultOf(stranger, HttpError)
        leader.kill()
        self.grid.advance(30)
        self.assertEqual(self.scrape()["filegrid_has_leader"], 0)
