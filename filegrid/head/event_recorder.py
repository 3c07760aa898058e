"""Record grid events in the replicated log, so that every head has them.

The leader records changes in the state of chunk servers, corrupt replicas, and the start and end of
repair. It consults the recorded events to avoid repeating one that an earlier leader has logged.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from itertools import islice

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.net.tasks import Tasks
from filegrid.plurals import plural
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.runtime import Runtime

MAX_EXAMINED = 64
"""The number of under-replicated chunks examined per tick to see whether any is due for repair."""

MAX_QUEUED = 1000
"""The maximum number of queued events. When the queue is full, the oldest are dropped."""

EVENTS_PER_ENTRY = 64

_UP = (Event.KIND_JOINED, Event.KIND_RETURNED)
_DOWN = (Event.KIND_DIED, Event.KIND_LEFT)
_REPAIR = (Event.KIND_REPAIR_BEGUN, Event.KIND_REPAIR_ENDED)

_log = Logger()


class EventRecorder(Worker):
    """Queues grid events, such as a server's death, and commits them to the log in batches."""

    def __init__(
        self,
        runtime: Runtime,
        namespace: NamespaceView,
        fleet: Fleet,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._roster = fleet.roster
        self._redundancy = fleet.redundancy
        self._propose = propose
        self._queued: deque[Event] = deque(maxlen=MAX_QUEUED)
        self._in_flight: list[Event] = []
        self._begun_ms: int | None = None  # when the current repair began; 0 if none
        fleet.redundancy.healed.clear()  # an earlier leader has recorded these
        self._tasks = Tasks("recording events")

    async def stop(self) -> None:
        await self._tasks.stop()

    def record(self, kind: Event.Kind.ValueType, node: str, text: str = "") -> None:
        """Queue a grid event for the log, with the current time. Skip a node's join or death if its
        last event already reported that.
        """
        if kind in _UP + _DOWN:
            last = self._last(node, _UP + _DOWN)
            before = last.kind if last is not None else None
            if kind == Event.KIND_JOINED and before is not None:
                if before in _UP:
                    return  # an earlier leader has recorded it
                kind = Event.KIND_RETURNED
            if kind == Event.KIND_DIED and before == kind:
                return
        at_ms = round(self._runtime.wall_seconds() * 1000)
        self._queued.append(Event(kind=kind, node=node, text=text, at_ms=at_ms))

    def tick(self) -> None:
        """Detect the start and end of repair, and commit the queued events."""
        while self._redundancy.healed:
            chunk_id, names = self._redundancy.healed.popleft()
            text = f"chunk {chunk_id.hex()} is fully replicated again"
            self.record(Event.KIND_ROT_HEALED, ", ".join(sorted(names)), text)
        if self._roster.accounted:
            self._track_repair()
        if self._queued and not len(self._tasks):
            self._tasks.begin(self._commit())

    def _track_repair(self) -> None:
        deficits = self._redundancy.deficits
        if self._begun_ms is None:  # an earlier leader may have recorded the start
            last = self._last("", _REPAIR)
            is_running = last is not None and last.kind == Event.KIND_REPAIR_BEGUN
            self._begun_ms = last.at_ms if last is not None and is_running else 0
        if self._begun_ms and not deficits and self._redundancy.settled:
            seconds = self._runtime.wall_seconds() - self._begun_ms / 1000
            text = f"all chunks are fully replicated again after {max(0.0, seconds):.1f} s"
            self.record(Event.KIND_REPAIR_ENDED, "", text)
            self._begun_ms = 0
        elif not self._begun_ms and self._is_repair_due():
            chunks = plural(len(deficits), "chunk has", "chunks have")
            text = f"{chunks} too few replicas: {self.cause()}"
            self.record(Event.KIND_REPAIR_BEGUN, "", text)
            self._begun_ms = self._queued[-1].at_ms

    def _is_repair_due(self) -> bool:
        """Return whether any under-replicated chunk is due for repair. A new chunk is not due until
        its servers have had time to report it.
        """
        now = self._runtime.clock.seconds()
        examined = islice(self._redundancy.deficits.values(), MAX_EXAMINED)
        return any(now >= deficit.ready_at for deficit in examined)

    def cause(self) -> str:
        """Return the likely reasons why chunks are under-replicated."""
        away = [
            f"{server.name} is {self._roster.state(server.name).value}"
            for server in self._roster
            if self._roster.state(server.name) is not State.LIVE
        ]
        lost = [
            f"{server.name} has lost a disk"
            for server in self._roster
            if any(disk.state == "lost" for disk in server.load.disks)
        ]
        deficits = self._redundancy.deficits
        damaged = sum(chunk_id in deficits for chunk_id in self._redundancy.condemned)
        rot = [f"{damaged} of them had a corrupt replica"] if damaged else []
        return "; ".join([*away, *lost, *rot]) or "more replicas are required than have been stored"

    def _last(self, node: str, kinds: tuple[Event.Kind.ValueType, ...]) -> Event | None:
        for event in reversed([*self._in_flight, *self._queued]):
            if event.node == node and event.kind in kinds:
                return event
        return self._namespace.last_event(node, kinds)

    async def _commit(self) -> None:
        count = min(EVENTS_PER_ENTRY, len(self._queued))
        self._in_flight = [self._queued.popleft() for _ in range(count)]
        try:
            note = journal.Note(events=self._in_flight)
            await self._propose(journal.Command(note=note))
        except GridError as error:
            _log.warn("could not record events: {error}", error=error)
        finally:
            self._in_flight = []
