"""The repair queue: under-replicated chunks, ordered by urgency.

Chunks with fewer replicas come first, then those in fewer racks, then those that have waited
longest.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby, islice
from typing import NamedTuple, TypeAlias

from filegrid.head.state.chunks import ChunkRecord
from filegrid.model import ChunkId

REPAIR_GRACE_SECONDS = 2.0
"""The delay before repairing a new chunk, whose servers may not all have reported it yet, and
before retrying a failed copy.
"""

SPREAD_SECONDS = 10.0
"""The delay before spreading a fully replicated chunk that is in a single rack. It gives absent
servers time to return.
"""

MAX_EXAMINED = 1000
"""The number of equally urgent chunks examined to find the oldest. They are roughly in age
order.
"""

Urgency: TypeAlias = tuple[int, int]
"""The number of remaining replicas and of their racks. A smaller value is more urgent."""


@dataclass(slots=True, kw_only=True)
class Deficit:
    """A chunk with too few replicas on servers that are neither dead nor being drained.

    :ivar holders: the servers whose replicas count.
    :ivar leaving: draining servers with a replica, which can still serve as a source.
    :ivar racks: the number of racks that these servers are in.
    :ivar since: when the head first noticed the deficit.
    :ivar ready_at: the earliest time at which it may be repaired.
    :ivar to_other_rack: whether the new replica must go to a rack that has none.
    """

    record: ChunkRecord
    holders: tuple[str, ...]
    leaving: tuple[str, ...] = ()
    racks: int = 1
    since: float
    ready_at: float
    to_other_rack: bool = False

    @property
    def sources(self) -> tuple[str, ...]:
        return self.holders + self.leaving

    @property
    def short(self) -> bool:
        """Whether the chunk has fewer replicas than it requires, even counting those on draining
        servers.
        """
        return len(self.sources) < self.record.scheme.replicas

    @property
    def critical(self) -> bool:
        """Whether one more failure would lose a chunk that should have had redundancy."""
        return self.record.scheme.is_critical(len(self.sources))

    @property
    def urgency(self) -> Urgency:
        return len(self.sources), self.racks


class DrainBacklog(NamedTuple):
    """The chunks left on a draining server. `wanting` is their highest replication factor."""

    chunks: int
    bytes: int
    wanting: int


class Deficits(Mapping[ChunkId, Deficit]):
    """The under-replicated chunks by id, iterated from the most urgent repair to the least.

    :ivar bytes: the total size of the chunks, counting each once.
    """

    def __init__(self) -> None:
        self._by_urgency: dict[Urgency, dict[ChunkId, Deficit]] = {}
        self._urgency: dict[ChunkId, Urgency] = {}
        self._leaving: defaultdict[str, Counter[int]] = defaultdict(Counter)  # by replica count
        self._leaving_bytes: Counter[str] = Counter()
        self.bytes = 0

    def __len__(self) -> int:
        return len(self._urgency)

    def __contains__(self, chunk_id: object) -> bool:
        return chunk_id in self._urgency

    def __getitem__(self, chunk_id: ChunkId) -> Deficit:
        return self._by_urgency[self._urgency[chunk_id]][chunk_id]

    def __iter__(self) -> Iterator[ChunkId]:
        for urgency in self._order():
            yield from self._by_urgency[urgency]

    def by_urgency(self) -> Iterator[Deficit]:
        """Yield the under-replicated chunks, most urgent first, faster than :meth:`values`. The
        mapping must not change meanwhile.
        """
        for urgency in self._order():
            yield from self._by_urgency[urgency].values()

    def _order(self) -> list[Urgency]:
        """Return the repair queue's keys, (replicas left, racks), with the most urgent first.

        Chunks with no replica come last: they cannot be repaired, and could crowd everything else
        out of a repair plan.
        """
        return sorted(self._by_urgency, key=lambda urgency: (not urgency[0], urgency))

    def find(self, chunk_id: ChunkId) -> Deficit | None:
        """Return a chunk's entry in the repair queue, or None. This is several times faster than
        :meth:`get`.
        """
        urgency = self._urgency.get(chunk_id)
        return self._by_urgency[urgency][chunk_id] if urgency is not None else None

    def groups(self) -> Iterator[tuple[int, int, float]]:
        """Group the under-replicated chunks by replicas left, and yield (replicas left, number of
        chunks, time since which the oldest has waited) for each group.
        """
        for left, same in groupby(sorted(self._by_urgency), key=lambda urgency: urgency[0]):
            waiting = [self._by_urgency[urgency] for urgency in same]
            first = (one for group in waiting for one in islice(group.values(), MAX_EXAMINED))
            yield left, sum(map(len, waiting)), min(one.since for one in first)

    def held(self, name: str) -> DrainBacklog:
        """Return the number and size of the queued chunks on a draining server, without iterating
        over them.
        """
        wanted = +self._leaving[name]
        return DrainBacklog(wanted.total(), self._leaving_bytes[name], max(wanted, default=0))

    def put(self, deficit: Deficit) -> None:
        """Add or update an under-replicated chunk. It keeps its position in the repair queue unless
        its urgency changes.
        """
        chunk_id, urgency = deficit.record.chunk.id, deficit.urgency
        if self._urgency.get(chunk_id, urgency) != urgency:
            self.drop(chunk_id)
        known = self.find(chunk_id)
        if known is None or (known.leaving, known.record) != (deficit.leaving, deficit.record):
            if known is not None:
                self._count(known, -1)
            self._count(deficit, 1)
        self._urgency[chunk_id] = urgency
        self._by_urgency.setdefault(urgency, {})[chunk_id] = deficit

    def drop(self, chunk_id: ChunkId) -> None:
        urgency = self._urgency.pop(chunk_id, None)
        if urgency is not None:
            waiting = self._by_urgency[urgency]
            self._count(waiting.pop(chunk_id), -1)
            if not waiting:
                del self._by_urgency[urgency]

    def _count(self, deficit: Deficit, sign: int) -> None:
        length, wanted = deficit.record.chunk.length, deficit.record.scheme.replicas
        self.bytes += sign * length
        for name in deficit.leaving:
            self._leaving[name][wanted] += sign
            self._leaving_bytes[name] += sign * length

    def postpone(self, chunk_id: ChunkId, now: float) -> None:
        """Postpone a chunk's repair, and move it behind the equally urgent chunks."""
        deficit = self.find(chunk_id)
        if deficit is not None:
            self.drop(chunk_id)
            deficit.ready_at = now + (
                SPREAD_SECONDS if deficit.to_other_rack else REPAIR_GRACE_SECONDS
            )
            self.put(deficit)
