"""Tests for planning write pipelines and backing off from failing servers."""

from __future__ import annotations

from itertools import combinations, pairwise, permutations

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.servers.backoff import AVOID_SECONDS, MAX_AVOID_SECONDS, ServerBackoff
from filegrid.client.servers.routes import REMEMBERED_SECONDS, Routes
from filegrid.protocol.wire.head_pb2 import Target

TARGETS = [Target(server=name, address=f"{name}:1") for name in "abcd"]


class Planning(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.ways = Routes(self.clock)

    def planned(self) -> list[str]:
        return ["".join(one.server for one in part) for part in self.ways.plan(TARGETS)]

    def test_one_pipeline(self) -> None:
        """All targets share one pipeline unless a link between them has failed recently."""
        self.assertEqual(self.planned(), ["abcd"])
        self.ways.learn("a", "b")
        self.assertEqual(self.planned(), ["a", "bcd"])
        self.clock.advance(REMEMBERED_SECONDS)
        self.assertEqual(self.planned(), ["abcd"])

    def test_split_at_failed_link(self) -> None:
        """A pipeline is split only at the failed link."""
        self.ways.learn("b", "c")
        self.assertEqual(self.planned(), ["ab", "cd"])

    def test_any_failed_links(self) -> None:
        """For any three failed links, the plan reaches each target once and uses no failed link."""
        pairs = [*permutations("abcd", 2)]
        for apart in combinations(pairs, 3):
            ways = Routes(self.clock)
            for one, other in apart:
                ways.learn(one, other)
            parts = [[one.server for one in part] for part in ways.plan(TARGETS)]
            self.assertEqual(sorted(name for part in parts for name in part), [*"abcd"])
            for part in parts:
                self.assertTrue(set(apart).isdisjoint(pairwise(part)))


class Backoff(SynchronousTestCase):
    def test_longer_each_time(self) -> None:
        """The backoff doubles with each failure up to a limit, and resets after a period without
        failures.
        """
        clock = Clock()
        avoided = ServerBackoff(clock)
        waits = []
        for _ in range(8):
            avoided.add(["a"])
            begun = clock.seconds()
            while avoided.servers():
                clock.advance(1)
            waits.append(clock.seconds() - begun)
        self.assertEqual(waits[:4], [AVOID_SECONDS * factor for factor in (1, 2, 4, 8)])
        self.assertEqual(waits[-1], MAX_AVOID_SECONDS)
        clock.advance(MAX_AVOID_SECONDS)
        avoided.add(["a"])
        clock.advance(AVOID_SECONDS)
        self.assertEqual(avoided.servers(), set())
