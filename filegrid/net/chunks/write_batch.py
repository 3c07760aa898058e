"""Write a batch of small chunks to one chunk server in one request."""

from __future__ import annotations

from collections.abc import Iterable

from filegrid.errors import GridError, from_fault
from filegrid.model import Address, ChunkId
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.exchange import expect
from filegrid.protocol.wire import chunk_pb2 as wire

MAX_CHUNKS = 128
"""The most chunks per batch, so that the list of failures fits in a frame header."""

MAX_BYTES = 1024 * 1024
"""The most data per batch, so that no chunk waits long for the others."""

MAX_METADATA_BYTES = 32 * 1024
"""The most chunk metadata per batch, so that it fits in a frame header."""


def count_fitting(sizes: Iterable[tuple[int, int]]) -> int:
    """Return how many leading chunks fit in one batch: at least one, unless there are none.

    :param sizes: the data size and the metadata size of each chunk.
    """
    count = size = metadata = 0
    for count, (length, metadata_length) in enumerate(sizes):
        size, metadata = size + length, metadata + metadata_length
        if count == MAX_CHUNKS or (count and (size > MAX_BYTES or metadata > MAX_METADATA_BYTES)):
            return count
    return count + bool(size)


async def store_batch(
    pool: DataPool,
    address: Address,
    request: wire.StoreChunks,
    body: memoryview,
    timeout_seconds: float,
) -> dict[ChunkId, GridError]:
    """Store a batch durably, and return the errors of any chunks that failed.

    :param body: the concatenated data of all chunks.
    :raises GridError: if the whole batch failed, or its outcome is unknown.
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
