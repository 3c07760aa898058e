"""Short ranges of a chunk that is read again and again: those that are wanted at the same time come
together, as where columns of a table are read."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from twisted.internet.interfaces import IReactorTime

from filegrid.client.core.batching import Asked, Batches
from filegrid.hashing import BlockVerifier
from filegrid.model import BLOCK_BYTES, Address, Chunk, ChunkId
from filegrid.net.chunks.read import SILENCE_SECONDS, fetch_ranges
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire.head_pb2 import Replica

MAX_BYTES = 256 * 1024
"""Of what comes together: a chunk server sends so much in one piece."""

READS_IN_FLIGHT = 2
"""Of one chunk at one server: while one is on its way, others gather for the next."""


class Ranges:
    """Of one client."""

    def __init__(self, clock: IReactorTime, pool: DataPool) -> None:
        self._clock = clock
        self._pool = pool
        self._chunks: dict[tuple[str, ChunkId], Batches[_Wanted]] = {}
        self._tasks = Tasks("reading ranges of chunks")

    async def fetch(
        self, address: str, chunk_id: ChunkId, ticket: bytes, start: int, length: int
    ) -> memoryview:
        """Bytes of a chunk from the server at `address`, unchecked.

        :raises GridError: why they cannot be had there.
        """
        key = (address, chunk_id)
        batches = self._chunks.get(key)
        if batches is None:
            self._chunks = {key: its for key, its in self._chunks.items() if not its.idle}
            batches = self._chunks[key] = Batches(
                self._clock,
                self._tasks,
                _count,
                partial(_fetch, self._pool, Address.parse(address), chunk_id),
                READS_IN_FLIGHT,
                eager=True,
            )
        wanted = _Wanted(start, length, ticket)
        batches.add(wanted)
        return await wanted.answer

    async def close(self) -> None:
        """What is under way fails."""
        for batches in self._chunks.values():
            batches.close()
        await self._tasks.stop()


class RangeRead:
    """As :class:`~filegrid.client.read.replica.ReplicaRead`, of a few blocks whose digests are
    known.
    """

    def __init__(
        self,
        ranges: Ranges,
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
        """All of them, verified.

        :raises IntegrityError: where they are not what was written.
        :raises GridError: where they cannot be had.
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


class _Wanted(Asked[memoryview]):
    def __init__(self, start: int, length: int, ticket: bytes) -> None:
        super().__init__()
        self.start = start
        self.length = length
        self.ticket = ticket


def _count(waiting: Sequence[_Wanted]) -> int:
    """How many go together, from the first on; all with the same ticket."""
    size = 0
    for count, one in enumerate(waiting):
        size += one.length
        if count and (size > MAX_BYTES or one.ticket != waiting[0].ticket):
            return count
    return len(waiting)


async def _fetch(
    pool: DataPool, address: Address, chunk_id: ChunkId, wanted: Sequence[_Wanted]
) -> None:
    ranges = [(one.start, one.length) for one in wanted]
    ticket = wanted[0].ticket
    found = await fetch_ranges(
        pool, address, chunk_id, ranges, ticket, timeout_seconds=SILENCE_SECONDS
    )
    for one, data in zip(wanted, found, strict=True):
        one.done(data)
