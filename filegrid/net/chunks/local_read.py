"""The files of chunk servers on this machine, read by whoever may read their chunks.

The server hands over the open file of a chunk, after the same authorization as for a read. Who
reads it checks every byte, as it would check what comes over the network (R21).
"""

from __future__ import annotations

from filegrid.errors import Unavailable
from filegrid.model import Address, ChunkId
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import claimed
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import LentFile, Runtime

LEND_SECONDS = 5.0


async def borrow(
    runtime: Runtime, pool: DataPool, address: Address, chunk_id: ChunkId, ticket: bytes = b""
) -> tuple[LentFile, wire.Lent] | None:
    """The open file that has a chunk, and where in it; None where it is on another machine.

    :param ticket: of a client: opens the chunk, where one is needed.
    :raises NoSuchChunk: where that server does not have the chunk.
    :raises GridError: where it lends nothing now, or its file cannot be had.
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
        return await claimed(borrowing, LentFile.close), lent
    except OSError as error:
        raise Unavailable(f"its file cannot be borrowed ({error})", str(address)) from None
