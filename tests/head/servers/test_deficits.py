"""Tests for tracking under-replicated chunks and the backlog of draining servers."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.servers.deficits import Deficit, Deficits, DrainBacklog
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.redundancy_scheme import Replicated
from filegrid.model import ContentId
from tests.head.entries import chunk


def deficit(number: int, *holders: str, leaving: tuple[str, ...], replication: int = 3) -> Deficit:
    record = ChunkRecord(
        chunk(1, number, 10), ContentId(b""), 0, Replicated(replication), released_ms=None
    )
    return Deficit(record=record, holders=holders, leaving=leaving, since=0.0, ready_at=0.0)


class Leaving(SynchronousTestCase):
    def test_drain_backlog(self) -> None:
        """The drain backlog stays correct when a chunk changes holders or urgency, or is
        repaired.
        """
        known = Deficits()
        known.put(deficit(1, "a", leaving=("b", "c")))
        known.put(deficit(2, "a", leaving=("b",), replication=5))
        self.assertEqual(
            (known.held("b"), known.held("c")), (DrainBacklog(2, 20, 5), DrainBacklog(1, 10, 3))
        )
        known.put(deficit(1, "a", "c", leaving=("b",)))  # same urgency as before
        self.assertEqual(
            (known.held("b"), known.held("c")), (DrainBacklog(2, 20, 5), DrainBacklog(0, 0, 0))
        )
        known.put(deficit(2, leaving=("b",), replication=4))
        self.assertEqual((known.held("b"), known.bytes), (DrainBacklog(2, 20, 4), 20))
        known.drop(chunk(1, 2).id)
        self.assertEqual((known.held("b"), known.bytes), (DrainBacklog(1, 10, 3), 10))
