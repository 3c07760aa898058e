"""Concatenate byte ranges (extents) of existing chunks into one new chunk.

The extents are read from whichever servers hold them, and the new chunk is written through an
ordinary pipeline. The data is not verified here: the head checks the digest of the result.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from filegrid.errors import GridError, Unavailable
from filegrid.model import Address
from filegrid.net.chunks.read import fetch_range
from filegrid.net.chunks.write import store_chunk
from filegrid.net.rpc.dial import DataPool
from filegrid.protocol.wire import chunk_pb2 as wire

SILENCE_SECONDS = 8.0
"""If a source sends nothing for this long, the next source is tried."""


async def assemble(
    pool: DataPool, order: wire.Assemble, pause: Callable[[int], Awaitable[None]]
) -> wire.Written:
    """Concatenate the byte ranges (extents) of existing chunks that the head's request `order`
    lists, and write them to chunk servers as one new chunk.

    :param pause: awaited with the size of each read, for throttling.
    :raises Unavailable: if an extent cannot be read from any of its sources.
    """

    async def read(offset: int, length: int) -> bytes:
        data = await _read(pool, order.pieces, offset, length)
        await pause(len(data))
        return data

    written, _ = await store_chunk(pool, Address.parse(order.first.address), order.write, read)
    return written


async def _read(
    pool: DataPool, pieces: Sequence[wire.Assemble.Piece], offset: int, length: int
) -> bytes:
    """Read up to `length` bytes at `offset` in the concatenation of the chunk ranges `pieces`,
    trying each replica in turn. The read stops at the end of the range that contains `offset`.
    """
    for piece in pieces:
        if offset < piece.length:
            break
        offset -= piece.length
    length = min(length, piece.length - offset)
    error: GridError = Unavailable("the merge order lists no source", piece.chunk_id.hex())
    for source in piece.sources:
        try:
            return await fetch_range(
                pool,
                Address.parse(source.address),
                wire.ReadChunk(
                    chunk_id=piece.chunk_id,
                    offset=piece.offset + offset,
                    length=length,
                    without_digests=True,
                ),
                timeout_seconds=SILENCE_SECONDS,
            )
        except GridError as failure:
            error = failure
    raise Unavailable(
        f"cannot read an extent from any source ({error})", piece.chunk_id.hex()
    ) from error
