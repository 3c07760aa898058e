"""Chunks that want replicas, the most urgent first.

The fewer replicas a chunk has left the more urgent it is; among those with equally many the fewer
racks they lie on; then the longer it has waited.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import groupby, islice
from typing import NamedTuple, TypeAlias

from filegrid.head.state.chunks import ChunkRecord
from filegrid.model import ChunkId

SETTLE_SECONDS = 2.0
"""A chunk that was just published is short of replicas until all its servers have reported it; and
a copy that failed is not tried again at once."""

SPREAD_SECONDS = 10.0
"""Likewise of a chunk that has its replicas, all in one rack: there is time to see who returns."""

MAX_LOOKED_AT = 1000
"""Of those that are equally urgent, to find the oldest: they are roughly in that order."""

Urgency: TypeAlias = tuple[int, int]
"""How many replicas are left, and on how many racks: the smaller the more urgent."""


@dataclass(slots=True, kw_only=True)
class Deficit:
    """A chunk with too few replicas on servers that are not dead and are to stay.

    :ivar holders: servers with a replica that counts.
    :ivar leaving: servers with one that are being drained: good to read from, as long as they stay.
    :ivar racks: on how many racks all these are.
    :ivar since: when the head first saw it so.
    :ivar ready_at: from when it may be repaired.
    :ivar to_other_rack: whether only a replica in a rack that has none is of use.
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
        """Whether replicas are missing now, not only once a drained server is gone."""
        return len(self.sources) < self.record.scheme.replicas

    @property
    def critical(self) -> bool:
        """Whether the next loss is one for good, and need not be."""
        return self.record.scheme.is_critical(len(self.sources))

    @property
    def urgency(self) -> Urgency:
        return len(self.sources), self.racks


class Held(NamedTuple):
    """Chunks on a server that is to leave; `wanting`: the most replicas that one of them wants."""

    chunks: int
    bytes: int
    wanting: int


class Deficits(Mapping[ChunkId, Deficit]):
    """Deficits by chunk; iterates from the most urgent to the least.

    :ivar bytes: in one replica of each.
    """

    def __init__(self) -> None:
        self._by_urgency: dict[Urgency, dict[ChunkId, Deficit]] = {}
        self._urgency: dict[ChunkId, Urgency] = {}
        self._leaving: defaultdict[str, Counter[int]] = defaultdict(Counter)  # by replicas wanted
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
        """As :meth:`values`, and several times faster; nothing may change meanwhile."""
        for urgency in self._order():
            yield from self._by_urgency[urgency].values()

    def _order(self) -> list[Urgency]:
        """What no server has any more comes last: nothing can be done for it, and there may be more
        of it than a plan looks at."""
        return sorted(self._by_urgency, key=lambda urgency: (not urgency[0], urgency))

    def find(self, chunk_id: ChunkId) -> Deficit | None:
        """As :meth:`get`, and several times faster."""
        urgency = self._urgency.get(chunk_id)
        return self._by_urgency[urgency][chunk_id] if urgency is not None else None

    def groups(self) -> Iterator[tuple[int, int, float]]:
        """How many replicas are left, of how many chunks, and since when of the first of them."""
        for left, same in groupby(sorted(self._by_urgency), key=lambda urgency: urgency[0]):
            waiting = [self._by_urgency[urgency] for urgency in same]
            first = (one for group in waiting for one in islice(group.values(), MAX_LOOKED_AT))
            yield left, sum(map(len, waiting)), min(one.since for one in first)

    def held(self, name: str) -> Held:
        """What a server has that is to leave: known at once, though there may be millions."""
        wanted = +self._leaving[name]
        return Held(wanted.total(), self._leaving_bytes[name], max(wanted, default=0))

    def put(self, deficit: Deficit) -> None:
        """Add it, or say how it is now; its place changes only with its urgency."""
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
        """A copy failed: others that are as urgent have their turn first."""
        deficit = self.find(chunk_id)
        if deficit is not None:
            self.drop(chunk_id)
            deficit.ready_at = now + (SPREAD_SECONDS if deficit.to_other_rack else SETTLE_SECONDS)
            self.put(deficit)
