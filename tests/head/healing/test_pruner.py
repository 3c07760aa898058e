"""Tests for :mod:`filegrid.head.healing.pruner`."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.healing.pruner import MAX_EXAMINED, Pruner
from filegrid.head.healing.replication_plan import RepairBudget
from filegrid.head.servers.liveness import State
from filegrid.head.servers.redundancy import Surplus
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.redundancy_scheme import Replicated
from filegrid.model import ContentId
from tests.head.entries import chunk


class _Link:
    """A fake link that records which chunks it is asked to verify and never replies."""

    def __init__(self) -> None:
        self.asked: set[bytes] = set()

    def call(self, request: Any, answer: object, *, timeout_seconds: float) -> Deferred[object]:
        self.asked.update(request.chunk_ids)
        return Deferred()


class _Roster:
    """A fake roster in which all servers are live. It counts state lookups."""

    complete = True

    def __init__(self, link: _Link) -> None:
        self.asked = 0
        self._server = SimpleNamespace(link=link, reported=True, fenced=True)

    def state(self, name: str) -> State:
        self.asked += 1
        return State.LIVE

    def racks(self) -> dict[str, str]:
        return {}

    def __getitem__(self, name: str) -> Any:
        return self._server


class Ticks(SynchronousTestCase):
    """A server returns after all its chunks were re-replicated, so each has a surplus replica."""

    def setUp(self) -> None:
        self.link = _Link()
        self.roster = _Roster(self.link)
        self.work = {name: RepairBudget() for name in "abcd"}
        records = [
            ChunkRecord(chunk(1, number), ContentId(b""), 0, Replicated(1), released_ms=None)
            for number in range(5 * MAX_EXAMINED)
        ]
        surplus = {one.chunk.id: Surplus(record=one, holders=("a", "b")) for one in records}
        self.last = records[-1]
        surplus[self.last.chunk.id] = Surplus(record=self.last, holders=("c", "d"))
        fleet: Any = SimpleNamespace(
            roster=self.roster,
            capacity=SimpleNamespace(use=dict),
            redundancy=SimpleNamespace(surplus=surplus, settled=True, touch=list),
        )
        runtime: Any = SimpleNamespace(clock=Clock())
        self.pruning = Pruner(runtime, fleet, self.work)
        self.addCleanup(lambda: Deferred.fromCoroutine(self.pruning.stop()))

    def test_bounded(self) -> None:
        """One tick examines a bounded number of chunks, so that the leader can renew its lease
        (R5).
        """
        self.pruning.tick()
        self.assertLessEqual(self.roster.asked, 2 * MAX_EXAMINED)
        self.assertEqual(self.link.asked, set())

    def test_no_starvation(self) -> None:
        """Throttled chunks do not block the chunks queued behind them."""
        self.work["c"].read_bytes = self.work["d"].read_bytes = 1.0
        for _ in range(5):
            self.pruning.tick()
        self.assertEqual(self.link.asked, {self.last.chunk.id})
