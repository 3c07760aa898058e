"""Re-replication: order chunk servers to make the copies that the repair plan chooses."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import chain, takewhile

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.healing.replication_plan import PlannedCopy, RepairBudget, plan
from filegrid.head.servers.deficits import Deficit
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.head.servers.server import ServerRecord
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.model import ChunkId
from filegrid.net.tasks import FatalCheck, Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Runtime

COPIES_PER_ORDER = 256
ORDER_BYTES = 128 * 1024 * 1024
"""The total chunk size at which one copy request to a server is full. A lost response then wastes
only a few seconds of work.
"""

COPY_SECONDS = 120.0
"""The timeout of a copy request, on top of the time that the bandwidth limit requires. After it,
the copies are retried on the same or another server.
"""

BURST_SECONDS = 1.0
"""How many seconds of unused bandwidth a server may accumulate."""

_MIB = 1024 * 1024

_log = Logger()


class Repairer(Worker):
    """Plans re-replication on each tick, and sends the copy requests to the chunk servers.

    :param ends: called with the error of a failed task, to stop the head if the metadata database
        is corrupt.
    :param mib_per_second: each server's read and write limit for repair; 0 means no limit.
    :ivar running: the target server of each copy in flight, by chunk.
    :ivar work: the outstanding copies and remaining budget of each live server.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        namespace: NamespaceView,
        reach: ReachabilityMonitor,
        *,
        ends: FatalCheck,
        mib_per_second: float,
    ) -> None:
        self.running: dict[ChunkId, str] = {}
        self.work: dict[str, RepairBudget] = {}
        self._runtime = runtime
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._redundancy = fleet.redundancy
        self._repair_delay = fleet.repair_delay
        self._namespace = namespace
        self._reach = reach
        self._bytes_per_second = mib_per_second * _MIB or math.inf
        self._refilled_at = runtime.clock.seconds()
        self._orders = Tasks("re-replicating chunks", ends)

    async def stop(self) -> None:
        await self._orders.stop()

    @property
    def bytes_per_second(self) -> float:
        """The combined repair bandwidth limit of all writable servers."""
        return self._bytes_per_second * max(1, len(self._capacity.candidates()))

    @property
    def waits_for(self) -> str:
        """The reason why repair is delayed, or "" if it is not."""
        now = self._runtime.clock.seconds()
        seconds = self._repair_delay.seconds_left(now)
        if seconds:
            names = self._repair_delay.vanished
            return (
                f"{len(names)} servers vanished together ({', '.join(names[:5])}), so only "
                f"chunks on their last replica are repaired for the next {seconds:.0f} s; run "
                "'filegrid repair --now' to repair all chunks now"
            )
        if not self._roster.accounted:
            return "some chunk servers have not reported yet"
        return ""

    def tick(self) -> None:
        """Start re-replicating the chunks that are due, but only after all servers have reported
        their chunks (R18).
        """
        redundancy = self._redundancy
        deficits, moves, together = redundancy.deficits, redundancy.moves, redundancy.together
        now = self._runtime.clock.seconds()
        live = {
            server.name for server in self._roster if self._roster.state(server.name) is State.LIVE
        }
        self._refill_budgets(live, now)
        if not self._roster.accounted or not (deficits or moves or together):
            return
        needs: Iterable[Deficit] = chain.from_iterable(
            kind.by_urgency() for kind in (deficits, moves, together)
        )
        if self._repair_delay.seconds_left(now):
            needs = takewhile(lambda need: len(need.sources) <= 1, deficits.by_urgency())
        found = plan(
            needs,
            self._capacity.candidates(),
            self._roster.racks(),
            work=self.work,
            running=self.running,
            apart=self._reach.apart,
            live=live,
            suspect={name for name in live if self._roster.suspicion(name)},
            now=now,
            random=self._runtime.random,
        )
        for chunk_id in found.stuck:
            self._postpone(chunk_id, now)
        self.begin(found.copies, planned=True)

    def _refill_budgets(self, live: Iterable[str], now: float) -> None:
        """Refill each live server's bandwidth budget for the time since the last tick."""
        seconds, self._refilled_at = now - self._refilled_at, now
        gained = self._bytes_per_second * max(seconds, 1e-6)
        most = self._bytes_per_second * BURST_SECONDS
        for name in live:
            work = self._work_of(name)
            work.read_bytes = min(most, work.read_bytes + gained)
            work.write_bytes = min(most, work.write_bytes + gained)
        for name in self.work.keys() - set(live):
            if not self.work[name].copies:
                del self.work[name]

    def _work_of(self, name: str) -> RepairBudget:
        """Return a server's repair bandwidth budget, creating it for a server that has just
        joined.
        """
        return self.work.setdefault(name, RepairBudget())

    def begin(self, copies: Iterable[PlannedCopy], *, planned: bool = False) -> None:
        """Ask the target servers to make these chunk copies.

        :param planned: whether the plan has already charged them to the servers' budgets.
        """
        by_target: defaultdict[str, list[PlannedCopy]] = defaultdict(list)
        for copy in copies:
            self.running[copy.deficit.record.chunk.id] = copy.target
            by_target[copy.target].append(copy)
            if not planned:
                self._work_of(copy.sources[0]).read(copy.deficit)
                self._work_of(copy.target).write(copy.deficit)
        for target, theirs in by_target.items():
            for batch in _batches(theirs):
                self._orders.begin(self._order(self._roster[target], batch))

    async def _order(self, server: ServerRecord, copies: list[PlannedCopy]) -> None:
        failed = {copy.deficit.record.chunk.id for copy in copies}
        try:
            if server.link is None:
                return
            request = wire.CopyChunks(
                order=self._roster.order(server), copies=[self._to_wire(copy) for copy in copies]
            )
            # Earlier orders run first, and all are throttled by the server.
            queued_seconds = self.work[server.name].outstanding_bytes / self._bytes_per_second
            answer = await server.link.call(
                request, wire.Copied, timeout_seconds=COPY_SECONDS + queued_seconds
            )
            failed.difference_update(ChunkId(chunk_id) for chunk_id in answer.copied)
            for source in answer.source_failures:
                who, what = source.server, source.fault.what
                self._reach.heard(who, server.name, what, via=server.name)
            for failure in answer.failures:
                _log.warn(
                    "{server} could not copy chunk {chunk}: {reason}",
                    server=server.name,
                    chunk=failure.chunk_id.hex(),
                    reason=failure.fault.what,
                )
        except GridError as error:
            _log.warn("a copy order to {server} failed: {error}", server=server.name, error=error)
        finally:
            # A new replica counts once its server reports it. A failed copy is retried after a
            # delay, possibly on another server.
            self._ended(server.name, copies, failed)

    def _ended(self, target: str, copies: list[PlannedCopy], failed: set[ChunkId]) -> None:
        work = self.work[target]
        for copy in copies:
            chunk_id = copy.deficit.record.chunk.id
            work.written(copy.deficit)
            self.running.pop(chunk_id, None)
            # Postpone successful copies too, since they may not have been reported yet.
            self._postpone(chunk_id, self._runtime.clock.seconds())
        self._redundancy.touch(copy.deficit.record.chunk.id for copy in copies)

    def _postpone(self, chunk_id: ChunkId, now: float) -> None:
        self._redundancy.deficits.postpone(chunk_id, now)
        self._redundancy.moves.postpone(chunk_id, now)
        self._redundancy.together.postpone(chunk_id, now)

    def _to_wire(self, copy: PlannedCopy) -> wire.ChunkCopy:
        record = copy.deficit.record
        sources = [self._roster[name] for name in copy.sources]
        return wire.ChunkCopy(
            chunk=record.chunk.to_wire(),
            origin=self._namespace.origin(record),
            sources=[wire.Hop(server=one.name, address=one.address) for one in sources],
            critical=copy.deficit.critical,
        )


def _batches(copies: list[PlannedCopy]) -> Iterator[list[PlannedCopy]]:
    """Split chunk copies into batches, each limited in number of copies and in bytes."""
    batch: list[PlannedCopy] = []
    size = 0
    for copy in copies:
        batch.append(copy)
        size += copy.deficit.record.chunk.length
        if len(batch) >= COPIES_PER_ORDER or size >= ORDER_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch
