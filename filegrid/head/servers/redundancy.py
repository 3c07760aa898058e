"""Track the chunks that are under-replicated, over-replicated or unreferenced.

A chunk is queued for evaluation whenever its state may have changed: a server dies, returns or
starts draining, a replica is reported or removed, or a file is published or purged. The queue is
processed in small steps between other work. A healthy chunk uses no memory here.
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
from filegrid.head.servers.rack_spread import RackSpread
from filegrid.head.servers.registry import ServerRegistry
from filegrid.head.servers.scans import SCAN_PAGE, Pager, Priority, Scans
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.redundancy_scheme import UNREFERENCED, RedundancyScheme
from filegrid.head.state.view import NamespaceView
from filegrid.model import Chunk, ChunkId, SessionId, session_of
from filegrid.protocol.wire.values_pb2 import ChunkRef

MAX_HEALED = 1000
"""The maximum number of repaired corrupt chunks that wait to be recorded as events."""

STEPS_PER_SLICE = 32
SLICE_SECONDS = 0.02
"""The limits on one evaluation slice, in steps and in time. Steps take much longer on a busy
machine, and the lease must be renewed between slices (R5).
"""

NEW_CHUNK_DELAY_SECONDS = 2.5
"""How long a new chunk's evaluation is deferred, so that one evaluation covers the reports of its
writer and all its servers. Standby heads receive those up to two seconds late.
"""

MAX_FAST_CHECKS = 2048
"""The maximum number of new chunks that the fast path checks per slice, in a few milliseconds."""

_ALL = "all"
"""The key that identifies the scan of all chunks in the scan queue."""


class _NewChunk(NamedTuple):
    """A chunk that was just published or reported, with its metadata if that is already known."""

    since: float
    chunk: Chunk | None = None
    scheme: RedundancyScheme = UNREFERENCED


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreferencedChunk:
    """A chunk that no manifest refers to, and so a candidate for garbage collection.

    :ivar since: when it was first seen to be unreferenced.
    :ivar released: whether a manifest once referred to it.
    """

    since: float
    released: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Surplus:
    """A chunk with more replicas than its file requires, not counting draining servers."""

    record: ChunkRecord
    holders: tuple[str, ...]


class RedundancyTracker:
    """Compares the replicas that files require with those that servers report.

    :ivar deficits: chunks with too few replicas.
    :ivar moves: chunks that have enough replicas only if those on draining servers are counted.
    :ivar together: chunks whose replicas are all in one rack, although another is available.
    :ivar surplus: chunks with too many replicas.
    :ivar condemned: the servers that reported a corrupt replica, for chunks not yet repaired.
    :ivar strays: stored chunks that the namespace does not refer to, oldest first.
    :ivar unpublished: the strays that were never referenced, from running or abandoned uploads.
    :ivar forgettable: unreferenced chunks that no server holds, except perhaps dead ones.
    :ivar unknown: chunks from a session that this log never opened, which are not collected (R14).
    """

    def __init__(
        self,
        namespace: NamespaceView,
        locations: Locations,
        liveness: Liveness,
        registry: ServerRegistry,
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
        self.strays: dict[ChunkId, UnreferencedChunk] = {}
        self.unpublished: dict[ChunkId, None] = {}
        self.forgettable: dict[ChunkId, UnreferencedChunk] = {}
        self.unknown: set[ChunkId] = set()
        self._due: OrderedDict[ChunkId, None] = OrderedDict()
        self._new: dict[ChunkId, _NewChunk] = {}
        self._scans = Scans()
        self._scan_is_next = False
        self._all_reported = False
        self._spread = RackSpread(namespace, liveness, registry)

    @property
    def settled(self) -> bool:
        """Whether the replicas of all queued chunks have been checked and no scan is pending. Very
        recent chunks do not count.
        """
        return not self._due and not self._scans

    def touch(self, chunk_ids: Iterable[bytes]) -> None:
        """Queue these chunks for a check of their replica counts."""
        self._due.update(dict.fromkeys(map(ChunkId, chunk_ids)))

    def arrived(self, chunk_ids: Iterable[bytes]) -> None:
        """Queue a replica count check for chunks that were just committed to a file or reported by
        a server.

        Unless a chunk has a known problem, the check waits for its other servers' reports.
        """
        every = (
            *(self.strays, self.forgettable, self.unknown, self.condemned),
            *(self.deficits, self.moves, self.together, self.surplus),
        )
        tracked = [one for one in every if one]  # usually none
        new = _NewChunk(self._seconds())
        for chunk_id in map(ChunkId, chunk_ids):
            if tracked and any(chunk_id in one for one in tracked):
                self._due[chunk_id] = None
            else:
                self._new.setdefault(chunk_id, new)

    def published(
        self, chunk_ids: Iterable[bytes], chunks: Iterable[ChunkRef], scheme: RedundancyScheme
    ) -> None:
        """Queue a replica count check for a new file's chunks, keeping their metadata to save a
        lookup.

        :param chunks: the chunks that the file's last command lists, which may not be all.
        """
        ids = dict.fromkeys(map(ChunkId, chunk_ids))  # an ordered set, to keep runs deterministic
        self.arrived(ids)
        for chunk in map(Chunk.from_wire, chunks):
            new = self._new.get(chunk.id) if chunk.id in ids else None
            if new is not None:
                self._new[chunk.id] = _NewChunk(new.since, chunk, scheme)

    def queue_forgotten(self, chunk_ids: Iterable[bytes]) -> None:
        """Queue deleted chunks whose tombstones have left the metadata database, so that this
        tracker drops them too.
        """
        self.touch(one for one in map(ChunkId, chunk_ids) if one in self.forgettable)

    def condemn(self, name: str, chunk_ids: Iterable[bytes]) -> None:
        """Record that a server found these replicas corrupt and no longer serves them."""
        for chunk_id in chunk_ids:
            self.condemned.setdefault(ChunkId(chunk_id), set()).add(name)

    def begin(self) -> None:
        """Check every chunk, now that all live servers have reported their replicas.

        The chunks of dead and draining servers come first. Scans that ran before this point
        recorded no deficits, and the full scan covers those that are still queued.
        """
        self._all_reported = True
        self._spread.refresh_racks()
        self._scans.clear()
        for name in sorted(self._dead() | self._registry.leaving):
            self.scan_server(name)
        self.scan_all()
        self.evaluate()

    def end(self) -> None:
        """Stop recording under-replicated chunks when leadership ends, because this head may not
        know of every replica (R18).
        """
        self._all_reported = False

    def refresh_racks(self) -> None:
        """Recheck the chunks' spread across racks if the grid has gone from one available rack to
        several, or back.
        """
        if self._spread.refresh_racks():
            self.recheck_spread()

    def recheck_spread(self) -> None:
        """Re-evaluate rack spread after a change to the policies or to the available racks."""
        if not self._spread.possible:
            self.touch(list(self.together))
        elif not self._scans.is_waiting(Priority.FULL, _ALL):
            self.scan_all()

    def scan_server(self, name: str) -> None:
        """Queue a replica count check of all chunks on a server, after the server's state has
        changed.
        """
        priority = Priority.DEAD_SERVER if name in self._dead() else Priority.PARTIAL
        self._scans.add(priority, _pager(partial(self._locations.of_server, name)), name)

    def scan_all(self) -> None:
        """Queue a replica count check of every chunk that the namespace refers to or a server
        holds.

        Chunks tracked here are included too, because installing a snapshot may have removed them.
        """
        tracked = [*self.deficits, *self.moves, *self.together, *self.surplus, *self.condemned]
        rest = iter([*tracked, *self.strays, *self.forgettable, *self.unknown])

        def advance() -> tuple[list[ChunkId], bool]:
            ids = list(islice(rest, SCAN_PAGE))
            return ids, len(ids) < SCAN_PAGE

        def page(after: bytes) -> tuple[list[ChunkId], ChunkId | None]:
            referenced = self._namespace.chunk_ids_after(after, SCAN_PAGE)
            held = self._locations.ids_after(after, SCAN_PAGE)
            # Stop where either page ends, so that each chunk is returned once.
            last = min(
                (ids[-1] for ids in (referenced, held) if len(ids) == SCAN_PAGE), default=None
            )
            ids = dict.fromkeys(one for one in (*referenced, *held) if last is None or one <= last)
            return list(ids), last

        self._scans.add(Priority.PARTIAL, advance)
        self._scans.add(Priority.FULL, _pager(page), _ALL)

    def scan_content(self, content_id: bytes) -> None:
        """Queue a replica count check of a file's chunks after its replication factor has changed.

        If the file is appended to meanwhile, the check continues in the new version, which keeps
        the chunks.
        """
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
        """Return the id of the current version of the file at `path`, or empty bytes if there is
        none.
        """
        try:
            return self._namespace.stat(path).content_id if path else b""
        except GridError:
            return b""

    def held_bytes(self, name: str, chunk_ids: Sequence[bytes]) -> int:
        """Return the total size of these chunks on a server, ignoring those not yet committed to a
        file.
        """
        return sum(
            record.chunk.length
            for record in self._namespace.records(chunk_ids).values()
            if name in self._locations.reporters(record.chunk.id)
        )

    def evaluate(self, *, include_new: bool = False) -> None:
        """Compare the required and reported replicas of queued chunks, for one short time slice.

        :param include_new: include very recent chunks, for a caller that needs an up-to-date
            result.
        """
        begun = self._seconds()
        self._take_new(math.inf if include_new else begun - NEW_CHUNK_DELAY_SECONDS)
        for _ in range(STEPS_PER_SLICE):
            if not self.step() or self._seconds() - begun > SLICE_SECONDS:
                break

    def _take_new(self, cutoff: float) -> None:
        """Queue the new chunks that arrived before `cutoff` for a full replica check, except those
        that clearly have the right replicas.
        """
        ready = dict(takewhile(lambda one: one[1].since <= cutoff, self._new.items()))
        for chunk_id in ready:
            del self._new[chunk_id]
        going = self._dead() | self._registry.leaving if ready else set()
        known = [
            new.chunk for new in islice(ready.values(), MAX_FAST_CHECKS) if new.chunk is not None
        ]
        for chunk_ids, holders in self._locations.runs(known):
            if going.isdisjoint(holders) and not self._spread.in_one_rack(holders):
                for chunk_id in chunk_ids:
                    if ready[chunk_id].scheme.replicas == len(holders):
                        del ready[chunk_id]
        self._due.update(dict.fromkeys(ready))

    def step(self) -> bool:
        """Check the replica counts of one page of queued chunks, and return whether more are
        pending.
        """
        self._scan_is_next = not self._scan_is_next
        if len(self._due) < SCAN_PAGE:
            self._due.update(dict.fromkeys(self._scans.next_page()))
        elif self._scan_is_next and self._scans.has(Priority.DEAD_SERVER):
            # A returning server can make millions of chunks due. Take turns with that backlog.
            self._evaluate(self._scans.next_page())
            return True
        if most := min(SCAN_PAGE, len(self._due)):
            self._evaluate([self._due.popitem(last=False)[0] for _ in range(most)])
        return not self.settled

    def _dead(self) -> set[str]:
        return {name for name in self._liveness if self._liveness.state(name) is State.DEAD}

    def _evaluate(self, chunk_ids: Sequence[ChunkId]) -> None:
        records = self._namespace.records(chunk_ids)
        was_opened = cache(self._namespace.session_was_opened)  # many chunks share a few sessions
        dead = self._dead()
        wanting_racks: dict[int, bool] = {}
        for chunk_id in chunk_ids:
            record = records.get(chunk_id)
            if record is None or record.released_ms is not None:
                self._evaluate_unreferenced(chunk_id, record, was_opened, dead)
            else:
                self._evaluate_referenced(record, dead, wanting_racks)

    def _evaluate_unreferenced(
        self,
        chunk_id: ChunkId,
        record: ChunkRecord | None,
        was_opened: Callable[[SessionId], bool],
        dead: set[str],
    ) -> None:
        reporters = self._locations.reporters(chunk_id)
        self.condemned.pop(chunk_id, None)  # removed, so not to be recorded as repaired
        self._clear_deficit(chunk_id)
        self.surplus.pop(chunk_id, None)
        self.unknown.discard(chunk_id)
        is_ours = record is not None or was_opened(session_of(chunk_id))
        if reporters and not is_ours:
            self.unknown.add(chunk_id)
        if record is not None and chunk_id in self.unpublished:
            # It was published and removed since its last evaluation. Restart the grace period.
            del self.strays[chunk_id]
        known = self.strays.get(chunk_id) or self.forgettable.get(chunk_id)
        since = known.since if known is not None else self._seconds()
        is_forgettable = record is not None and dead.issuperset(reporters)
        is_stray = is_ours and bool(reporters) and not is_forgettable
        for kind, is_one in ((self.strays, is_stray), (self.forgettable, is_forgettable)):
            if is_one:
                kind[chunk_id] = UnreferencedChunk(since=since, released=record is not None)
            else:
                kind.pop(chunk_id, None)
        if is_stray and record is None:
            self.unpublished[chunk_id] = None
        else:
            self.unpublished.pop(chunk_id, None)

    def _evaluate_referenced(
        self, record: ChunkRecord, dead: Collection[str], wanting_racks: dict[int, bool]
    ) -> None:
        chunk = record.chunk
        self.strays.pop(chunk.id, None)
        self.unpublished.pop(chunk.id, None)
        self.forgettable.pop(chunk.id, None)
        self.unknown.discard(chunk.id)
        matching = self._locations.holders(chunk)
        self._mark_replaced(chunk.id, matching)
        alive = [name for name in matching if name not in dead]
        holders = tuple(name for name in alive if name not in self._registry.leaving)
        if len(holders) > record.scheme.replicas:
            self.surplus[chunk.id] = Surplus(record=record, holders=holders)
        else:
            self.surplus.pop(chunk.id, None)
        if len(holders) >= record.scheme.replicas:
            known = self.together.find(chunk.id)
            self._clear_deficit(chunk.id)
            if len(holders) == record.scheme.replicas and self._spread.lacks(
                record, holders, wanting_racks
            ):
                self._mark_in_one_rack(record, holders, known)
            return
        if not self._all_reported:
            return  # :meth:`begin` evaluates it again
        known = self.deficits.find(chunk.id) or self.moves.find(chunk.id)
        self.together.drop(chunk.id)
        now = self._seconds()
        if known is not None and len(holders) <= len(known.holders):
            ready_at = known.ready_at
        elif known is not None or len(matching) >= record.scheme.replicas:
            ready_at = now  # repair is progressing, or no report is outstanding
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
            self._clear_deficit(chunk.id)
            self.moves.put(deficit)

    def _mark_in_one_rack(
        self, record: ChunkRecord, holders: tuple[str, ...], known: Deficit | None
    ) -> None:
        now = self._seconds()
        self.together.put(
            Deficit(
                record=record,
                holders=holders,
                since=known.since if known is not None else now,
                # A server that has just returned may still report a replica.
                ready_at=known.ready_at if known is not None else now + SPREAD_SECONDS,
                to_other_rack=True,
            )
        )

    def _mark_replaced(self, chunk_id: ChunkId, names: Iterable[str]) -> None:
        """Record that a chunk's corrupt replicas were replaced on `names`, servers that now hold a
        good one.
        """
        damaged = self.condemned.get(chunk_id)
        replaced = damaged.intersection(names) if damaged else None
        if damaged and replaced:
            self.healed.append((chunk_id, replaced))
            damaged -= replaced
            if not damaged:
                del self.condemned[chunk_id]

    def _clear_deficit(self, chunk_id: ChunkId) -> None:
        self.deficits.drop(chunk_id)
        self.moves.drop(chunk_id)
        self.together.drop(chunk_id)
        if (names := self.condemned.pop(chunk_id, None)) is not None:
            self.healed.append((chunk_id, names))


def _pager(page: Callable[[bytes], tuple[list[ChunkId], ChunkId | None]]) -> Pager:
    """Wrap a cursor-based paging function as a :data:`Pager`, which remembers its own cursor."""
    after = b""

    def advance() -> tuple[list[ChunkId], bool]:
        nonlocal after
        ids, following = page(after)
        after = following or b""
        return ids, following is None

    return advance
