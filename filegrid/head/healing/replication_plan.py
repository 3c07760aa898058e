"""Plan which replicas to create next, as a pure function of the head's view.

Invariants: chunks with the fewest replicas come first, then those in the fewest racks, then the
oldest. A new replica follows the placement rules, and never goes to a server that has one. No
server exceeds its bandwidth budget by more than one chunk, or its limit on outstanding copies. A
suspect server is a source only if no other has the chunk.
"""

from __future__ import annotations

import random
from bisect import bisect
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, islice

from filegrid.head.servers.deficits import Deficit
from filegrid.head.servers.placement import Candidate, place
from filegrid.model import CRITICAL_FACTOR, ChunkId

COPIES_PER_SERVER = 1024
"""The maximum number of outstanding copies per server, which copies small chunks concurrently."""

OUTSTANDING_BYTES = 512 * 1024 * 1024
"""The maximum size of a server's outstanding copies. They run even if they become unnecessary."""

MAX_EXAMINED = 20_000
"""The maximum number of under-replicated chunks examined per tick. Most are already being copied or
not yet due.
"""

MAX_TRIED = 256
"""The maximum number of deficits for which a target is sought per tick, ten times a second. With
their orders, that takes about 10 ms, or 100 ms on an overloaded core. With eight times as many, a
leader loses its lease (R5).
"""

_TRIES = 8
"""The number of random draws for a target before falling back to full placement."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedCopy:
    """One replica to create on `target`, from the first of `sources` that can supply it."""

    deficit: Deficit
    sources: tuple[str, ...]
    target: str


@dataclass(slots=True)
class RepairBudget:
    """A server's repair bandwidth budget and outstanding copies.

    :ivar read_bytes: how much it may read now. This may be negative by less than one chunk.
    :ivar write_bytes: how much it may write now, with the same tolerance.
    :ivar copies: the number of copies that it has been ordered to make and has not finished.
    :ivar outstanding_bytes: the total size of those copies.
    """

    read_bytes: float = 0.0
    write_bytes: float = 0.0
    copies: int = 0
    outstanding_bytes: int = 0

    @property
    def accepts_copies(self) -> bool:
        return (
            self.write_bytes > 0
            and self.copies < COPIES_PER_SERVER
            and self.outstanding_bytes < OUTSTANDING_BYTES
        )

    def read(self, deficit: Deficit) -> None:
        """Deduct a chunk copy from this server's read budget, as the source of the copy."""
        self.read_bytes -= _cost(deficit)

    def write(self, deficit: Deficit) -> None:
        """Deduct a chunk copy from this server's write budget, as the target of the copy."""
        self.write_bytes -= _cost(deficit)
        self.copies += 1
        self.outstanding_bytes += deficit.record.chunk.length

    def written(self, deficit: Deficit) -> None:
        """Remove a finished or failed chunk copy from this server's count of outstanding copies."""
        self.copies -= 1
        self.outstanding_bytes -= deficit.record.chunk.length


def _cost(deficit: Deficit) -> float:
    length = deficit.record.chunk.length
    return length / CRITICAL_FACTOR if deficit.critical else length


@dataclass(slots=True, kw_only=True)
class RepairPlan:
    """The chunk copies that re-replication should start next. `stuck` lists the chunks that have no
    source or no target server now.
    """

    copies: list[PlannedCopy] = field(default_factory=list)
    stuck: list[ChunkId] = field(default_factory=list)


