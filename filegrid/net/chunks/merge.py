"""One chunk made of parts of others.

Where the parts lie does not matter: they are read as any peer reads them, and the chunk is written
through a pipeline as a client would write it. Nothing that comes is checked here: the digest of the
whole tells the head whether every byte was right.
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
"""A source that sends nothing for so long is left for the next one."""


async def assemble(
    pool: DataPool, order: wire.Assemble, pause: Callable[[int], Awaitable[None]]
) -> wire.Written:
    """Write the chunk that is ordered.

    :param pause: waited for after so many bytes.
    :raises Unavailable: where a part cannot be read from any of its sources.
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
    """Up to `length` bytes from `offset` on: no more than the piece there has."""
    for piece in pieces:
        if offset < piece.length:
            break
        offset -= piece.length
    length = min(length, piece.length - offset)
    error: GridError = Unavailable("no source was named", piece.chunk_id.hex())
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
    raise Unavailable(f"a part cannot be read ({error})", piece.chunk_id.hex()) from error
