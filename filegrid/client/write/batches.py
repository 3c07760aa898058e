"""Small chunks into the grid: what is ready at the same time travels together.

What a small chunk costs is round trips and calls, not bytes. So it goes to all its servers at once
instead of down a pipeline, in a parcel with the other small chunks that are ready, whosever they
are; and the placements that parcels take in turn are asked for ahead.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TypeAlias

from twisted.internet.defer import Deferred

from filegrid.client.core.batching import Asked, Batches
from filegrid.client.core.lock import Turns
from filegrid.client.rpc.session import Session
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.write.allocation import Allocator, Placement, Rule
from filegrid.client.write.attempt import Attempt
from filegrid.client.write.batch_delivery import Delivery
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

PARCELS_IN_FLIGHT = 4
"""While one is synced, others are packed; with more each would hold less. One to six were alike."""

PLACEMENTS_AHEAD = 4
PLACEMENT_SECONDS = 1.0
"""Placements serve for so long, in turn: later, the servers' free space and state are old news.
So are the policies of folders."""

MAX_FOLDERS = 1000
"""Of which policies are known; then all are asked for anew."""

SILENCE_SECONDS = 8.0
"""A server that does not answer for so long has failed."""


_ReportFailure: TypeAlias = Callable[[str, GridError], None]


class SmallWrites:
    """The small chunks of one client."""

    def __init__(self, placement: Placement, pool: DataPool, report: _ReportFailure) -> None:
        self._placement = placement
        self._pool = pool
        self._report = report
        self._folders: dict[tuple[int, int, str], _Folder] = {}
        self._lanes: dict[tuple[int, Rule], _Lane] = {}
        self._tasks = Tasks("storing small chunks")
        self._closed = False

    async def sender(
        self, session: OpenedSession, replication: int, origin: wire.ChunkOrigin, data: Bytes
    ) -> Callable[[], Awaitable[Attempt]]:
        """Return a function that makes one attempt to store the chunk, in the next batch.

        :param replication: 0 to follow the policy of the chunk's folder.
        :raises NoSpace: if no server has space for the chunk.
        """
        if self._closed:
            raise Unavailable("this client is closed", advice="connect again")
        rule = await self._rule(session, replication, origin.path, len(data))
        hasher = ChunkHasher()
        hasher.update(data)
        return partial(self._send, session, rule, origin, data, hasher.digest())

    def _send(
        self,
        session: OpenedSession,
        rule: Rule,
        origin: wire.ChunkOrigin,
        data: Bytes,
        digest: Digest,
    ) -> Deferred[Attempt]:
        small = _Small(origin, data, digest)
        self._lane(session, rule).small_writes.add(small)
        return small.answer

    async def _rule(self, session: OpenedSession, replication: int, path: str, length: int) -> Rule:
        """What placements for the folder of this file follow: policies may be changed.

        What the head answers names placements as well, which the lane takes.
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

    def _lane(self, session: OpenedSession, rule: Rule) -> _Lane:
        lane = self._lanes.get((session.id, rule))
        if lane is None:
            for idle in [key for key, lane in self._lanes.items() if lane.small_writes.idle]:
                del self._lanes[idle]  # of sessions that ended, as a rule
            allocator = Allocator(self._placement, session, rule.replication, "", rule.spread)
            lane = _Lane(self._placement.session, self._pool, self._report, allocator, self._tasks)
            self._lanes[session.id, rule] = lane
            if self._closed:
                lane.small_writes.close()
        return lane

    async def close(self) -> None:
        """What is under way fails."""
        self._closed = True
        for lane in self._lanes.values():
            lane.small_writes.close()
        await self._tasks.stop()


class _Folder:
    """What is known of the policy of a folder."""

    def __init__(self) -> None:
        self.asking = Turns()
        self._rule: Rule | None = None
        self._answered_at = 0.0

    def rule(self, now: float) -> Rule | None:
        return self._rule if now - self._answered_at <= PLACEMENT_SECONDS else None

    def answered(self, rule: Rule, now: float) -> None:
        self._rule, self._answered_at = rule, now


class _Small(Asked[Attempt]):
    """A chunk that waits for its batch."""

    def __init__(self, origin: wire.ChunkOrigin, data: Bytes, digest: Digest) -> None:
        super().__init__()
        self.origin = origin
        self.data = data
        self.digest = digest


def _count(waiting: Sequence[_Small]) -> int:
    return count_fitting((len(one.data), one.origin.ByteSize()) for one in waiting)


class _Lane:
    """The small chunks of one session whose placements follow the same rule."""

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
        self.small_writes: Batches[_Small] = Batches(
            self._clock, tasks, _count, self._try, PARCELS_IN_FLIGHT
        )

    def place(self, placements: Sequence[Sequence[head_pb2.Target]]) -> None:
        """These may be used from now on."""
        self._placements, self._placed_at = deque(placements), self._clock.seconds()

    async def _try(self, small_batch: Sequence[_Small]) -> None:
        """One try, each chunk under a new id (R15)."""
        try:
            targets = await self._targets(small_batch)
        except NotPermitted as error:  # which the head said of the first one's folder alone
            small_batch[0].fail(error)
            for small in small_batch[1:]:
                self.small_writes.add(small)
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
        delivery = Delivery(self._clock, sent, self._allocator.least_replicas)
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
        required = self._allocator.least_replicas
        for chunk, small in zip(chunks, small_batch, strict=True):
            replicas = stored[chunk.id]
            small.done(Attempt(chunk, replicas, required, failures, refusal, (), wait_seconds))

    async def _send(
        self, target: head_pb2.Target, request: wire.StoreChunks, body: memoryview
    ) -> Mapping[ChunkId, GridError]:
        """Store all at one server; which could not be, and why."""
        address = Address.parse(target.address)
        return await store_batch(self._pool, address, request, body, self._silence_seconds)

    async def _wait_for(self, server: str, answer: Deferred[Mapping[ChunkId, GridError]]) -> None:
        """Nobody waits for a server that is late, but the head hears of it where it fails."""
        try:
            await answer
        except GridError as error:
            self._report(server, error)

    async def _targets(self, small_batch: Sequence[_Small]) -> Sequence[head_pb2.Target]:
        now = self._clock.seconds()
        if not self._placements or now - self._placed_at > PLACEMENT_SECONDS:
            length = sum(len(small.data) for small in small_batch)
            path = small_batch[0].origin.path
            placements, _ = await self._allocator.find(PLACEMENTS_AHEAD, length, path)
            self.place(placements)
        self._placements.rotate(-1)
        return self._placements[0]
