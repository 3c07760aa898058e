"""Small chunks out of the grid: what is wanted of one server at the same time comes together."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from functools import partial

from twisted.internet.interfaces import IReactorTime

from filegrid.client.core.batching import Asked, Batches
from filegrid.errors import GridError, IntegrityError
from filegrid.hashing import ChunkHasher
from filegrid.model import Address, Chunk
from filegrid.net.chunks.read import SILENCE_SECONDS, fetch_chunks
from filegrid.net.chunks.write_batch import count_fitting
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire.head_pb2 import Replica

FETCHES_IN_FLIGHT = 2
"""Of one server: while one is on its way, others gather for the next."""


class Fetches:
    """The small chunks that a client reads, by the server.

    :ivar received_bytes: by the address of each server.
    """

    def __init__(self, clock: IReactorTime, pool: DataPool) -> None:
        self._clock = clock
        self._pool = pool
        self.received_bytes: Counter[str] = Counter()
        self._servers: dict[str, Batches[_Wanted]] = {}
        self._tasks = Tasks("fetching small chunks")

    async def fetch(self, address: str, chunk: Chunk, ticket: bytes) -> memoryview:
        """All bytes of a small chunk from the server at `address`, unchecked.

        :raises GridError: why it cannot be had there.
        """
        server = self._servers.get(address)
        if server is None:
            server = self._servers[address] = Batches(
                self._clock,
                self._tasks,
                lambda waiting: count_fitting((one.chunk.length, 0) for one in waiting),
                partial(self._fetch, address),
                FETCHES_IN_FLIGHT,
            )
        wanted = _Wanted(chunk, ticket)
        server.add(wanted)
        return await wanted.answer

    async def _fetch(self, address: str, wanted: Sequence[_Wanted]) -> None:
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
        """What is under way fails."""
        for server in self._servers.values():
            server.close()
        await self._tasks.stop()


class SmallRead:
    """As :class:`~filegrid.client.read.replica.ReplicaRead`, of a chunk that is fetched whole.

    :param start: a multiple of 64 KiB; what is before it is left out.
    :param ticket: opens the chunk, where one is needed.
    """

    def __init__(
        self, fetches: Fetches, replica: Replica, chunk: Chunk, start: int, ticket: bytes
    ) -> None:
        self.replica = replica
        self.chunk = chunk
        self._fetches = fetches
        self._start = start
        self._ticket = ticket

    async def next(self) -> list[memoryview]:
        """Its blocks, verified; all at once.

        :raises IntegrityError: where they are not what was written.
        :raises GridError: where they cannot be had.
        """
        data = await self._fetches.fetch(self.replica.address, self.chunk, self._ticket)
        check_whole(self.chunk, data)
        return [data[self._start :]]

    @property
    def moved_bytes(self) -> int:
        """Of its server: what is asked for waits for its turn."""
        return self._fetches.received_bytes[self.replica.address]

    def drop(self) -> None:
        pass


class _Wanted(Asked[memoryview]):
    def __init__(self, chunk: Chunk, ticket: bytes) -> None:
        super().__init__()
        self.chunk = chunk
        self.ticket = ticket


def check_whole(chunk: Chunk, data: memoryview) -> None:
    """:raises IntegrityError: where these are not the chunk's bytes."""
    hasher = ChunkHasher()
    hasher.update(data)
    if hasher.length != chunk.length or hasher.digest() != chunk.digest:
        raise IntegrityError("the bytes do not match the digest", chunk.id.hex())
