"""Batch concurrent reads of small ranges of one chunk, as columnar file formats make them."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from twisted.internet.interfaces import IReactorTime

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.hashing import BlockVerifier
from filegrid.model import BLOCK_BYTES, Address, Chunk, ChunkId
from filegrid.net.chunks.read import SILENCE_SECONDS, fetch_ranges
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire.head_pb2 import Replica

MAX_BYTES = 256 * 1024
"""The size limit of a batch, which is the most that a chunk server sends in one piece."""

READS_IN_FLIGHT = 2
"""The number of batches in flight for each replica. Further reads wait for the next batch."""


class RangeBatcher:
    """The batch queues for one client's range reads, one for each replica."""

    def __init__(self, clock: IReactorTime, pool: DataPool) -> None:
        self._clock = clock
        self._pool = pool
        self._chunks: dict[tuple[str, ChunkId], Batcher[_RangeRequest]] = {}
        self._tasks = Tasks("reading ranges of chunks")

    async def fetch(
        self, address: str, chunk_id: ChunkId, ticket: bytes, start: int, length: int
    ) -> memoryview:
        """Fetch a range of a chunk from the server at `address`, without verifying it.

        :raises GridError: if the server cannot deliver it.
        """
        key = (address, chunk_id)
        batches = self._chunks.get(key)
        if batches is None:
            self._chunks = {key: its for key, its in self._chunks.items() if not its.idle}
            batches = self._chunks[key] = Batcher(
                self._clock,
                self._tasks,
                _count,
                partial(_fetch, self._pool, Address.parse(address), chunk_id),
                READS_IN_FLIGHT,
                eager=True,
            )
        wanted = _RangeRequest(start, length, ticket)
        batches.add(wanted)
        return await wanted.answer

    async def close(self) -> None:
        """Fail the pending reads."""
        for batches in self._chunks.values():
            batches.close()
        await self._tasks.stop()


class RangeRead:
    """A batched read of a few blocks whose digests are already known.

    It has the same interface as :class:`~filegrid.client.read.replica.ReplicaRead`.
    """

    def __init__(
        self,
        ranges: RangeBatcher,
        replica: Replica,
        chunk: Chunk,
        start: int,
        end: int,
        ticket: bytes,
        verifier: BlockVerifier,
    ) -> None:
        self._ranges = ranges
        self._replica = replica
        self._chunk = chunk
        self._start = start
        self._end = end
        self._ticket = ticket
        self._verifier = verifier

    async def next(self) -> list[memoryview]:
        """Return the whole range, verified.

        :raises IntegrityError: if the data does not match its digests.
        :raises GridError: if the server cannot deliver it.
        """
        data = await self._ranges.fetch(
            self._replica.address,
            self._chunk.id,
            self._ticket,
            self._start,
            self._end - self._start,
        )
        self._verifier.check(self._start // BLOCK_BYTES, data)
        return [data]

    def drop(self) -> None:
        pass


class _RangeRequest(PendingRequest[memoryview]):
    def __init__(self, start: int, length: int, ticket: bytes) -> None:
        super().__init__()
        self.start = start
        self.length = length
        self.ticket = ticket


def _count(waiting: Sequence[_RangeRequest]) -> int:
    """Return how many reads from the front of the queue form the next batch. They must fit its size
    limit and carry the same authorization ticket.
    """
    size = 0
    for count, one in enumerate(waiting):
        size += one.length
        if count and (size > MAX_BYTES or one.ticket != waiting[0].ticket):
            return count
    return len(waiting)


async def _fetch(
    pool: DataPool, address: Address, chunk_id: ChunkId, wanted: Sequence[_RangeRequest]
) -> None:
    ranges = [(one.start, one.length) for one in wanted]
    ticket = wanted[0].ticket
    found = await fetch_ranges(
        pool, address, chunk_id, ranges, ticket, timeout_seconds=SILENCE_SECONDS
    )
    for one, data in zip(wanted, found, strict=True):
        one.done(data)
