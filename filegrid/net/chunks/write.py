"""Write one chunk through a pipeline of chunk servers."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable

from twisted.python.failure import Failure

from filegrid.errors import Cancelled, GridError
from filegrid.hashing import ChunkHasher
from filegrid.model import Address, Digest
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.exchange import Exchange, expect
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes

PIECE_BYTES = 256 * 1024
"""The frame size, small enough to stay in the CPU cache between hashing and encryption."""

READ_BYTES = 1024 * 1024
"""The size of one read in a worker thread. With less, the hand-off costs more than the read."""

HOP_SECONDS = 8.0
"""The timeout for the last server of a pipeline, after which its predecessor continues without
it.
"""

HOP_STEP_SECONDS = 4.0
"""The extra timeout for each later server in a write pipeline, so that a hung server is detected
first by its direct predecessor.
"""

MIN_FIRST_SECONDS = 15.0
"""The minimum timeout for the first server, which may be behind a slow network path."""


def max_silence_seconds(behind: int, waited_for: float = math.inf) -> float:
    """Return the inactivity timeout for a pipeline server that has `behind` servers after it.

    The timeout detects a server that answers keepalives but stores nothing because its disk hangs.

    :param waited_for: the timeout that applies to the preceding server.
    """
    usual = HOP_SECONDS + HOP_STEP_SECONDS * behind
    return usual * min(1.0, waited_for / (usual + HOP_STEP_SECONDS))


async def store_chunk(
    pool: DataPool,
    address: Address,
    request: wire.WriteChunk,
    read: Callable[[int, int], Awaitable[Bytes]],
    reached: Callable[[int], None] = lambda _: None,
    at_most: Callable[[float], float] = lambda seconds: seconds,
) -> tuple[wire.Written, Digest]:
    """Write a chunk of `request.most_bytes` bytes through a pipeline of chunk servers. Return the
    pipeline's response and the chunk's digest.

    :param address: the first server of the pipeline.
    :param read: returns the chunk's data for an offset and a length.
    :param reached: called with the number of bytes sent so far.
    :param at_most: given the inactivity timeout for the first server, returns the timeout to use,
        which may be shorter.
    """
    link = await pool.acquire(address)
    failed: list[BaseException] = []

    def give_up(failure: Failure) -> Failure:
        assert failure.value is not None
        failed.append(failure.value)
        pool.drop(link)  # this wakes a sender that is blocked by backpressure
        return failure

    hasher = ChunkHasher()
    silence_seconds = max(MIN_FIRST_SECONDS, max_silence_seconds(len(request.next)))
    exchange = link.open(request, timeout_seconds=at_most(silence_seconds))
    exchange.answer.addErrback(give_up)
    try:
        await _send(exchange, request.most_bytes, read, hasher, reached)
        written = expect(wire.Written, await exchange.answer, link.peer)
    except Exception as error:
        pool.drop(link)
        exchange.answer.addErrback(lambda _: None)
        if failed and isinstance(error, GridError) and not isinstance(error, Cancelled):
            raise failed[0] from error  # raise the cause, not the error that woke the sender
        raise
    pool.release(address, link)
    return written, hasher.digest()


async def _send(
    exchange: Exchange,
    length: int,
    read: Callable[[int, int], Awaitable[Bytes]],
    hasher: ChunkHasher,
    reached: Callable[[int], None],
) -> None:
    """Send a chunk's data and digest to the first server of the write pipeline, stopping early if a
    response arrives.
    """
    offset = 0
    while offset < length and not exchange.answer.called:
        view = memoryview(await read(offset, min(READ_BYTES, length - offset)))
        for start in range(0, len(view), PIECE_BYTES):
            piece = view[start : start + PIECE_BYTES]
            offset += len(piece)
            last = offset == length
            hasher.update(piece)  # leaves the data in the CPU cache for encryption
            await exchange.send(piece, last=last, digest=hasher.digest() if last else b"")
            reached(offset)
