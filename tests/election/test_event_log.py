"""Tests that the election event log is ordered and free of duplicates."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.event_log import ElectionEventLog
from filegrid.protocol.wire.health_pb2 import Event


def election(epoch: int, at_ms: int) -> Event:
    return Event(kind=Event.KIND_ELECTION, epoch=epoch, node="head-1", at_ms=at_ms)


def verdict(epoch: int, at_ms: int) -> Event:
    return Event(kind=Event.KIND_VERDICT, epoch=epoch, node="head-1", at_ms=at_ms)


class EventLogTests(SynchronousTestCase):
    def test_once(self) -> None:
        """An election recorded by two nodes is one event, but a second verdict in an epoch is a new
        one.
        """
        log = ElectionEventLog(most=10)
        self.assertTrue(log.add(election(1, 1000)))
        self.assertFalse(log.add(election(1, 1100)))
        self.assertTrue(log.add(verdict(1, 2000)))
        self.assertFalse(log.add(verdict(1, 2000)))
        self.assertTrue(log.add(verdict(1, 9000)))
        self.assertEqual([one.at_ms for one in log.events], [1000, 2000, 9000])

    def test_order_and_bound(self) -> None:
        """Events are ordered oldest first, and the oldest are dropped first."""
        log = ElectionEventLog((election(n, 1000 * n) for n in (3, 1, 2, 5, 4)), most=3)
        self.assertEqual([one.epoch for one in log.events], [3, 4, 5])

    def test_last_verdict(self) -> None:
        """`last_verdict` is the newest verdict, regardless of arrival order."""
        log = ElectionEventLog([verdict(2, 2000), election(3, 3000), verdict(1, 1000)], most=10)
        self.assertEqual(log.last_verdict, verdict(2, 2000))
        self.assertIsNone(ElectionEventLog(most=3).last_verdict)
