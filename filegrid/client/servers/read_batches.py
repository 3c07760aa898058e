"""Batch concurrent reads of small chunks from the same server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial

from twisted.internet.interfaces import IReactorTime

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.errors import GridError, IntegrityError
from filegrid.hashing import ChunkHasher
from filegrid.model import Address, Chunk
from filegrid.net.chunks.read import SILENCE_SECONDS, fetch_chunks
from filegrid.net.chunks.write_batch import count_fitting
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire.head_pb2 import Replica

FETCHES_IN_FLIGHT = 2
"""The number of batches in flight for each server. Further reads wait for the next batch."""


class ReadBatcher:
    """The batch queues for one client's reads of small chunks, one for each server.

    :ivar received_bytes: the number of bytes received from each server address.
    """

    def __init__(self, clock: IReactorTime, pool: DataPool) -> None:
        self._clock = clock
        self._pool = pool
        self.received_bytes: Counter[str] = Counter()
        self._servers: dict[str, Batcher[_ChunkRequest]] = {}
        self._tasks = Tasks("fetching small chunks")

    async def fetch(self, address: str, chunk: Chunk, ticket: bytes) -> memoryview:
        """Fetch a whole small chunk from the server at `address`, without verifying it.

        :raises GridError: if the server cannot deliver it.
        """
        server = self._servers.get(address)
        if server is None:
            server = self._servers[address] = Batcher(
                self._clock,
                self._tasks,
                lambda waiting: count_fitting((one.chunk.length, 0) for one in waiting),
                partial(self._fetch, address),
                FETCHES_IN_FLIGHT,
            )
        wanted = _ChunkRequest(chunk, ticket)
        server.add(wanted)
        return await wanted.answer

    async def _fetch(self, address: str, wanted: Sequence[_ChunkRequest]) -> None:
        def came(size: int) -> None:
            self.received_bytes[address] += size

        found = await fetch_chunks(
            self._pool,
            Address.parse(address),
            [one.chunk for one in wanted],
            tickets=[one.ticket for one in wanted],
            timeout_seconds=SILENCE_SECONDS,
            came=came,
        )
        for one, data in zip(wanted, found, strict=True):
            if isinstance(data, GridError):
                one.fail(data)
            else:
                one.done(data)

    async def close(self) -> None:
        """Fail the pending reads."""
        for server in self._servers.values():
            server.close()
        await self._tasks.stop()


class SmallRead:
    """A batched read of a small chunk, which is fetched whole.

    It has the same interface as :class:`~filegrid.client.read.replica.ReplicaRead`.

    :param start: the offset of the first byte to return, a multiple of 64 KiB.
    :param ticket: authorizes the read, if the grid requires tickets.
    """

    def __init__(
        self, fetches: ReadBatcher, replica: Replica, chunk: Chunk, start: int, ticket: bytes
    ) -> None:
        self.replica = replica
        self.chunk = chunk
        self._fetches = fetches
        self._start = start
        self._ticket = ticket

    async def next(self) -> list[memoryview]:
        """Return all requested blocks at once, verified.

        :raises IntegrityError: if the data does not match its digest.
        :raises GridError: if the server cannot deliver it.
        """
        data = await self._fetches.fetch(self.replica.address, self.chunk, self._ticket)
        check_whole(self.chunk, data)
        return [data[self._start :]]

    @property
    def moved_bytes(self) -> int:
        """The bytes that this client has received from the server for all batched reads. It shows
        progress even while this read is still queued.
        """
        return self._fetches.received_bytes[self.replica.address]

    def drop(self) -> None:
        pass


class _ChunkRequest(PendingRequest[memoryview]):
    def __init__(self, chunk: Chunk, ticket: bytes) -> None:
        super().__init__()
        self.chunk = chunk
        self.ticket = ticket


def check_whole(chunk: Chunk, data: memoryview) -> None:
    """Raise IntegrityError if `data` does not match the chunk's length and digest."""
    hasher = ChunkHasher()
    hasher.update(data)
    if hasher.length != chunk.length or hasher.digest() != chunk.digest:
        raise IntegrityError("the chunk's data does not match its digest", chunk.id.hex())
