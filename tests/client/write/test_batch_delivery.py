"""Tests for delivering a batch of small chunks: when it is complete, and when a slow server is
skipped.
"""

from __future__ import annotations

from collections.abc import Mapping

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.write.batch_delivery import LATE_FACTOR, MIN_LATE_SECONDS, BatchDelivery
from filegrid.errors import DiskFailed, GridError, Unavailable
from filegrid.model import ChunkId
from tests.chunk.contract import chunk_id
from tests.grid.case import GridCase, content

Answer = Deferred[Mapping[ChunkId, GridError]]


class Deliveries(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.answers: dict[str, Answer] = {name: Deferred() for name in ("a", "b", "c")}
        self.delivery = BatchDelivery(self.clock, self.answers, 2)

    def test_all(self) -> None:
        """A delivery ends when all servers have responded, and records each outcome."""
        failed = {chunk_id(1): DiskFailed("it broke")}
        self.answers["b"].callback({})
        self.answers["a"].callback(failed)
        self.assertNoResult(self.delivery.over)
        gone = Unavailable("gone")
        self.answers["c"].errback(Failure(gone))
        self.successResultOf(self.delivery.over)
        self.assertEqual(self.delivery.outcomes, {"a": failed, "b": {}, "c": gone})
        self.assertEqual((self.delivery.left, self.clock.getDelayedCalls()), ({}, []))

    def test_late(self) -> None:
        """Once enough servers have stored the batch, the last one gets only a short grace
        period.
        """
        self.answers["a"].callback({})
        self.answers["b"].callback({})
        self.clock.advance(MIN_LATE_SECONDS * 0.9)
        self.assertNoResult(self.delivery.over)
        self.clock.advance(MIN_LATE_SECONDS * 0.1)
        self.successResultOf(self.delivery.over)
        self.assertIsInstance(self.delivery.outcomes["c"], Unavailable)
        self.assertEqual([*self.delivery.left], ["c"])

    def test_all_slow(self) -> None:
        """The grace period grows with the time that the other servers took."""
        self.clock.advance(2)
        self.answers["a"].callback({})
        self.answers["b"].callback({})
        self.clock.advance(2 * LATE_FACTOR * 0.9)
        self.assertNoResult(self.delivery.over)
        self.answers["c"].callback({})
        self.successResultOf(self.delivery.over)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_not_enough(self) -> None:
        """No grace period starts while only one of three servers has responded."""
        self.answers["a"].callback({})
        self.clock.advance(100)
        self.assertNoResult(self.delivery.over)

    def test_late_and_failed(self) -> None:
        """The grace period is based on the successful response, not on the failed one."""
        self.clock.advance(0.5)
        self.answers["a"].callback({})
        self.clock.advance(3)
        self.answers["b"].callback({chunk_id(1): DiskFailed("it broke")})
        self.clock.advance(0.5 * LATE_FACTOR * 0.9)
        self.assertNoResult(self.delivery.over)
        self.clock.advance(0.5 * LATE_FACTOR * 0.1)
        self.successResultOf(self.delivery.over)
        self.assertIsInstance(self.delivery.outcomes["c"], Unavailable)

    def test_none_stored(self) -> None:
        """Immediate failures do not start a grace period."""
        for name in ("a", "b"):
            self.answers[name].errback(Failure(Unavailable("gone")))
        self.clock.advance(100)
        self.assertNoResult(self.delivery.over)

    def test_answers_late(self) -> None:
        """A late server's response remains available in ``left``."""
        self.answers["a"].callback({})
        self.answers["b"].callback({})
        self.clock.advance(MIN_LATE_SECONDS)
        self.answers["c"].errback(Failure(Unavailable("gone")))
        self.failureResultOf(self.delivery.left["c"], Unavailable)

    def test_cancelled_or_crashed(self) -> None:
        """Cancellation or an unexpected exception cancels the in-flight requests."""
        self.answers["a"].callback({})
        self.delivery.over.cancel()
        self.failureResultOf(self.delivery.over, CancelledError)
        self.assertTrue(self.answers["b"].called and self.answers["c"].called)
        answers: dict[str, Answer] = {name: Deferred() for name in ("a", "b")}
        delivery = BatchDelivery(self.clock, answers, 1)
        answers["a"].errback(Failure(KeyError("a bug")))
        self.failureResultOf(delivery.over, KeyError)
        self.assertTrue(answers["b"].called)
        self.assertEqual(self.clock.getDelayedCalls(), [])


class Stalls(GridCase):
    chunk_servers = 5

    def test_stalled_server(self) -> None:
        """An unresponsive server delays small writes once, by about a second, and the files are
        later re-replicated.
        """
        self.stall(3)

    def test_every_replica_needed(self) -> None:
        """If every replica is required, another server replaces the unresponsive one after that
        delay.
        """
        self.stall(2)

    def stall(self, replication: int) -> None:
        self.put("/first", b"1", replication=replication)
        self.grid.network.isolate("chunk-2")
        waited = []
        for number in range(30):
            begun = self.grid.clock.seconds()
            self.put(f"/f{number}", content(1000, number), replication=replication)
            waited.append(self.grid.clock.seconds() - begun)
        self.assertLess(max(waited), 1.5 * MIN_LATE_SECONDS)
        self.assertLess(sum(waited), 3 * MIN_LATE_SECONDS)
        self.grid.network.rejoin("chunk-2")
        self.grid.advance(3)  # a new chunk does not count as under-replicated yet
        self.until_healthy()
        for number in range(30):
            self.assertEqual(self.read(f"/f{number}"), content(1000, number))
            self.assertEqual(len(self.holders(f"/f{number}")), replication)
