"""Several small chunks to one chunk server, with one question."""

from __future__ import annotations

from collections.abc import Iterable

from filegrid.errors import GridError, from_fault
from filegrid.model import Address, ChunkId
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.exchange import expect
from filegrid.protocol.wire import chunk_pb2 as wire

MAX_CHUNKS = 128
"""What a server says of those that it did not store fits in a frame's header."""

MAX_BYTES = 1024 * 1024
"""Of chunks that travel together: nobody waits long for the others."""

MAX_SAID_BYTES = 32 * 1024
"""Of what they say of themselves: it fits in a frame's header."""


def fitting(sizes: Iterable[tuple[int, int]]) -> int:
    """How many fit in one parcel, from the first on; one at least, where there is any.

    :param sizes: the length of each, and of what it says of itself.
    """
    count = size = said = 0
    for count, (length, words) in enumerate(sizes):
        size, said = size + length, said + words
        if count == MAX_CHUNKS or (count and (size > MAX_BYTES or said > MAX_SAID_BYTES)):
            return count
    return count + bool(size)


async def store_together(
    pool: DataPool,
    address: Address,
    request: wire.StoreChunks,
    body: memoryview,
    timeout_seconds: float,
) -> dict[ChunkId, GridError]:
    """Return once all are durable there but those that are named, with the reason.

    :param body: the bytes of all, one behind the other.
    :raises GridError: where none could be stored, or nobody knows.
    """
    link = await pool.acquire(address)
    try:
        exchange = link.open(request, timeout_seconds=timeout_seconds)
        exchange.write(body, last=True)
        stored = expect(wire.Stored, await exchange.answer, link.peer)
    except Exception:
        pool.drop(link)
        raise
    pool.release(address, link)
    return {ChunkId(one.chunk_id): from_fault(one.fault) for one in stored.failures}
