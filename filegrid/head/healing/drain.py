"""Drain chunk servers, and determine when they are safe to switch off.

A drain is logged, so it survives a change of leader. A draining server gets no new chunks, and its
replicas stop counting. Ordinary repair then copies its chunks elsewhere, and may read them from it.
The server is logged as drained once all its chunks are fully replicated elsewhere.

No drain completes while another server is suspect, because that server's replicas may be lost. It
must first return, or be declared dead and its chunks repaired. A dead server can be drained too,
which marks it as not expected back once no chunk that it may hold is under-replicated.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence, Set
from dataclasses import dataclass, field
from itertools import islice

from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.deficits import DrainBacklog
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.roster import RecordEvent
from filegrid.head.state.view import NamespaceView, Standing
from filegrid.head.worker import Worker
from filegrid.model import ChunkId
from filegrid.net.tasks import Tasks
from filegrid.plurals import plural
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.runtime import Runtime

QUIET_SECONDS = 5.0
"""How long a draining server must hold no needed chunks before it is marked as drained. Uploads
that were allocated to it before the drain may still send chunks.
"""

MAX_UPLOADS = 1000
"""The maximum number of unfinished uploads' chunks that a drain report counts per server."""

SCAN_PAGE = 256

RESUME_SECONDS = 60.0
"""How long an interrupted count of a server's remaining chunks is kept, so that the client's retry
can resume it.
"""

_EVENT_KINDS = {
    Standing.DRAINING: Event.KIND_DRAINING,
    Standing.DRAINED: Event.KIND_DRAINED,
    Standing.SERVING: Event.KIND_STAYS,
}

_log = Logger()


@dataclass(slots=True, kw_only=True)
class DrainRemainder:
    """The data on a server that is not yet fully replicated elsewhere.

    :ivar uploads: the number of chunks of unfinished uploads, sealed or still being written.
    :ivar wanting: the highest replication factor among the chunks.
    """

    chunks: int = 0
    bytes: int = 0
    uploads: int = 0
    wanting: int = 0
    blockers: list[str] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class DrainCount:
    """The progress of a resumable count of the chunks that must be copied off a server to drain it.

    :ivar gone: the servers being drained, or proposed for it, whose replicas do not count.
    :ivar after: the chunk id after which the count resumes.
    """

    gone: frozenset[str]
    found: DrainRemainder = field(default_factory=DrainRemainder)
    after: bytes | None = b""
    latest_at: float = 0.0


