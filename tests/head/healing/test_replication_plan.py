"""Tests for the re-replication plan: priority, targets, sources and throttling."""

from __future__ import annotations

import random
from collections import Counter

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.healing.replication_plan import (
    COPIES_PER_SERVER,
    MAX_EXAMINED,
    MAX_TRIED,
    PlannedCopy,
    RepairBudget,
    RepairPlan,
    plan,
)
from filegrid.head.servers.deficits import Deficit, Deficits
from filegrid.head.servers.placement import Candidate
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.redundancy_scheme import Replicated
from filegrid.model import Chunk, ChunkId, ContentId, Digest, SessionId, unique_id

NOW = 1000.0
RACKS = {f"c{number}": f"r{number % 3}" for number in range(6)}
CANDIDATES = [
    Candidate(name=name, rack=rack, capacity_bytes=1 << 40, free_bytes=1 << 39)
    for name, rack in RACKS.items()
]


def deficit(
    number: int,
    *holders: str,
    leaving: tuple[str, ...] = (),
    length: int = 1000,
    ready_at: float = NOW - 60,
    replication: int = 3,
) -> Deficit:
    chunk_id = ChunkId(unique_id(SessionId(1), number))
    record = ChunkRecord(
        chunk=Chunk(id=chunk_id, length=length, digest=Digest(b"d" * 32)),
        content_id=ContentId(b"c" * 16),
        position=0,
        scheme=Replicated(replication),
        released_ms=None,
    )
    return Deficit(
        record=record,
        holders=holders,
        leaving=leaving,
        racks=len({RACKS[name] for name in (*holders, *leaving)}),
        since=NOW - 60,
        ready_at=ready_at,
    )


def allowance(size: float = 1e12) -> dict[str, RepairBudget]:
    return {name: RepairBudget(read_bytes=size, write_bytes=size) for name in RACKS}


def planned(
    deficits: list[Deficit],
    *,
    running: set[ChunkId] = frozenset(),  # type: ignore[assignment]  # never changed
    work: dict[str, RepairBudget] | None = None,
    live: set[str] | None = None,
    suspect: set[str] = frozenset(),  # type: ignore[assignment]  # never changed
    seed: int = 0,
) -> RepairPlan:
    ordered = Deficits()
    for one in deficits:
        ordered.put(one)
    return plan(
        ordered.by_urgency(),
        CANDIDATES,
        RACKS,
        work=work if work is not None else allowance(),
        running=running,
        live=live if live is not None else set(RACKS),
        suspect=suspect,
        now=NOW,
        random=random.Random(seed),
    )


def copies(deficits: list[Deficit], **more: object) -> list[PlannedCopy]:
    return planned(deficits, **more).copies  # type: ignore[arg-type]


class Order(SynchronousTestCase):
    def test_fewest_replicas_first(self) -> None:
        """Chunks with one replica are copied first, then chunks on one rack, then the longest
        waiting.
        """
        two, one = deficit(1, "c0", "c1"), deficit(2, "c0")
        same_rack, later = deficit(3, "c0", "c3"), deficit(4, "c1", "c2")
        found = [copy.deficit for copy in copies([two, later, one, same_rack])]
        self.assertEqual(found, [one, same_rack, two, later])

    def test_leaving_replicas_count(self) -> None:
        """A replica on a draining server still counts, which makes its chunk less urgent."""
        moving, two = deficit(1, "c0", "c1", leaving=("c2",)), deficit(2, "c0", "c1")
        self.assertEqual([copy.deficit for copy in copies([moving, two])], [two, moving])

    def test_changed_urgency(self) -> None:
        """A chunk moves ahead when it loses another replica, and to the back when its copy
        fails.
        """
        order = Deficits()
        first, second, third = (deficit(number, "c0", "c1") for number in (1, 2, 3))
        for one in (first, second, third):
            order.put(one)
        order.put(deficit(3, "c0"))
        order.postpone(first.record.chunk.id, NOW)
        self.assertEqual(
            [one[-1] for one in order],
            [3, 2, 1],
        )
        self.assertGreater(first.ready_at, NOW)
        order.drop(third.record.chunk.id)
        self.assertEqual(len(order), 2)


