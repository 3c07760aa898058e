"""Tests for a node's own health and metrics endpoints."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import Busy
from filegrid.http.messages import HttpError, Request
from filegrid.model import Address, Identity, Role
from filegrid.monitoring.exposition import Family, sample
from filegrid.service.monitor import MAX_CONNECTIONS, Monitor, is_local
from filegrid.simulation.grid import SimulatedGrid

ANN = Identity("simulated", Role.CLIENT, "ann", valid_from=5)


class Node:
    why = ""

    def trouble(self) -> str:
        return self.why

    def figures(self) -> Iterator[Family]:
        yield sample("filegrid_own_chunks", "Chunks.", 3)


class Watching(SynchronousTestCase):
    def setUp(self) -> None:
        grid = SimulatedGrid(seed=1, heads=1, health=0, chunk_servers=1, racks=1)
        runtime, identity = grid.client_runtime()
        self.revocations = runtime.revocations
        self.node = Node()
        self.monitor = Monitor(runtime, self.node, identity, lambda: 0)

    def ask(self, path: str, *, is_local: bool = False, **choices: Any) -> tuple[int, str]:
        request = Request(method="GET", target=path.encode(), **choices)
        try:
            answer = self.monitor.answer(request, is_local=is_local)
        except HttpError as error:
            return error.status, error.what
        assert isinstance(answer.body, bytes)
        return answer.status, answer.body.decode()

    def test_health(self) -> None:
        """Liveness and readiness need no authentication, and a node that is not ready gives the
        reason.
        """
        self.assertEqual(self.ask("/health/live"), (200, "ok\n"))
        self.assertEqual(self.ask("/health/ready"), (503, "the node is starting"))
        self.monitor.started = True
        self.assertEqual(self.ask("/health/ready"), (200, "ok\n"))
        self.node.why = "no head leads"
        self.assertEqual(self.ask("/health/ready"), (503, "no head leads"))

    def test_metrics(self) -> None:
        """Metrics require a local connection or a valid certificate of the grid."""
        self.assertEqual(self.ask("/metrics")[0], 403)
        for choices in ({"is_local": True}, {"identity": ANN}):
            status, text = self.ask("/metrics", **choices)
            self.assertEqual(status, 200)
            self.assertIn("\nfilegrid_own_chunks 3.0\n", text)
            self.assertIn("\nprocess_open_fds ", text)

    def test_connection_limit(self) -> None:
        """Connections are limited, and an idle one is evicted to admit a new one."""
        connections = [self.monitor.connect("x", None) for _ in range(MAX_CONNECTIONS)]
        for one in connections:
            one.is_idle = False
        self.assertRaises(Busy, self.monitor.connect, "x", None)
        connections[0].connectionLost()
        self.monitor.connect("x", None)
        connections[7].is_idle = True
        for _ in range(3):
            self.monitor.connect("x", None)

    def test_local(self) -> None:
        """Only loopback addresses count as local, and so qualify for plain HTTP."""
        for host, wanted in (
            *(("127.0.0.1", True), ("::1", True), ("localhost", True)),
            *(("0.0.0.0", False), ("::", False), ("192.0.2.7", False), ("node.example", False)),
        ):
            self.assertEqual(is_local(Address(host, 1)), wanted, host)
