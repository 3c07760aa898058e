"""Chunk servers that are to leave: what still holds them, and when they are safe to switch off.

That a server is to leave is logged, and so outlives leaders. From then on it gets no new chunks,
and its replicas do not count any more as those that stay: what has too few without it is copied as
in any repair, and the server is one of those that can be read from. It is drained, which is logged
too, once nothing is there that is not elsewhere as often as its file wants. Where another server is
suspect, nobody knows whether what it has is still elsewhere: none is drained before that one is
back, or is dead and replaced. A dead server can be drained as well: that says that it is not
expected back, once nothing is missing that it may have.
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
from filegrid.head.servers.roster import Tell
from filegrid.head.state.view import NamespaceView, Standing
from filegrid.head.worker import Worker
from filegrid.model import ChunkId
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.runtime import Runtime

QUIET_SECONDS = 5.0
"""So long nothing must have been there that is not elsewhere: uploads were told of the server
before it was to leave, and their next chunks may be on their way."""

MAX_UPLOADS = 1000
"""Chunks of open uploads that are counted; more make no difference."""

SCAN_PAGE = 256

COUNTED_SECONDS = 60.0
"""For so long a count that was broken off is gone on with: who asked asks again by then."""

_TOLD = {
    Standing.DRAINING: Event.KIND_DRAINING,
    Standing.DRAINED: Event.KIND_DRAINED,
    Standing.SERVING: Event.KIND_STAYS,
}

_log = Logger()


@dataclass(slots=True, kw_only=True)
class Left:
    """What is on a server and not elsewhere yet.

    :ivar uploads: chunks of uploads that are under way, sealed or still being written.
    :ivar wanting: of the chunks, the most replicas that one wants.
    """

    chunks: int = 0
    bytes: int = 0
    uploads: int = 0
    wanting: int = 0
    blockers: list[str] = field(default_factory=list)


@dataclass(slots=True, kw_only=True)
class Count:
    """How far a server's chunks were looked at, for who asked what would be left there.

    :ivar gone: the servers that do not count; :ivar after: the chunk behind which it goes on.
    """

    gone: frozenset[str]
    found: Left = field(default_factory=Left)
    after: bytes | None = b""
    latest_at: float = 0.0


class Drain(Worker):
    """Looks after the servers that are to leave, for a leader.

    :param propose: commits a command.
    :param tell: notes what comes to pass.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        namespace: NamespaceView,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        tell: Tell,
    ) -> None:
        self._runtime = runtime
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._redundancy = fleet.redundancy
        self._locations = fleet.locations
        self._registry = fleet.registry
        self._namespace = namespace
        self._propose = propose
        self._tell = tell
        self._empty_since: dict[str, float] = {}
        self._counts: dict[str, Count] = {}  # that were broken off, by the server
        self._changes = Tasks("a change of a server's standing")

    async def stop(self) -> None:
        await self._changes.stop()

    def state(self, name: str) -> str:
        """As status shows it: of a server that cannot be reached, that comes first."""
        standing = self._registry.standing(name)
        if self._roster.is_gone(name):
            return "drained"  # and was switched off
        if standing is Standing.DRAINED and not (self._is_needed(name) or self._suspects()):
            return "drained"  # and may be
        if standing is not Standing.SERVING and self._roster.state(name) is State.LIVE:
            return "draining"
        return self._roster.state_told(name).value

    async def order(self, names: Sequence[str], command: journal.Command, *, undo: bool) -> None:
        """Log that servers are to leave, or to stay after all.

        :param command: by which to do it; it says who wants that.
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
            self._tell(_TOLD[standing], name, "")

    # Whether it is over.

    def housekeep(self) -> None:
        """Log what has become true of servers that are leaving."""
        now = self._runtime.clock.seconds()
        leaving = [
            name
            for name in sorted(self._registry.leaving)
            if self._roster.state(name) is not State.SUSPECT and not self._roster.is_gone(name)
        ]
        needed = {name: self._is_needed(name) for name in leaving}
        # While files are written there is often something that was not looked at yet. That says
        # nothing: what came to a server meanwhile is there at the next look.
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
                self._changes.begin(self._note(name, Standing.DRAINING))
            is_quiet = now - self._empty_since.get(name, now) >= QUIET_SECONDS
            if not drained and needed[name] is False and is_quiet and not self._suspects():
                self._changes.begin(self._note(name, Standing.DRAINED))

    async def _note(self, name: str, standing: Standing) -> None:
        try:
            await self._set([name], standing, journal.Command())
            _log.info("{name} is {standing}", name=name, standing=standing.name.lower())
        except GridError as error:
            _log.warn("what {name} is was not logged: {error}", name=name, error=error)

    def _suspects(self) -> list[str]:
        """Servers that are to stay, and may have gone with all that they have."""
        return [
            one.name
            for one in self._roster
            if one.name not in self._registry.leaving
            and self._roster.state(one.name) is State.SUSPECT
        ]

    def _is_needed(self, name: str) -> bool | None:
        """Whether anything would be lost, or have fewer replicas than wanted, if it were switched
        off, or if it never came back; None where not all has been looked at just now."""
        if not (self._roster.complete and self._redundancy.settled):
            return None
        if self._roster.state(name) is State.DEAD:
            # This head may never have heard what a dead server holds: all that is missing may be.
            holds_more = bool(self._redundancy.deficits)
        else:
            holds_more = self._roster[name].load.writers > 0 or any(
                one.chunks for one in self._held(name)
            )
        return holds_more or self._uploads(name, most=1) > 0

    def waiting(self, name: str) -> Left:
        """What waits to be made elsewhere, of what was looked at, and what is in the way."""
        found = self._open(name)
        for one in self._held(name):
            found.chunks += one.chunks
            found.bytes += one.bytes
            found.wanting = max(found.wanting, one.wanting)
        found.blockers = self._blockers(name, {*self._registry.leaving}, found)
        return found

    def _open(self, name: str) -> Left:
        writers = self._roster[name].load.writers
        return Left(uploads=self._uploads(name, most=MAX_UPLOADS) + writers)

    def _held(self, name: str) -> tuple[DrainBacklog, DrainBacklog]:
        """What is on a server that leaves, and not elsewhere as often as wanted."""
        return self._redundancy.moves.held(name), self._redundancy.deficits.held(name)

    def _uploads(self, name: str, *, most: int) -> int:
        """Sealed chunks of uploads that are under way."""
        under_way = self._namespace.publishable(self._redundancy.unpublished)
        here = (one for one in under_way if name in self._locations.reporters(one))
        return sum(1 for _ in islice(here, most))

    # What is left to do.

    async def left(self, names: Sequence[str]) -> list[Left]:
        """What would still be on each of these servers alone, or is, if they all left, and what is
        in the way. Looks at all that is there, a page at a time; where that takes longer than a
        client waits for one answer, its next try goes on from there."""
        self._redundancy.look(at_all=True)
        gone = frozenset((*names, *self._registry.leaving))
        counts = {name: self._begun(name, gone) for name in names}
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

    def _begun(self, name: str, gone: frozenset[str]) -> Count:
        """The count that was broken off a moment ago, or a new one."""
        count, now = self._counts.pop(name, None), self._runtime.clock.seconds()
        if count is None or count.gone != gone or now - count.latest_at > COUNTED_SECONDS:
            return Count(gone=gone)
        return count

    def _count(self, ids: Sequence[ChunkId], gone: frozenset[str], found: Left) -> None:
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

    def _blockers(self, name: str, gone: Set[str], found: Left) -> list[str]:
        """What keeps it from ever being drained, as things are; what takes only time is none."""
        blockers = []
        state, missing = self._roster.state(name), len(self._redundancy.deficits)
        if state is State.SUSPECT:
            blockers.append("it is suspect: nothing can be read from it")
        elif state is State.DEAD and missing:
            blockers.append(f"it is dead, and {missing} chunks lack replicas that it may have")
        if suspects := [one for one in self._suspects() if one not in gone]:
            names = ", ".join(suspects)
            blockers.append(f"others are suspect, and may have gone with their replicas: {names}")
        staying = [one for one in self._capacity.candidates() if one.name not in gone]
        if found.chunks and len(staying) < found.wanting:
            blockers.append(
                f"{len(staying)} servers would stay, and its chunks want {found.wanting} replicas"
            )
        room = sum(one.free_bytes for one in staying)
        if found.bytes > room:
            blockers.append(
                f"{found.bytes} bytes have to go elsewhere, and the servers that stay have room"
                f" for {room}"
            )
        if found.uploads:
            blockers.append(
                f"{found.uploads} chunks there are of uploads that are not finished: they are"
                " waited for, those of a client that died for 10 minutes"
            )
        return blockers
