"""Remove surplus replicas, but only when that is safe (R17).

A surplus arises when a server returns after its chunks were re-replicated, when a chunk is moved to
an emptier server, or when a file's replication factor is lowered. A replica is removed only after
every server has reported in this leader's epoch, so that no earlier leader's removal is still in
flight, and after the remaining replicas have just been verified on disk.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.healing.replication_plan import RepairBudget
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.redundancy import Surplus
from filegrid.head.worker import Worker
from filegrid.model import Chunk, ChunkId
from filegrid.net.tasks import Tasks, gather
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2, head_pb2
from filegrid.runtime import Runtime

MAX_CONCURRENT = 16
"""The maximum number of chunks being verified at once. Each is read by several servers."""

MAX_EXAMINED = 400
"""The maximum number of chunks examined per tick. A returning server can cause a million, and the
lease must be renewed meanwhile (R5).
"""

VERIFY_SECONDS = 60.0
DISCARD_SECONDS = 30.0

RETRY_SECONDS = 30.0
"""The retry delay after a verification fails because a server is silent or a replica is corrupt."""

_log = Logger()


def replica_to_remove(
    holders: Sequence[str], racks: Mapping[str, str], use: Mapping[str, float]
) -> str:
    """Choose the replica to remove: keep as many racks as possible, then prefer the fullest server.

    :param use: the used fraction of each server.
    """

    def merit(name: str) -> tuple[int, float, str]:
        left = {racks.get(other, "") for other in holders if other != name}
        return len(left), use.get(name, 0.0), name

    return max(holders, key=merit)


class Pruner(Worker):
    """Removes surplus replicas during one term.

    :param work: the read budget of each server, shared with re-replication.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        work: Mapping[str, RepairBudget],
    ) -> None:
        self._runtime = runtime
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._redundancy = fleet.redundancy
        self._work = work
        self._left: deque[ChunkId] = deque()  # not yet examined in this pass
        self._busy: set[ChunkId] = set()
        self._not_before: dict[ChunkId, float] = {}
        self._tasks = Tasks("removing surplus replicas")

    async def stop(self) -> None:
        await self._tasks.stop()

    def tick(self) -> None:
        """Start removing the next few surplus replicas."""
        surplus = self._redundancy.surplus
        now = self._runtime.clock.seconds()
        self._not_before = {one: at for one, at in self._not_before.items() if at > now}
        if not surplus or not self._redundancy.settled or not self._roster.complete:
            return
        if not self._left:
            self._left.extend(surplus)
        racks, use = self._roster.racks(), self._capacity.use()
        for _ in range(min(len(self._left), MAX_EXAMINED)):
            if len(self._busy) >= MAX_CONCURRENT:
                break
            chunk_id = self._left.popleft()
            one = surplus.get(chunk_id)
            if one is None or chunk_id in self._busy or chunk_id in self._not_before:
                continue
            if not self._is_safe_to_prune(one):
                continue
            victim = replica_to_remove(one.holders, racks, use)
            staying = [name for name in one.holders if name != victim]
            if all(self._work[name].read_bytes > 0 for name in staying):
                for name in staying:
                    self._work[name].read_bytes -= one.record.chunk.length
                self._busy.add(chunk_id)
                self._tasks.begin(self._remove(one, victim, staying))

    def _is_safe_to_prune(self, one: Surplus) -> bool:
        """Return whether a chunk's surplus replica may be removed: all servers have reported their
        chunks, and its holders are live and reject deletions by earlier leaders (R17).
        """
        return self._roster.complete and all(
            self._roster.state(name) is State.LIVE
            and self._roster[name].reported
            and self._roster[name].fenced
            and name in self._work
            for name in one.holders
        )

    async def _remove(self, one: Surplus, victim: str, staying: Sequence[str]) -> None:
        chunk = one.record.chunk
        try:
            good = await gather(self._verify(name, chunk) for name in staying)
            # Anything may have changed during the reads. Recheck, and send the order without
            # yielding.
            now = self._redundancy.surplus.get(chunk.id)
            if not all(good) or now != one or not self._is_safe_to_prune(one):
                self._not_before[chunk.id] = self._runtime.clock.seconds() + RETRY_SECONDS
                return
            server = self._roster[victim]
            if server.link is None:
                return
            request = wire.DiscardChunks(order=self._roster.order(server), chunk_ids=[chunk.id])
            await server.link.call(request, frame_pb2.Done, timeout_seconds=DISCARD_SECONDS)
        except GridError as error:
            self._not_before[chunk.id] = self._runtime.clock.seconds() + RETRY_SECONDS
            _log.info(
                "could not remove a surplus replica from {server}: {error}",
                server=victim,
                error=error,
            )
        finally:
            self._busy.discard(chunk.id)
            self._redundancy.touch([chunk.id])

    async def _verify(self, name: str, chunk: Chunk) -> bool:
        link = self._roster[name].link
        if link is None:
            return False
        answer = await link.call(
            wire.InspectChunks(chunk_ids=[chunk.id], verify=True),
            wire.Inspection,
            timeout_seconds=VERIFY_SECONDS,
        )
        (found,) = answer.replicas
        return found.state == head_pb2.REPLICA_STATE_GOOD and found.chunk == chunk.to_wire()
