"""Tests for the invariants of replica placement."""

from __future__ import annotations

import random
from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.servers.placement import SPARE_FRACTION, Candidate, pipeline_order, place

GIB = 1 << 30
CHUNK_BYTES = 64 << 20


@st.composite
def servers(draw: st.DrawFn) -> list[Candidate]:
    count = draw(st.integers(0, 12))
    return [
        Candidate(
            name=f"chunk-{number}",
            rack=f"r{draw(st.integers(1, 4))}",
            capacity_bytes=100 * GIB,
            free_bytes=draw(st.integers(0, 100)) * GIB,
            transfers=draw(st.integers(0, 50)),
        )
        for number in range(count)
    ]


def choose(
    candidates: list[Candidate],
    count: int,
    seed: int = 0,
    holders: tuple[str, ...] = (),
    exclude: tuple[str, ...] = (),
) -> list[Candidate]:
    racks = {one.name: one.rack for one in candidates}
    return place(
        candidates,
        count,
        chunk_bytes=CHUNK_BYTES,
        random=random.Random(seed),
        holders=holders,
        holder_racks=[racks[name] for name in holders],
        exclude=exclude,
    )


class Invariants(SynchronousTestCase):
    @settings(max_examples=50, deadline=None, database=None)
    @given(servers(), st.integers(1, 5), st.integers(), st.integers(0, 3), st.integers(0, 3))
    def test_invariants(
        self, candidates: list[Candidate], count: int, seed: int, held: int, excluded: int
    ) -> None:
        """Placement spreads over racks and never picks a server twice, or one that is a holder,
        excluded or full.
        """
        holders = tuple(one.name for one in candidates[:held])
        exclude = tuple(one.name for one in candidates[held : held + excluded])
        chosen = choose(candidates, count, seed, holders, exclude)
        names = [one.name for one in chosen]
        self.assertEqual(len(names), len(set(names)))
        self.assertFalse(set(names) & {*holders, *exclude})
        for one in chosen:
            self.assertGreaterEqual(
                one.free_bytes - CHUNK_BYTES, one.capacity_bytes * SPARE_FRACTION
            )
        usable = [
            one
            for one in candidates
            if one.name not in (*holders, *exclude) and one.has_room(CHUNK_BYTES)
        ]
        self.assertEqual(len(chosen), min(count, len(usable)))
        held_racks = {one.rack for one in candidates[:held]}
        if len(chosen) + len(held_racks) >= 2 and chosen:
            reachable = held_racks | {one.rack for one in usable}
            used = held_racks | {one.rack for one in chosen}
            self.assertGreaterEqual(len(used), min(2, len(reachable)))

    def test_same_seed_same_choice(self) -> None:
        """Placement depends only on the candidates and the random seed."""
        candidates = [
            Candidate(name=f"c{n}", rack=f"r{n % 3}", capacity_bytes=GIB, free_bytes=GIB)
            for n in range(9)
        ]
        self.assertEqual(choose(candidates, 3, seed=5), choose(candidates, 3, seed=5))

    def test_free_space_decides_the_odds(self) -> None:
        """A server with three times the free space gets about three times the chunks."""
        candidates = [
            Candidate(name="small", rack="r1", capacity_bytes=100 * GIB, free_bytes=20 * GIB),
            Candidate(name="large", rack="r1", capacity_bytes=100 * GIB, free_bytes=60 * GIB),
        ]
        chosen = Counter(choose(candidates, 1, seed)[0].name for seed in range(1000))
        self.assertGreater(chosen["large"], 2 * chosen["small"])
        self.assertGreater(chosen["small"], 150)  # the large server is not flooded

    def test_racks_are_even(self) -> None:
        """With three racks, each of three replicas goes to a different rack."""
        candidates = [
            Candidate(name=f"c{n}", rack=f"r{n % 3}", capacity_bytes=GIB, free_bytes=GIB)
            for n in range(9)
        ]
        for seed in range(20):
            self.assertEqual(len({one.rack for one in choose(candidates, 3, seed)}), 3)


class PipelineOrder(SynchronousTestCase):
    def test_shortest_way(self) -> None:
        """A pipeline starts near the writer and crosses to another site only once."""
        racks = {"a": "x/1", "b": "y/1", "c": "x/2", "d": "y/2", "e": "x/1"}
        chosen = [
            Candidate(name=name, rack=rack, capacity_bytes=1, free_bytes=1)
            for name, rack in racks.items()
        ]
        self.assertEqual([one.name for one in pipeline_order(chosen, "y/2", racks)], [*"dbaec"])
        self.assertEqual([one.name for one in pipeline_order(chosen, "", racks)], [*"aecbd"])
