"""Write small chunks in batches.

The cost of a small chunk is in round trips and calls, not bytes. It is therefore sent to all of its
servers at once instead of through a pipeline, in a batch with the other small chunks that are
ready, from any upload. Batches rotate through prefetched placements.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TypeAlias

from twisted.internet.defer import Deferred

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.client.core.lock import IterativeLock
from filegrid.client.rpc.session import Session
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.write.allocation import Allocator, Placement, PlacementRule
from filegrid.client.write.attempt import Attempt
from filegrid.client.write.batch_delivery import BatchDelivery
from filegrid.errors import (
    GridError,
    NotPermitted,
    TicketRefused,
    Unavailable,
)
from filegrid.hashing import ChunkHasher
from filegrid.model import Address, Chunk, ChunkId, Digest
from filegrid.net.chunks.write_batch import count_fitting, store_batch
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import head_pb2
from filegrid.runtime import Bytes

BATCHES_IN_FLIGHT = 4
"""The number of concurrent batches. While one is synced the others fill; more would each be
smaller. Values from one to six performed equally.
"""

PLACEMENTS_AHEAD = 4
PLACEMENT_SECONDS = 1.0
"""The lifetime of prefetched placements and folder policies. After that, the free space and state
of the servers are stale.
"""

MAX_FOLDERS = 1000
"""The most folders whose policies are cached. The cache is cleared when it is full."""

SILENCE_SECONDS = 8.0
"""A server that does not reply within this time has failed."""


_ReportFailure: TypeAlias = Callable[[str, GridError], None]


class WriteBatcher:
    """The batch queues for one client's writes of small chunks."""

    def __init__(self, placement: Placement, pool: DataPool, report: _ReportFailure) -> None:
        self._placement = placement
        self._pool = pool
        self._report = report
        self._folders: dict[tuple[int, int, str], _Folder] = {}
        self._lanes: dict[tuple[int, PlacementRule], _Lane] = {}
        self._tasks = Tasks("storing small chunks")
        self._closed = False

    async def sender(
        self, session: OpenedSession, replication: int, origin: wire.ChunkOrigin, data: Bytes
    ) -> Callable[[], Awaitable[Attempt]]:
        """Return a function that queues this small chunk for the next batched write and returns the
        result. Each call is one attempt.

        :param replication: 0 to follow the policy of the chunk's folder.
        :raises NoSpace: if no server has space for the chunk.
        """
        if self._closed:
            raise Unavailable("the client is closed", advice="connect again")
        rule = await self._rule(session, replication, origin.path, len(data))
        hasher = ChunkHasher()
        hasher.update(data)
        return partial(self._send, session, rule, origin, data, hasher.digest())

    def _send(
        self,
        session: OpenedSession,
        rule: PlacementRule,
        origin: wire.ChunkOrigin,
        data: Bytes,
        digest: Digest,
    ) -> Deferred[Attempt]:
        small = _PendingChunk(origin, data, digest)
        self._lane(session, rule).write_batcher.add(small)
        return small.answer

    async def _rule(
        self, session: OpenedSession, replication: int, path: str, length: int
    ) -> PlacementRule:
        """Return the replication and failure-domain rule of a file's folder, asking the leader if
        it is not cached.

        The leader's reply also names chunk servers to write to, which are kept for the next batches
        under that rule.
        """
        key = (session.id, replication, path.rpartition("/")[0])
        folder = self._folders.get(key)
        if folder is None:
            if len(self._folders) >= MAX_FOLDERS:
                self._folders.clear()
            folder = self._folders[key] = _Folder()
        clock = self._placement.session.runtime.clock
        if (rule := folder.rule(clock.seconds())) is not None:
            return rule
        async with folder.asking:
            if (rule := folder.rule(clock.seconds())) is not None:
                return rule
            allocator = Allocator(self._placement, session, replication, path)
            placements, rule = await allocator.find(PLACEMENTS_AHEAD, length)
            folder.answered(rule, clock.seconds())
            self._lane(session, rule).place(placements)
            return rule

    def _lane(self, session: OpenedSession, rule: PlacementRule) -> _Lane:
        lane = self._lanes.get((session.id, rule))
        if lane is None:
            for idle in [key for key, lane in self._lanes.items() if lane.write_batcher.idle]:
                del self._lanes[idle]  # usually the lanes of expired sessions
            allocator = Allocator(self._placement, session, rule.replication, "", rule.spread)
            lane = _Lane(self._placement.session, self._pool, self._report, allocator, self._tasks)
            self._lanes[session.id, rule] = lane
            if self._closed:
                lane.write_batcher.close()
        return lane

    async def close(self) -> None:
        """Stop batching, and fail the small-chunk writes that are still pending."""
        self._closed = True
        for lane in self._lanes.values():
            lane.write_batcher.close()
        await self._tasks.stop()


class _Folder:
    """The cached placement rule of a folder."""

    def __init__(self) -> None:
        self.asking = IterativeLock()
        self._rule: PlacementRule | None = None
        self._answered_at = 0.0

    def rule(self, now: float) -> PlacementRule | None:
        return self._rule if now - self._answered_at <= PLACEMENT_SECONDS else None

    def answered(self, rule: PlacementRule, now: float) -> None:
        self._rule, self._answered_at = rule, now


