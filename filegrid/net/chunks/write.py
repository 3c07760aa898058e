"""One chunk into a pipeline of chunk servers."""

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
"""Of one frame: it stays in the processor's cache between the digest and the cipher."""

READ_BYTES = 1024 * 1024
"""Read by one call of a thread; less, and handing over costs more than the work."""

HOP_SECONDS = 8.0
"""Silence of the last server of a pipeline after which the one before it goes on without it."""

HOP_STEP_SECONDS = 4.0
"""Added for each server behind: the server nearest to a silent one must be the first to act."""

MIN_FIRST_SECONDS = 15.0
"""Of the first one, whose way may be long and slow."""


def max_silence_seconds(behind: int, waited_for: float = math.inf) -> float:
    """Of a server in a pipeline, with so many behind it; after that it has failed.

    It is for those whose machines give signs of life and that store nothing, as their disks hang.

    :param waited_for: how long whoever asks waits for the server that is before it.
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
    """Send a chunk of `request.most_bytes` bytes; returns what came of it, and its digest.

    :param address: of the first server.
    :param read: gives so many of the chunk's bytes, from an offset on.
    :param reached: told up to which offset they are on their way.
    :param at_most: shortens the silence after which the first server has failed.
    """
    link = await pool.acquire(address)
    failed: list[BaseException] = []

    def give_up(failure: Failure) -> Failure:
        assert failure.value is not None
        failed.append(failure.value)
        pool.drop(link)  # which wakes a sender that waits for the transport to take more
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
            raise failed[0] from error  # the sender was only woken by it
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
    """Send the bytes and their digest, unless an answer comes before that."""
    offset = 0
    while offset < length and not exchange.answer.called:
        view = memoryview(await read(offset, min(READ_BYTES, length - offset)))
        for start in range(0, len(view), PIECE_BYTES):
            piece = view[start : start + PIECE_BYTES]
            offset += len(piece)
            last = offset == length
            hasher.update(piece)  # here it is in the processor's cache for the cipher
            await exchange.send(piece, last=last, digest=hasher.digest() if last else b"")
            reached(offset)