def plan(
    deficits: Iterable[Deficit],
    candidates: Sequence[Candidate],
    racks: Mapping[str, str],
    *,
    work: dict[str, RepairBudget],
    running: Collection[ChunkId],
    apart: Collection[tuple[str, str]] = (),
    live: Collection[str],
    suspect: Collection[str],
    now: float,
    random: random.Random,
) -> RepairPlan:
    """Return the next copies to order.

    :param deficits: the chunks to repair, most urgent first.
    :param racks: the rack of each server.
    :param work: the budget of each live server. The planned copies are charged to it.
    :param running: the chunks that have a copy in flight.
    :param apart: pairs of servers in which the first cannot read from the second.
    :param live: the servers that can be read from.
    :param suspect: the live servers that may fail.
    """
    found = RepairPlan()
    targets = _Targets(candidates, work, random)
    tried = 0
    for deficit in islice(deficits, MAX_EXAMINED):
        if not targets.free:
            break
        chunk = deficit.record.chunk
        if now < deficit.ready_at or chunk.id in running:
            continue
        tried += 1
        if tried > MAX_TRIED:
            break
        sources = [name for name in deficit.sources if name in live]
        if not sources:
            found.stuck.append(chunk.id)
            continue
        # Share the load: prefer the source with the most budget left.
        sources.sort(key=lambda name: (name in suspect, -work[name].read_bytes))
        if work[sources[0]].read_bytes <= 0:
            continue
        target = targets.choose(deficit, racks, _cut_off(sources, apart))
        if target is None:
            found.stuck.append(chunk.id)
            continue
        if not target:
            continue
        if apart:
            sources = [name for name in sources if (target, name) not in apart]
            if work[sources[0]].read_bytes <= 0:
                continue
        work[sources[0]].read(deficit)
        targets.take(target, deficit)
        found.copies.append(PlannedCopy(deficit=deficit, sources=tuple(sources), target=target))
    return found


def _cut_off(sources: Sequence[str], apart: Collection[tuple[str, str]]) -> set[str]:
    """Return the servers that cannot connect to any of `sources`, the servers to copy a chunk from.

    :param apart: pairs of servers in which the first cannot read from the second.
    """
    return {one for one, _ in apart if all((one, source) in apart for source in sources)}


class _Targets:
    """Chooses the servers that receive repaired replicas, by the placement rules for new chunks but
    faster.

    :ivar free: the servers that can accept a replica now.
    """

    def __init__(
        self, candidates: Sequence[Candidate], work: dict[str, RepairBudget], random: random.Random
    ) -> None:
        self._all = candidates
        self._work = work
        self._random = random
        self._taken: Counter[str] = Counter()
        self._weight = {one.name: max(one.weight, 1.0) for one in candidates}
        self._offer(one for one in candidates if work[one.name].accepts_copies)

    def _offer(self, candidates: Iterable[Candidate]) -> None:
        self.free = list(candidates)
        self._weights = list(accumulate(self._weight[one.name] for one in self.free))

    def take(self, name: str, deficit: Deficit) -> None:
        work = self._work[name]
        work.write(deficit)
        self._taken[name] += deficit.record.chunk.length
        if not work.accepts_copies:
            self._offer(one for one in self.free if one.name != name)

    def choose(
        self, deficit: Deficit, racks: Mapping[str, str], exclude: Collection[str]
    ) -> str | None:
        """Return the server that should receive a chunk's new replica, "" if all suitable servers
        are busy, or None if no server is suitable.
        """
        length = deficit.record.chunk.length
        here = deficit.holders
        used = {racks.get(name, "") for name in here}
        all_weights, last = self._weights[-1], len(self.free) - 1
        for _ in range(_TRIES):
            # Equivalent to random.choices, which is much slower for a single draw.
            drawn = bisect(self._weights, self._random.random() * all_weights, 0, last)
            one = self.free[drawn]
            if (
                one.rack not in used
                and one.name not in deficit.leaving
                and one.name not in exclude
                and one.has_room(length + self._taken[one.name])
            ):
                return one.name
        chosen = place(
            [one for one in self._all if one.has_room(length + self._taken[one.name])],
            1,
            chunk_bytes=length,
            random=self._random,
            holders=deficit.sources,
            holder_racks=[racks.get(name, "") for name in here],
            exclude=exclude,
        )
        if not chosen or (deficit.to_other_rack and chosen[0].rack in used):
            return None
        # Keep the chosen rack. Busy servers delay a copy, but do not change where it goes.
        same = [
            one.name
            for one in self.free
            if one.rack == chosen[0].rack
            and one.name not in deficit.sources
            and one.name not in exclude
            and one.has_room(length + self._taken[one.name])
        ]
        return self._random.choice(same) if same else ""
