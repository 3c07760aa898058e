"""Tests for :mod:`filegrid.chunk.head_links`."""

from __future__ import annotations

import random

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from filegrid.chunk.head_links import FOLLOWER_SECONDS, MAX_CHANGES, _ChangeReporter
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire.values_pb2 import ChunkRef
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.simulation.machine.process import SimulatedThreads
from tests.head.manual_threads import runtime_of


class Head:
    """A fake link to a head."""

    reads: Deferred[None]

    def __init__(self) -> None:
        self.told: list[wire.Changes] = []
        self.is_slow = False

    def tell(self, request: wire.Changes) -> None:
        self.told.append(request)

    async def drained(self) -> None:
        if self.is_slow:
            self.reads = Deferred()
            await self.reads


def came(first: int, count: int) -> wire.Changes:
    refs = [ChunkRef(id=number.to_bytes(16, "big")) for number in range(first, first + count)]
    return wire.Changes(added=refs)


class Telling(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.head = Head()
        runtime = runtime_of(
            self.clock, SimulatedDisk(random.Random(1)), SimulatedThreads(self.clock)
        )
        self.telling = _ChangeReporter(runtime, self.head, 1)  # type: ignore[arg-type]
        self.telling.unsubscribe = lambda: None
        self.telling.start()

    def counts(self) -> list[int]:
        return [len(one.added) for one in self.head.told]

    def test_changes_are_batched_for_follower(self) -> None:
        self.telling.add(came(0, 3))
        self.clock.advance(FOLLOWER_SECONDS / 2)
        self.telling.add(came(3, 4))
        self.assertEqual(self.counts(), [])
        self.clock.advance(FOLLOWER_SECONDS / 2)
        self.assertEqual(self.counts(), [7])

    def test_changes_are_sent_to_leader_immediately(self) -> None:
        self.telling.add(came(0, 3))
        self.telling.leads = True
        self.telling.reschedule()
        self.clock.advance(0)
        self.assertEqual(self.counts(), [3])
        self.telling.add(came(3, 1))
        self.telling.add(came(4, 1))
        self.clock.advance(0)
        self.assertEqual(self.counts(), [3, 2])

    def test_slow_head(self) -> None:
        """Changes are held back until the head has read the previous message."""
        self.telling.leads = self.head.is_slow = True
        self.telling.add(came(0, 1))
        self.clock.advance(0)
        self.telling.add(came(1, 1))
        self.telling.add(came(2, 1))
        self.clock.advance(10)
        self.assertEqual(self.counts(), [1])
        self.head.reads.callback(None)
        self.clock.advance(0)
        self.assertEqual(self.counts(), [1, 2])

    def test_more_than_one_message(self) -> None:
        """A backlog larger than one message is sent without delay, so that it cannot keep
        growing.
        """
        for number in range(5):
            self.telling.add(came(number * MAX_CHANGES, MAX_CHANGES))
        self.clock.advance(FOLLOWER_SECONDS)
        self.clock.pump([0] * 5)
        self.assertEqual(self.counts(), [MAX_CHANGES] * 5)
        self.telling.add(came(0, 1))
        self.clock.advance(0)
        self.assertEqual(len(self.counts()), 5)
