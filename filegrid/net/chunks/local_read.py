"""Short-circuit reads: read a chunk's file directly if its server is on this machine.

The server passes an open file descriptor, after the same authorization as for a network read. The
reader verifies every byte, just as it does for data from the network (R21).
"""

from __future__ import annotations

from filegrid.errors import Unavailable
from filegrid.model import Address, ChunkId
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import release_if_cancelled
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import LentFile, Runtime

LEND_SECONDS = 5.0


async def open_local(
    runtime: Runtime, pool: DataPool, address: Address, chunk_id: ChunkId, ticket: bytes = b""
) -> tuple[LentFile, wire.Lent] | None:
    """Obtain a chunk's open file from a chunk server on this machine. Return it with the server's
    response, which gives the offsets in the file, or None if the server is on another machine.

    :param ticket: the token that authorizes a client to read the chunk, if one is required.
    :raises NoSuchChunk: if the server does not have the chunk.
    :raises GridError: if the server refuses, or the descriptor cannot be received.
    """
    lending = runtime.lending
    if lending is None:
        return None
    link = await pool.acquire(address)
    pool.release(address, link)
    if not link.is_local:
        return None
    request = wire.LendChunk(chunk_id=chunk_id, ticket=ticket)
    lent = await pool.ask(address, request, wire.Lent, timeout_seconds=LEND_SECONDS)
    borrowing = runtime.threads.run(lending.borrow, lent.socket, lent.token)
    try:
        return await release_if_cancelled(borrowing, LentFile.close), lent
    except OSError as error:
        raise Unavailable(
            f"cannot receive the chunk's file descriptor ({error})", str(address)
        ) from None