class _PendingChunk(PendingRequest[Attempt]):
    """A small chunk that is queued to be written to the chunk servers in a batch."""

    def __init__(self, origin: wire.ChunkOrigin, data: Bytes, digest: Digest) -> None:
        super().__init__()
        self.origin = origin
        self.data = data
        self.digest = digest


def _count(waiting: Sequence[_PendingChunk]) -> int:
    return count_fitting((len(one.data), one.origin.ByteSize()) for one in waiting)


class _Lane:
    """A queue of small chunks that can be written in the same batch, because they have the same
    client session, replication and failure-domain rule.
    """

    def __init__(
        self,
        session: Session,
        pool: DataPool,
        report: _ReportFailure,
        allocator: Allocator,
        tasks: Tasks,
    ) -> None:
        self._clock = session.runtime.clock
        self._pool = pool
        self._report = report
        self._silence_seconds = min(SILENCE_SECONDS, session.timeout_seconds)
        self._allocator = allocator
        self._tasks = tasks
        self._placements: deque[Sequence[head_pb2.Target]] = deque()
        self._placed_at = 0.0
        self.write_batcher: Batcher[_PendingChunk] = Batcher(
            self._clock, tasks, _count, self._try, BATCHES_IN_FLIGHT
        )

    def place(self, placements: Sequence[Sequence[head_pb2.Target]]) -> None:
        """Replace the lists of chunk servers, fetched in advance from the leader, that the next
        batches are written to.
        """
        self._placements, self._placed_at = deque(placements), self._clock.seconds()

    async def _try(self, small_batch: Sequence[_PendingChunk]) -> None:
        """Make one attempt to write a batch of small chunks to its chunk servers. Each attempt uses
        new chunk ids, because an id is never reused (R15).
        """
        try:
            targets = await self._targets(small_batch)
        except NotPermitted as error:  # the refusal applies only to the first chunk's folder
            small_batch[0].fail(error)
            for small in small_batch[1:]:
                self.write_batcher.add(small)
            return
        session = self._allocator.session
        chunks = [
            Chunk(id=ChunkId(session.unique_id()), length=len(small.data), digest=small.digest)
            for small in small_batch
        ]
        request = wire.StoreChunks(
            chunks=[
                wire.SmallChunk(chunk=chunk.to_wire(), origin=small.origin)
                for chunk, small in zip(chunks, small_batch, strict=True)
            ],
            ticket=session.ticket,
        )
        body = memoryview(b"".join(small.data for small in small_batch))
        sent = {
            target.server: Deferred.fromCoroutine(self._send(target, request, body))
            for target in targets
        }
        delivery = BatchDelivery(self._clock, sent, self._allocator.required_replicas)
        await delivery.over
        for server, answer in delivery.left.items():
            self._tasks.begin(self._wait_for(server, answer))
        stored = dict.fromkeys([chunk.id for chunk in chunks], 0)
        failures: dict[str, GridError] = {}
        for server, outcome in delivery.outcomes.items():
            if isinstance(outcome, GridError):
                failures[server] = outcome
                continue
            for chunk_id in stored:
                if chunk_id not in outcome:
                    stored[chunk_id] += 1
                else:
                    failures[server] = outcome[chunk_id]
        for server, failure in failures.items():
            if server not in delivery.left:
                self._report(server, failure)
        refused = {
            server: error for server, error in failures.items() if isinstance(error, TicketRefused)
        }
        if failures:
            self._allocator.avoid([server for server in failures if server not in refused])
            self._placements.clear()
        refusal = next(iter(refused.values()), None)
        wait_seconds = max((one.retry_after_seconds for one in failures.values()), default=0.0)
        required = self._allocator.required_replicas
        for chunk, small in zip(chunks, small_batch, strict=True):
            replicas = stored[chunk.id]
            small.done(Attempt(chunk, replicas, required, failures, refusal, (), wait_seconds))

    async def _send(
        self, target: head_pb2.Target, request: wire.StoreChunks, body: memoryview
    ) -> Mapping[ChunkId, GridError]:
        """Store the batch on one server, and return the errors of the chunks that failed."""
        address = Address.parse(target.address)
        return await store_batch(self._pool, address, request, body, self._silence_seconds)

    async def _wait_for(self, server: str, answer: Deferred[Mapping[ChunkId, GridError]]) -> None:
        """Wait in the background for a slow chunk server's reply to a batched write, and report the
        server to the leader if the write fails.
        """
        try:
            await answer
        except GridError as error:
            self._report(server, error)

    async def _targets(self, small_batch: Sequence[_PendingChunk]) -> Sequence[head_pb2.Target]:
        now = self._clock.seconds()
        if not self._placements or now - self._placed_at > PLACEMENT_SECONDS:
            length = sum(len(small.data) for small in small_batch)
            path = small_batch[0].origin.path
            placements, _ = await self._allocator.find(PLACEMENTS_AHEAD, length, path)
            self.place(placements)
        self._placements.rotate(-1)
        return self._placements[0]