class Drainer(Worker):
    """Tracks draining servers during one term.

    :param propose: commits a command.
    :param tell: records an event.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        namespace: NamespaceView,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        tell: RecordEvent,
    ) -> None:
        self._runtime = runtime
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._redundancy = fleet.redundancy
        self._locations = fleet.locations
        self._registry = fleet.registry
        self._namespace = namespace
        self._propose = propose
        self._record_event = tell
        self._empty_since: dict[str, float] = {}
        self._counts: dict[str, DrainCount] = {}  # interrupted counts, by server
        self._changes = Tasks("changing a server's drain state")

    async def stop(self) -> None:
        await self._changes.stop()

    def state(self, name: str) -> str:
        """Return the chunk server's state as the status shows it. A draining server that is
        unreachable is shown as suspect or dead.
        """
        standing = self._registry.standing(name)
        if self._roster.is_gone(name):
            return "drained"  # and already switched off
        if standing is Standing.DRAINED and not (self._is_needed(name) or self._suspects()):
            return "drained"  # and safe to switch off
        if standing is not Standing.SERVING and self._roster.state(name) is State.LIVE:
            return "draining"
        return self._roster.displayed_state(name).value

    async def order(self, names: Sequence[str], command: journal.Command, *, undo: bool) -> None:
        """Log the start of a drain, or its cancellation if `undo` is set.

        :param command: the command to fill in, which already names the requester.
        """
        wanted = Standing.SERVING if undo else Standing.DRAINING
        changing = [
            name for name in names if undo or self._registry.standing(name) is not Standing.DRAINED
        ]
        await self._set(changing, wanted, command)

    async def _set(
        self, names: Sequence[str], standing: Standing, command: journal.Command
    ) -> None:
        changing = [name for name in names if self._registry.standing(name) is not standing]
        change = journal.SetStanding(servers=names, standing=standing.value)
        command.set_standing.CopyFrom(change)
        await self._propose(command)
        for name in changing:
            self._record_event(_EVENT_KINDS[standing], name, "")

    # Detecting completion.

    def housekeep(self) -> None:
        """Log servers as drained, or as draining again, when their state changes."""
        now = self._runtime.clock.seconds()
        leaving = [
            name
            for name in sorted(self._registry.leaving)
            if self._roster.state(name) is not State.SUSPECT and not self._roster.is_gone(name)
        ]
        needed = {name: self._is_needed(name) for name in leaving}
        # While files are being written, some chunks are often unevaluated. That does not reset the
        # quiet period: any chunk that reached the server shows up in the next evaluation.
        self._empty_since = {
            name: self._empty_since.get(name, now)
            for name in leaving
            if needed[name] is False or (needed[name] is None and name in self._empty_since)
        }
        if len(self._changes):
            return
        for name in leaving:
            drained = self._registry.standing(name) is Standing.DRAINED
            if drained and needed[name]:
                self._changes.begin(self._record_standing(name, Standing.DRAINING))
            is_quiet = now - self._empty_since.get(name, now) >= QUIET_SECONDS
            if not drained and needed[name] is False and is_quiet and not self._suspects():
                self._changes.begin(self._record_standing(name, Standing.DRAINED))

    async def _record_standing(self, name: str, standing: Standing) -> None:
        try:
            await self._set([name], standing, journal.Command())
            _log.info("{name} is {standing}", name=name, standing=standing.name.lower())
        except GridError as error:
            _log.warn("could not record the drain state of {name}: {error}", name=name, error=error)

    def _suspects(self) -> list[str]:
        """Return the suspect servers that are not being drained, whose replicas may be lost."""
        return [
            one.name
            for one in self._roster
            if one.name not in self._registry.leaving
            and self._roster.state(one.name) is State.SUSPECT
        ]

    def _is_needed(self, name: str) -> bool | None:
        """Return whether losing this server would lose data or leave chunks under-replicated.

        Return None if some chunks have not been evaluated yet.
        """
        if not (self._roster.complete and self._redundancy.settled):
            return None
        if self._roster.state(name) is State.DEAD:
            # This head may not know what a dead server held, so any deficit may be on it.
            holds_more = bool(self._redundancy.deficits)
        else:
            holds_more = self._roster[name].load.writers > 0 or any(
                one.chunks for one in self._held(name)
            )
        return holds_more or self._uploads(name, most=1) > 0

    def waiting(self, name: str) -> DrainRemainder:
        """Return the chunks that still have to leave a draining server, and the obstacles to that,
        from the chunks checked so far.
        """
        found = self._open(name)
        for one in self._held(name):
            found.chunks += one.chunks
            found.bytes += one.bytes
            found.wanting = max(found.wanting, one.wanting)
        found.blockers = self._blockers(name, {*self._registry.leaving}, found)
        return found

    def _open(self, name: str) -> DrainRemainder:
        writers = self._roster[name].load.writers
        return DrainRemainder(uploads=self._uploads(name, most=MAX_UPLOADS) + writers)

    def _held(self, name: str) -> tuple[DrainBacklog, DrainBacklog]:
        """Return the totals of a draining server's chunks that need more replicas elsewhere."""
        return self._redundancy.moves.held(name), self._redundancy.deficits.held(name)

    def _uploads(self, name: str, *, most: int) -> int:
        """Count the server's fully written chunks that belong to unfinished uploads, up to
        `most`.
        """
        in_flight = self._namespace.publishable(self._redundancy.unpublished)
        here = (one for one in in_flight if name in self._locations.reporters(one))
        return sum(1 for _ in islice(here, most))

    # Estimating the remaining work.

    async def left(self, names: Sequence[str]) -> list[DrainRemainder]:
        """Return the chunks that would have to leave each server, and the obstacles to that, if all
        of `names` were drained.

        This scans all their chunks page by page. If the client times out, its retry resumes the
        scan.
        """
        self._redundancy.evaluate(include_new=True)
        gone = frozenset((*names, *self._registry.leaving))
        counts = {name: self._resume_count(name, gone) for name in names}
        try:
            for name, count in counts.items():
                while count.after is not None:
                    ids, count.after = self._locations.of_server(name, count.after)
                    self._count(ids, gone, count.found)
                    await self._runtime.sleep(0)
        except CancelledError:
            for count in counts.values():
                count.latest_at = self._runtime.clock.seconds()
            self._counts.update(counts)
            raise
        for name, count in counts.items():
            count.found.uploads = self._open(name).uploads
            count.found.blockers = self._blockers(name, gone, count.found)
        return [counts[name].found for name in names]

    def _resume_count(self, name: str, gone: frozenset[str]) -> DrainCount:
        """Return the recently interrupted count of the chunks to be drained from a server, so that
        a retry resumes it, or else a new count.
        """
        count, now = self._counts.pop(name, None), self._runtime.clock.seconds()
        if count is None or count.gone != gone or now - count.latest_at > RESUME_SECONDS:
            return DrainCount(gone=gone)
        return count

    def _count(self, ids: Sequence[ChunkId], gone: frozenset[str], found: DrainRemainder) -> None:
        for record in self._namespace.records(ids).values():
            if record.released_ms is not None:
                continue
            found.wanting = max(found.wanting, record.scheme.replicas)
            staying = [
                other
                for other in self._locations.holders(record.chunk)
                if other not in gone and self._roster.state(other) is not State.DEAD
            ]
            if len(staying) < record.scheme.replicas:
                found.chunks += 1
                found.bytes += record.chunk.length

    def _blockers(self, name: str, gone: Set[str], found: DrainRemainder) -> list[str]:
        """Return the conditions that prevent the drain from completing, other than copy time."""
        blockers = []
        state, missing = self._roster.state(name), len(self._redundancy.deficits)
        if state is State.SUSPECT:
            blockers.append("the server is suspect, so its chunks cannot be read")
        elif state is State.DEAD and missing:
            blockers.append(
                "the server is dead and may hold replicas of "
                f"{plural(missing, 'under-replicated chunk')}"
            )
        if suspects := [one for one in self._suspects() if one not in gone]:
            names = ", ".join(suspects)
            blockers.append(f"other servers are suspect, and their replicas may be lost: {names}")
        staying = [one for one in self._capacity.candidates() if one.name not in gone]
        if found.chunks and len(staying) < found.wanting:
            blockers.append(
                f"only {plural(len(staying), 'server')} would remain, but its chunks need "
                f"{plural(found.wanting, 'replica')}"
            )
        free_bytes_left = sum(one.free_bytes for one in staying)
        if found.bytes > free_bytes_left:
            blockers.append(
                f"{found.bytes} bytes must be moved, but the remaining servers have only "
                f"{free_bytes_left} bytes free"
            )
        if found.uploads:
            blockers.append(
                f"the server holds {plural(found.uploads, 'chunk')} of unfinished uploads, which "
                "must complete or, if the client has died, expire after 10 minutes"
            )
        return blockers
