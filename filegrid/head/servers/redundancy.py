"""How many good replicas every chunk has: kept for those that are not as they should be.

Whatever may change a chunk's state (a server dies, returns or is to leave, a replica is reported or
removed, a file is published or released) makes it due for a look; looks are taken in small steps
between other work. A healthy chunk costs no memory here.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from itertools import islice, takewhile
from typing import NamedTuple

from filegrid.errors import ContentCollected, GridError
from filegrid.head.servers.deficits import REPAIR_GRACE_SECONDS, SPREAD_SECONDS, Deficit, Deficits
from filegrid.head.servers.liveness import Liveness, State
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.rack_spread import Spread
from filegrid.head.servers.registry import Registry
from filegrid.head.servers.scans import SCAN_PAGE, Pager, Priority, Scans
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.redundancy_scheme import UNREFERENCED, RedundancyScheme
from filegrid.head.state.view import NamespaceView
from filegrid.model import Chunk, ChunkId, SessionId, session_of
from filegrid.protocol.wire.values_pb2 import ChunkRef

MAX_HEALED = 1000
"""Chunks that are whole again and that nobody has asked for yet."""

STEPS_PER_LOOK = 32
LOOK_SECONDS = 0.02
"""No more steps than these in a row, and none after so long: on a busy machine a step takes many
times as long, and the lease has to be renewed between two looks (R5)."""

GATHER_SECONDS = 2.5
"""For so long a new chunk is told of, by its writer and by each of its servers; heads that follow
hear of it two seconds late. One look after that is worth four meanwhile."""

MAX_WHOLE = 2048
"""New chunks that are found to be whole in one look; some milliseconds."""

_ALL = "all"
"""The key of the full scan."""


class _New(NamedTuple):
    """A chunk that came a moment ago, and as which one, where that is known already."""

    since: float
    chunk: Chunk | None = None
    scheme: RedundancyScheme = UNREFERENCED


@dataclass(frozen=True, slots=True, kw_only=True)
class Stray:
    """A chunk that a server holds and no manifest names; :ivar since: when that was first seen.

    :ivar released: whether a manifest named it once.
    """

    since: float
    released: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Surplus:
    """A chunk with more replicas on servers that stay than its file wants."""

    record: ChunkRecord
    holders: tuple[str, ...]


class Redundancy:
    """What is wanted against what is there.

    :ivar deficits: chunks with too few replicas.
    :ivar moves: chunks with enough of them, but only as long as drained servers stay.
    :ivar together: chunks with enough of them that share a rack, though there are others.
    :ivar surplus: chunks with too many.
    :ivar condemned: servers that reported damage, for chunks that are not whole again yet.
    :ivar strays: chunks on some server that the namespace does not name, those first that have been
        such for longest.
    :ivar unpublished: those of them that it never named: of uploads, under way or given up.
    :ivar forgettable: released chunks that no server holds, but for dead ones.
    :ivar unknown: those of them whose birth is not in this history: not ours to judge (R14).
    """

    def __init__(
        self,
        namespace: NamespaceView,
        locations: Locations,
        liveness: Liveness,
        registry: Registry,
        seconds: Callable[[], float],
    ) -> None:
        self._namespace = namespace
        self._locations = locations
        self._liveness = liveness
        self._registry = registry
        self._seconds = seconds
        self.deficits = Deficits()
        self.moves = Deficits()
        self.together = Deficits()
        self.surplus: dict[ChunkId, Surplus] = {}
        self.condemned: dict[ChunkId, set[str]] = {}
        self.healed: deque[tuple[ChunkId, set[str]]] = deque(maxlen=MAX_HEALED)
        self.strays: dict[ChunkId, Stray] = {}
        self.unpublished: dict[ChunkId, None] = {}
        self.forgettable: dict[ChunkId, Stray] = {}
        self.unknown: set[ChunkId] = set()
        self._due: OrderedDict[ChunkId, None] = OrderedDict()
        self._new: dict[ChunkId, _New] = {}
        self._scans = Scans()
        self._scan_is_next = False
        self._is_told = False
        self._spread = Spread(namespace, liveness, registry)

    @property
    def settled(self) -> bool:
        """Whether all that is known has been looked at, but for what came a moment ago."""
        return not self._due and not self._scans

    def touch(self, chunk_ids: Iterable[bytes]) -> None:
        """These are due for a look."""
        self._due.update(dict.fromkeys(map(ChunkId, chunk_ids)))

    def came(self, chunk_ids: Iterable[bytes]) -> None:
        """These were published, or a server has them now: where nothing was amiss with one, it is
        looked at once all others had the time to tell of it too."""
        every = (
            *(self.strays, self.forgettable, self.unknown, self.condemned),
            *(self.deficits, self.moves, self.together, self.surplus),
        )
        noted = [one for one in every if one]  # mostly none
        new = _New(self._seconds())
        for chunk_id in map(ChunkId, chunk_ids):
            if noted and any(chunk_id in one for one in noted):
                self._due[chunk_id] = None
            else:
                self._new.setdefault(chunk_id, new)

    def published(
        self, chunk_ids: Iterable[bytes], chunks: Iterable[ChunkRef], scheme: RedundancyScheme
    ) -> None:
        """These came with a file: nearly all have all their replicas soon, and nobody has to look
        into the namespace to see it.

        :param chunks: as far as the file's last command names them.
        """
        ids = dict.fromkeys(map(ChunkId, chunk_ids))  # in order: every run is alike
        self.came(ids)
        for chunk in map(Chunk.from_wire, chunks):
            new = self._new.get(chunk.id) if chunk.id in ids else None
            if new is not None:
                self._new[chunk.id] = _New(new.since, chunk, scheme)

    def written_off(self, chunk_ids: Iterable[bytes]) -> None:
        """The log knows these no more: nor is anything to be kept of them here."""
        self.touch(one for one in map(ChunkId, chunk_ids) if one in self.forgettable)

    def condemn(self, name: str, chunk_ids: Iterable[bytes]) -> None:
        """A server found its replicas damaged; it serves them no more."""
        for chunk_id in chunk_ids:
            self.condemned.setdefault(ChunkId(chunk_id), set()).add(name)

    def begin(self) -> None:
        """Check every chunk, now that all live servers have reported their replicas.

        The chunks of dead and draining servers come first. Scans that ran before this point
        recorded no deficits, and the full scan covers those that are still queued.
        """
        self._is_told = True
        self._spread.heed_racks()
        self._scans.clear()
        for name in sorted(self._dead() | self._registry.leaving):
            self.scan_server(name)
        self.scan_all()
        self.look()

    def end(self) -> None:
        """Another head leads: from here on a replica that is not known may be there (R18)."""
        self._is_told = False

    def heed_racks(self) -> None:
        """Racks may have come or gone: whether replicas are spread is to be judged anew then."""
        if self._spread.heed_racks():
            self.look_for_spread()

    def look_for_spread(self) -> None:
        """What chunks want of it, or can have, has changed."""
        if not self._spread.possible:
            self.touch(list(self.together))
        elif not self._scans.is_waiting(Priority.FULL, _ALL):
            self.scan_all()

    def scan_server(self, name: str) -> None:
        """The state of a server changed: look at all that it holds."""
        priority = Priority.DEAD_SERVER if name in self._dead() else Priority.PARTIAL
        self._scans.add(priority, _pager(partial(self._locations.of_server, name)), name)

    def scan_all(self) -> None:
        """Look at every chunk that the namespace names or a server holds, and at all of which
        something is noted: a state that came whole from another head may not name them any more."""
        noted = [*self.deficits, *self.moves, *self.together, *self.surplus, *self.condemned]
        rest = iter([*noted, *self.strays, *self.forgettable, *self.unknown])

        def advance() -> tuple[list[ChunkId], bool]:
            ids = list(islice(rest, SCAN_PAGE))
            return ids, len(ids) < SCAN_PAGE

        def page(after: bytes) -> tuple[list[ChunkId], ChunkId | None]:
            named = self._namespace.chunk_ids_after(after, SCAN_PAGE)
            held = self._locations.ids_after(after, SCAN_PAGE)
            # Up to where both are known; each chunk comes once.
            last = min((ids[-1] for ids in (named, held) if len(ids) == SCAN_PAGE), default=None)
            ids = dict.fromkeys(one for one in (*named, *held) if last is None or one <= last)
            return list(ids), last

        self._scans.add(Priority.PARTIAL, advance)
        self._scans.add(Priority.FULL, _pager(page), _ALL)

    def scan_content(self, content_id: bytes) -> None:
        """A file wants another number of replicas: look at all its chunks, also where it is
        appended to meanwhile: its next version has them too, and the old one goes."""
        first, path = 0, self._namespace.path_of(content_id)

        def advance() -> tuple[list[ChunkId], bool]:
            nonlocal content_id, first
            try:
                chunks, more = self._namespace.manifest(content_id, first, SCAN_PAGE)
            except ContentCollected:
                content_id = self._content_at(path)
                return [], not content_id
            first += len(chunks)
            return [one.id for chunk in chunks for one in chunk.stored], not more

        self._scans.add(Priority.PARTIAL, advance)

    def _content_at(self, path: str) -> bytes:
        """Empty where there is no file."""
        try:
            return self._namespace.stat(path).content_id if path else b""
        except GridError:
            return b""

    def held_bytes(self, name: str, chunk_ids: Sequence[bytes]) -> int:
        """How much a server holds of these; without those that were never published."""
        return sum(
            record.chunk.length
            for record in self._namespace.records(chunk_ids).values()
            if name in self._locations.reporters(record.chunk.id)
        )

    def look(self, *, at_all: bool = False) -> None:
        """Take a few steps, before everybody else has a turn.

        :param at_all: also at what came a moment ago: somebody wants to know how things are.
        """
        begun = self._seconds()
        self._take_new(math.inf if at_all else begun - GATHER_SECONDS)
        for _ in range(STEPS_PER_LOOK):
            if not self.step() or self._seconds() - begun > LOOK_SECONDS:
                break

    def _take_new(self, told_at: float) -> None:
        """What came before `told_at` is due for a look, but for what is plainly whole."""
        told = dict(takewhile(lambda one: one[1].since <= told_at, self._new.items()))
        for chunk_id in told:
            del self._new[chunk_id]
        going = self._dead() | self._registry.leaving if told else set()
        known = [new.chunk for new in islice(told.values(), MAX_WHOLE) if new.chunk is not None]
        for chunk_ids, holders in self._locations.runs(known):
            if going.isdisjoint(holders) and not self._spread.is_together(holders):
                for chunk_id in chunk_ids:
                    if told[chunk_id].scheme.replicas == len(holders):
                        del told[chunk_id]
        self._due.update(dict.fromkeys(told))

    def step(self) -> bool:
        """Look at some chunks; returns whether more are due."""
        self._scan_is_next = not self._scan_is_next
        if len(self._due) < SCAN_PAGE:
            self._due.update(dict.fromkeys(self._scans.next_page()))
        elif self._scan_is_next and self._scans.has(Priority.DEAD_SERVER):
            # A returning server can make millions of chunks due. Take turns with that backlog.
            self._look(self._scans.next_page())
            return True
        if most := min(SCAN_PAGE, len(self._due)):
            self._look([self._due.popitem(last=False)[0] for _ in range(most)])
        return not self.settled

    def _dead(self) -> set[str]:
        return {name for name in self._liveness if self._liveness.state(name) is State.DEAD}

    def _look(self, chunk_ids: Sequence[ChunkId]) -> None:
        records = self._namespace.records(chunk_ids)
        was_opened = cache(self._namespace.session_was_opened)  # there are few among so many chunks
        dead = self._dead()
        wanting_racks: dict[int, bool] = {}
        for chunk_id in chunk_ids:
            record = records.get(chunk_id)
            if record is None or record.released_ms is not None:
                self._is_not_named(chunk_id, record, was_opened, dead)
            else:
                self._is_named(record, dead, wanting_racks)

    def _is_not_named(
        self,
        chunk_id: ChunkId,
        record: ChunkRecord | None,
        was_opened: Callable[[SessionId], bool],
        dead: set[str],
    ) -> None:
        reporters = self._locations.reporters(chunk_id)
        self.condemned.pop(chunk_id, None)  # gone is not healed
        self._has_enough(chunk_id)
        self.surplus.pop(chunk_id, None)
        self.unknown.discard(chunk_id)
        is_ours = record is not None or was_opened(session_of(chunk_id))
        if reporters and not is_ours:
            self.unknown.add(chunk_id)
        if record is not None and chunk_id in self.unpublished:
            # It was published and removed since the last look: readers have the whole grace.
            del self.strays[chunk_id]
        known = self.strays.get(chunk_id) or self.forgettable.get(chunk_id)
        since = known.since if known is not None else self._seconds()
        is_forgettable = record is not None and dead.issuperset(reporters)
        is_stray = is_ours and bool(reporters) and not is_forgettable
        for kind, is_one in ((self.strays, is_stray), (self.forgettable, is_forgettable)):
            if is_one:
                kind[chunk_id] = Stray(since=since, released=record is not None)
            else:
                kind.pop(chunk_id, None)
        if is_stray and record is None:
            self.unpublished[chunk_id] = None
        else:
            self.unpublished.pop(chunk_id, None)

    def _is_named(
        self, record: ChunkRecord, dead: Collection[str], wanting_racks: dict[int, bool]
    ) -> None:
        chunk = record.chunk
        self.strays.pop(chunk.id, None)
        self.unpublished.pop(chunk.id, None)
        self.forgettable.pop(chunk.id, None)
        self.unknown.discard(chunk.id)
        matching = self._locations.holders(chunk)
        self._are_replaced(chunk.id, matching)
        alive = [name for name in matching if name not in dead]
        holders = tuple(name for name in alive if name not in self._registry.leaving)
        if len(holders) > record.scheme.replicas:
            self.surplus[chunk.id] = Surplus(record=record, holders=holders)
        else:
            self.surplus.pop(chunk.id, None)
        if len(holders) >= record.scheme.replicas:
            known = self.together.find(chunk.id)
            self._has_enough(chunk.id)
            if len(holders) == record.scheme.replicas and self._spread.lacks(
                record, holders, wanting_racks
            ):
                self._is_together(record, holders, known)
            return
        if not self._is_told:
            return  # :meth:`begin` has it looked at again
        known = self.deficits.find(chunk.id) or self.moves.find(chunk.id)
        self.together.drop(chunk.id)
        now = self._seconds()
        if known is not None and len(holders) <= len(known.holders):
            ready_at = known.ready_at
        elif known is not None or len(matching) >= record.scheme.replicas:
            ready_at = now  # it has one more; or had all, so that none is just not reported yet
        else:
            ready_at = now + REPAIR_GRACE_SECONDS
        deficit = Deficit(
            record=record,
            holders=holders,
            leaving=tuple(name for name in alive if name not in holders),
            racks=len({self._registry.racks.get(name) for name in alive}),
            since=known.since if known is not None else now,
            ready_at=ready_at,
        )
        if deficit.short:
            self.moves.drop(chunk.id)
            self.deficits.put(deficit)
        else:
            self._has_enough(chunk.id)
            self.moves.put(deficit)

    def _is_together(
        self, record: ChunkRecord, holders: tuple[str, ...], known: Deficit | None
    ) -> None:
        now = self._seconds()
        self.together.put(
            Deficit(
                record=record,
                holders=holders,
                since=known.since if known is not None else now,
                # The replicas of a server that has just returned may be told of yet.
                ready_at=known.ready_at if known is not None else now + SPREAD_SECONDS,
                to_other_rack=True,
            )
        )

    def _are_replaced(self, chunk_id: ChunkId, names: Iterable[str]) -> None:
        """Damage is healed where the same server has a good replica again, whatever else lacks."""
        damaged = self.condemned.get(chunk_id)
        replaced = damaged.intersection(names) if damaged else None
        if damaged and replaced:
            self.healed.append((chunk_id, replaced))
            damaged -= replaced
            if not damaged:
                del self.condemned[chunk_id]

    def _has_enough(self, chunk_id: ChunkId) -> None:
        self.deficits.drop(chunk_id)
        self.moves.drop(chunk_id)
        self.together.drop(chunk_id)
        if (names := self.condemned.pop(chunk_id, None)) is not None:
            self.healed.append((chunk_id, names))


def _pager(page: Callable[[bytes], tuple[list[ChunkId], ChunkId | None]]) -> Pager:
    """Keep the cursor for a function that returns the ids after a cursor and the next cursor."""
    after = b""

    def advance() -> tuple[list[ChunkId], bool]:
        nonlocal after
        ids, following = page(after)
        after = following or b""
        return ids, following is None

    return advance