class Limits(SynchronousTestCase):
    def test_no_source(self) -> None:
        """A chunk with no replica on a live server is reported as stuck."""
        lost, silent = deficit(1), deficit(2, "c0")
        found = planned([lost, silent], live=set(RACKS) - {"c0"})
        self.assertEqual(found.copies, [])
        self.assertEqual(found.stuck, [silent.record.chunk.id, lost.record.chunk.id])

    def test_lost_do_not_hold_up_others(self) -> None:
        """Any number of lost chunks does not block the repair of other chunks."""
        lost = [deficit(number) for number in range(MAX_EXAMINED + 1)]
        found = planned([*lost, deficit(MAX_EXAMINED + 7, "c0")])
        self.assertEqual(len(found.copies), 1)

    def test_work_per_tick_is_bounded(self) -> None:
        """One tick plans a bounded number of copies, however large the backlog is."""
        found = planned([deficit(number, "c0") for number in range(4 * MAX_TRIED)])
        self.assertEqual(len(found.copies), MAX_TRIED)

    def test_no_target(self) -> None:
        """A chunk that every server already holds is stuck, and does not block other chunks."""
        everywhere = deficit(1, *RACKS, replication=9)
        other = deficit(2, *sorted(RACKS)[:5], replication=9)
        found = planned([everywhere, other])
        self.assertEqual(found.stuck, [everywhere.record.chunk.id])
        self.assertEqual([copy.target for copy in found.copies], ["c5"])

    def test_not_ready(self) -> None:
        """A newly published chunk is not copied, because its replicas may not have been reported
        yet.
        """
        self.assertEqual(copies([deficit(1, "c0", ready_at=NOW + 1)]), [])

    def test_copy_in_flight(self) -> None:
        """No second copy is planned for a chunk that is already being copied."""
        one = deficit(1, "c0")
        self.assertEqual(copies([one], running={one.record.chunk.id}), [])

    def test_write_limit(self) -> None:
        """Copies to a server stop at its write budget, which only the last chunk may exceed."""
        work = allowance()
        for name in RACKS:
            work[name].write_bytes = 250 if name == "c1" else 0
        many = [deficit(number, "c0", "c2", length=100) for number in range(10)]
        found = copies(many, work=work)
        self.assertEqual([copy.target for copy in found], ["c1"] * 3)

    def test_read_limit(self) -> None:
        """When a server has used up its read budget, another holder is used as the source."""
        work = allowance()
        work["c0"].read_bytes = 0
        found = copies([deficit(1, "c0", "c1"), deficit(2, "c0")], work=work)
        self.assertEqual([copy.sources[0] for copy in found], ["c1"])

    def test_last_replica(self) -> None:
        """Chunks with one replica left are copied at four times the normal rate."""
        work = allowance(1000)
        last = [deficit(number, "c0", length=100) for number in range(50)]
        others = [deficit(number, "c1", "c2", length=100) for number in range(50, 100)]
        found = copies([*last, *others], work=work)
        read = Counter(copy.sources[0] for copy in found)
        self.assertEqual(read["c0"], 4 * 1000 / 100)
        self.assertEqual(read["c1"] + read["c2"], 2 * 1000 / 100)

    def test_suspect_source(self) -> None:
        """A suspect server is the first source only if there is no other holder, however busy."""
        work = allowance()
        work["c1"].read_bytes = 1
        found = copies([deficit(1, "c0", "c1"), deficit(2, "c0")], work=work, suspect={"c0"})
        self.assertEqual(sorted(copy.sources for copy in found), [("c0",), ("c1", "c0")])

    def test_spread(self) -> None:
        """Copies of chunks with the same holders are spread over all holders and several
        targets.
        """
        found = copies([deficit(number, "c0", "c1") for number in range(60)])
        self.assertEqual({copy.sources[0] for copy in found}, {"c0", "c1"})
        self.assertEqual({copy.target for copy in found}, {"c2", "c5"})


class Invariants(SynchronousTestCase):
    @settings(max_examples=40, deadline=None, database=None)
    @given(
        st.lists(
            st.tuples(
                st.sets(st.sampled_from(sorted(RACKS)), min_size=1, max_size=3),
                st.integers(0, 1),
            ),
            max_size=500,
        ),
        st.sets(st.sampled_from(sorted(RACKS)), min_size=1),
        st.dictionaries(st.sampled_from(sorted(RACKS)), st.integers(0, 100_000)),
        st.integers(),
    )
    def test_invariants(
        self,
        chunks: list[tuple[set[str], int]],
        live: set[str],
        allowed: dict[str, int],
        seed: int,
    ) -> None:
        """A target never holds the chunk already, is never overloaded, and is in a new rack if
        possible. Sources are live holders. No server exceeds its budget by a whole chunk.
        """
        deficits = []
        for number, (held, leaving) in enumerate(chunks):
            names = sorted(held)
            stay = names[leaving:] if len(names) > 1 else names
            gone = tuple(names[:leaving]) if len(names) > 1 else ()
            deficits.append(deficit(number, *stay, leaving=gone))
        work = allowance(1e6)
        for name, size in allowed.items():
            work[name] = RepairBudget(read_bytes=size, write_bytes=size)
        found = copies(deficits, live=live, work=work, seed=seed)
        self.assertEqual(len({copy.deficit.record.chunk.id for copy in found}), len(found))
        for copy in found:
            self.assertNotIn(copy.target, copy.deficit.sources)
            self.assertTrue(copy.sources)
            self.assertLessEqual(set(copy.sources), set(copy.deficit.sources) & live)
            held = {RACKS[name] for name in copy.deficit.holders}
            elsewhere = set(RACKS.values()) - held
            possible = {
                RACKS[name] for name in RACKS if name not in copy.deficit.sources
            } & elsewhere
            if possible:
                self.assertNotIn(RACKS[copy.target], held)
        for one in work.values():
            self.assertLessEqual(one.copies, COPIES_PER_SERVER)
            self.assertGreater(one.write_bytes, -1000)
            self.assertGreater(one.read_bytes, -1000)

    @settings(max_examples=20, deadline=None, database=None)
    @given(st.lists(st.integers(1, 3), min_size=1, max_size=50), st.integers())
    def test_all_is_planned(self, counts: list[int], seed: int) -> None:
        """With enough free space and budget, one plan covers every repairable chunk."""
        names = sorted(RACKS)
        deficits = [
            deficit(number, *names[:count], replication=4) for number, count in enumerate(counts)
        ]
        self.assertEqual(len(copies(deficits, seed=seed)), len(deficits))
