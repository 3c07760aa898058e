"""Tests for hedged reads: when a second replica is tried, and which response is used."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast
from unittest import mock

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.core.retry import RetryBudget
from filegrid.client.read.hedging import (
    LATE_FACTOR,
    MAX_HEDGE_BURST,
    MIN_LATE_SECONDS,
    UNKNOWN_LATE_SECONDS,
    Hedges,
)
from filegrid.client.read.source import ReplicaSource
from filegrid.client.servers.latencies import Latencies
from filegrid.errors import DeadlineExceeded, GridError, Unavailable
from filegrid.runtime import Runtime
from tests.grid.case import CHUNK, GridCase, content

BLOCKS = [memoryview(b"blocks")]


class StandIn:
    """A fake replica source that responds when the test tells it to."""

    def __init__(self, server: str) -> None:
        self.server = server
        self.failure: GridError | None = None
        self.received_bytes = self.moved_bytes = 0
        self.asked = 0
        self.dropped = False
        self.answer: Deferred[list[memoryview]] = Deferred()

    async def next(self) -> list[memoryview]:
        self.asked += 1
        return await self.answer

    def drop(self) -> None:
        self.dropped = True

    def give(self) -> None:
        self.answer.callback(BLOCKS)

    def fail(self) -> None:
        self.failure = Unavailable(f"{self.server} is ill")
        self.answer.errback(Failure(self.failure))


class Hedging(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.runtime = cast(Runtime, mock.Mock(clock=self.clock))
        self.latencies = Latencies()
        self.hedges = Hedges(self.clock, self.latencies)
        for server in ("a", "b", "c"):
            self.latencies.note(server, 0.01)
        self.first, self.second = StandIn("a"), StandIn("b")

    def ask(
        self, others: Sequence[StandIn] | None = None
    ) -> Deferred[tuple[ReplicaSource, object]]:
        left = [self.second] if others is None else list(others)

        def another(late: set[str]) -> ReplicaSource | None:
            return next((cast(ReplicaSource, one) for one in left if one.server not in late), None)

        first, patience = cast(ReplicaSource, self.first), RetryBudget(self.runtime, 30)
        return Deferred.fromCoroutine(self.hedges.next(first, another, patience))

    def late(self, seconds: float = MIN_LATE_SECONDS) -> None:
        self.clock.advance(seconds)

    def test_in_time(self) -> None:
        """No hedge is sent if the first source responds in time."""
        asking = self.ask()
        self.clock.advance(MIN_LATE_SECONDS * 0.9)
        self.first.give()
        self.assertEqual(self.successResultOf(asking), (self.first, BLOCKS))
        self.assertEqual((self.second.asked, self.clock.getDelayedCalls()), (0, []))

    def test_late(self) -> None:
        """A late source is hedged and the faster response is used, while the late request stays
        open.
        """
        asking = self.ask()
        self.late()
        self.second.give()
        self.assertEqual(self.successResultOf(asking), (self.second, BLOCKS))
        self.assertEqual((self.hedges.late_servers(), self.first.dropped), ({"a"}, False))
        self.first.give()
        self.assertEqual((self.hedges.late_servers(), self.first.dropped), (set(), True))

    def test_first_wins(self) -> None:
        """The first source's response is used if it arrives before the hedge's."""
        asking = self.ask()
        self.late()
        self.first.give()
        self.assertEqual(self.successResultOf(asking), (self.first, BLOCKS))
        self.assertEqual(self.hedges.late_servers(), {"b"})
        self.second.fail()
        self.assertEqual(self.hedges.late_servers(), set())

    def test_one_fails(self) -> None:
        """If one of the two sources fails, the other's response is used."""
        for first_fails in (True, False):
            self.first, self.second = first, second = StandIn("a"), StandIn("b")
            loser, winner = (first, second) if first_fails else (second, first)
            asking = self.ask()
            self.late()
            loser.fail()
            self.assertNoResult(asking)
            winner.give()
            self.assertEqual(self.successResultOf(asking), (winner, BLOCKS))

    def test_both_fail(self) -> None:
        """If both sources fail, the last error is raised and no timer is left running."""
        asking = self.ask()
        self.late()
        self.first.fail()
        self.second.fail()
        failure = self.failureResultOf(asking, Unavailable)
        self.assertEqual(str(failure.value), "b is ill")
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_fails_before_it_is_late(self) -> None:
        """An early failure is raised immediately, without a hedge, so that the caller can pick
        another source.
        """
        asking = self.ask()
        self.first.fail()
        self.failureResultOf(asking, Unavailable)
        self.assertEqual((self.second.asked, self.clock.getDelayedCalls()), (0, []))

    def test_no_other_source(self) -> None:
        """If there is no other source, the read keeps waiting for the first."""
        asking = self.ask([])
        self.late()
        self.assertNoResult(asking)
        self.first.give()
        self.assertEqual(self.successResultOf(asking), (self.first, BLOCKS))

    def test_third(self) -> None:
        """If the second source is also late, a third is tried."""
        third = StandIn("c")
        asking = self.ask([self.second, third])
        self.late()
        self.assertEqual((self.second.asked, third.asked), (1, 0))
        self.late()
        self.assertEqual((self.second.asked, third.asked), (1, 1))
        third.give()
        self.assertEqual(self.successResultOf(asking), (third, BLOCKS))
        self.assertEqual(self.hedges.late_servers(), {"a", "b"})

    def test_no_time_left(self) -> None:
        """All sources are dropped when the caller's deadline passes."""
        asking = self.ask()
        for _ in range(130):
            self.late()
        self.failureResultOf(asking, DeadlineExceeded)
        self.assertEqual((self.first.dropped, self.second.dropped), (True, True))
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_hedge_delay(self) -> None:
        """The hedge delay follows the other servers' latency, or is one second if that is
        unknown.
        """
        for _ in range(20):
            self.latencies.note("b", 2.0)
            self.latencies.note("c", 2.0)
        self.ask()
        self.late(LATE_FACTOR * 2.0 * 0.9)
        self.assertEqual(self.second.asked, 0)
        self.late(LATE_FACTOR * 2.0 * 0.1)
        self.assertEqual(self.second.asked, 1)
        self.hedges = Hedges(self.clock, Latencies())
        self.first, self.second = StandIn("a"), StandIn("b")
        self.ask()
        self.late(UNKNOWN_LATE_SECONDS * 0.9)
        self.assertEqual(self.second.asked, 0)
        self.late(UNKNOWN_LATE_SECONDS * 0.1)
        self.assertEqual(self.second.asked, 1)

    def test_slow_link(self) -> None:
        """No hedge is sent while bytes keep arriving, however slowly; one is sent when they
        stop.
        """
        self.ask()
        for _ in range(20):
            self.late(MIN_LATE_SECONDS * 0.8)
            self.first.received_bytes += 1000
        self.assertEqual(self.second.asked, 0)
        self.late(2 * MIN_LATE_SECONDS)
        self.late(MIN_LATE_SECONDS)
        self.assertEqual(self.second.asked, 1)

    def test_very_slow_link(self) -> None:
        """The deadline is extended for as long as the transfer makes progress."""
        asking = self.ask(others=[])
        for _ in range(50):
            self.late(1)
            self.first.moved_bytes += 1000
        self.assertNoResult(asking)
        for _ in range(32):
            self.late(1)
        self.failureResultOf(asking, DeadlineExceeded)

    def test_hedges_are_rate_limited(self) -> None:
        """If every request is late, one in ten is hedged after an initial burst."""
        asked = 0
        for _ in range(100):
            self.first, self.second = StandIn("a"), StandIn("b")
            self.ask()
            self.late()
            asked += self.second.asked
            self.first.give()
        self.assertGreaterEqual(asked, MAX_HEDGE_BURST + 8)
        self.assertLessEqual(asked, MAX_HEDGE_BURST + 11)

    def test_cancelled(self) -> None:
        """Cancelling the read drops both sources."""
        asking = self.ask()
        self.late()
        asking.cancel()
        self.failureResultOf(asking, CancelledError)
        self.assertTrue(self.first.dropped and self.second.dropped)
        self.assertEqual((self.clock.getDelayedCalls(), self.hedges.late_servers()), ([], set()))

    def test_unexpected_exception(self) -> None:
        """An exception that is not a GridError is raised immediately and cancels the other
        source.
        """
        asking = self.ask()
        self.late()
        self.first.answer.errback(Failure(KeyError("a bug")))
        self.failureResultOf(asking, KeyError)
        self.assertTrue(self.second.answer.called and self.second.dropped)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_closed(self) -> None:
        """Closing cancels late requests that are still open."""
        self.ask()
        self.late()
        self.second.give()
        self.successResultOf(Deferred.fromCoroutine(self.hedges.close()))
        self.assertTrue(self.first.answer.called)


