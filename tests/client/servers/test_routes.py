"""Which servers a client sends to, and which it leaves alone."""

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
        """As long as nothing is known, and again when that was long ago."""
        self.assertEqual(self.planned(), ["abcd"])
        self.ways.learn("a", "b")
        self.assertEqual(self.planned(), ["a", "bcd"])
        self.clock.advance(REMEMBERED_SECONDS)
        self.assertEqual(self.planned(), ["abcd"])

    def test_others_pass_it_on(self) -> None:
        """The client sends no more often than it must."""
        self.ways.learn("b", "c")
        self.assertEqual(self.planned(), ["ab", "cd"])

    def test_laws(self) -> None:
        """Whoever is apart: each target is reached once, by nobody who cannot reach it."""
        pairs = [*permutations("abcd", 2)]
        for apart in combinations(pairs, 3):
            ways = Routes(self.clock)
            for one, other in apart:
                ways.learn(one, other)
            parts = [[one.server for one in part] for part in ways.plan(TARGETS)]
            self.assertEqual(sorted(name for part in parts for name in part), [*"abcd"])
            for part in parts:
                self.assertTrue(set(apart).isdisjoint(pairwise(part)))


class Avoiding(SynchronousTestCase):
    def test_longer_each_time(self) -> None:
        """A server that fails us whenever we come back is asked ever more rarely; one that served
        us for a while is not."""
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