class Stalls(GridCase):
    """Hedging on a simulated grid with an unresponsive server or slow links."""

    chunk_servers = 5

    def test_slow_links(self) -> None:
        """Links that take seconds per MiB do not trigger hedges."""
        data = content(6 * CHUNK)
        self.put("/f", data)
        for machine in self.grid.chunk_servers:
            self.grid.network.conditions(machine.name, "client-1").bytes_per_second = 100_000
        self.assertGreater(self.seconds_of("/f", data), 3)
        self.assertEqual(self.client.access.hedges._tokens, MAX_HEDGE_BURST)

    def seconds_of(self, path: str, data: bytes) -> float:
        begun = self.grid.clock.seconds()
        self.assertEqual(self.read(path), data)
        return self.grid.clock.seconds() - begun

    def test_stalled_replica(self) -> None:
        """A stalled replica delays reads once, by a fraction of a second, and is reported to the
        head.
        """
        data = content(6 * CHUNK)
        self.put("/f", data)
        for _ in range(5):
            self.read("/f")  # measures the servers' latencies
        self.grid.network.cut(self.holders("/f")[0], "client-1")
        waited = [self.seconds_of("/f", data) for _ in range(20)]
        self.assertLess(max(waited), 2 * MIN_LATE_SECONDS)
        self.assertGreater(max(waited), MIN_LATE_SECONDS)
        self.assertLess(sum(waited), 3 * MIN_LATE_SECONDS)
        self.grid.advance(6)
        self.assertEqual(len(self.client.access.reported), 1)
