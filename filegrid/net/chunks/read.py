"""Read a batch of small chunks, or ranges of one chunk, from a chunk server in one request."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from filegrid.errors import GridError, MalformedFrame, from_fault
from filegrid.levels import Level, supported_level
from filegrid.model import Address, Chunk, ChunkId
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.exchange import expect
from filegrid.protocol.connection import DataReceived
from filegrid.protocol.wire import chunk_pb2 as wire

SILENCE_SECONDS = 5.0
"""If a replica sends nothing for this long, the next replica is tried."""


async def fetch_chunks(
    pool: DataPool,
    address: Address,
    chunks: Sequence[Chunk],
    *,
    tickets: Sequence[bytes] = (),
    timeout_seconds: float,
    came: Callable[[int], None] = lambda _: None,
) -> list[memoryview | GridError]:
    """Read several small chunks from one chunk server. Return each chunk's data, without verifying
    its digest, or the server's error for that chunk.

    :param chunks: at most one batch (:mod:`filegrid.chunk.small_batch`).
    :param tickets: the token that authorizes a client to read each chunk, or empty if none are
        required.
    :param came: called with the number of bytes each time data arrives.
    :raises GridError: if the whole request fails.
    """
    request = wire.FetchChunks(
        chunk_ids=[chunk.id for chunk in chunks], tickets=tickets if any(tickets) else ()
    )
    link = await pool.acquire(address)
    sink = _Sink(sum(chunk.length for chunk in chunks), came)
    try:
        exchange = link.open(request, timeout_seconds=timeout_seconds, sink=sink)
        answer = expect(wire.Fetched, await exchange.answer, link.peer)
        data, at = sink.whole(), 0
        failed = {one.chunk_id: from_fault(one.fault) for one in answer.failures}
        found: list[memoryview | GridError] = []
        for chunk in chunks:
            if (error := failed.get(chunk.id)) is not None:
                found.append(error)
                continue
            found.append(data[at : at + chunk.length])
            at += chunk.length
        if at != len(data):
            raise MalformedFrame("the chunk server sent data of the wrong length")
    except Exception:
        pool.drop(link)
        raise
    pool.release(address, link)
    return found


async def fetch_range(
    pool: DataPool, address: Address, request: wire.ReadChunk, *, timeout_seconds: float
) -> bytes:
    """Read one byte range of a chunk from a chunk server. No checksums are returned or verified."""
    link = await pool.acquire(address)
    sink = _Sink(request.length)
    try:
        await link.open(request, timeout_seconds=timeout_seconds, sink=sink).answer
        data = bytes(sink.whole())
        if len(data) < request.length:
            raise MalformedFrame("the chunk server sent less data than was requested")
    except Exception:
        pool.drop(link)
        raise
    pool.release(address, link)
    return data


async def fetch_ranges(
    pool: DataPool,
    address: Address,
    chunk_id: ChunkId,
    ranges: Sequence[tuple[int, int]],
    ticket: bytes,
    *,
    timeout_seconds: float,
) -> list[memoryview]:
    """Read several byte ranges of a chunk, in one request if the chunk server supports that. No
    checksums are verified.

    :param ranges: the offset and length of each range.
    :param ticket: the token that authorizes a client to read the chunk, if one is required.
    """
    link = await pool.acquire(address)
    at_once = len(ranges) if supported_level(link.peer_hello) >= Level.INLINE else 1
    found: list[memoryview] = []
    try:
        for start in range(0, len(ranges), at_once):
            (offset, length), *others = together = ranges[start : start + at_once]
            request = wire.ReadChunk(
                chunk_id=chunk_id,
                offset=offset,
                length=length,
                others=[wire.Range(offset=offset, length=length) for offset, length in others],
                without_digests=True,
                ticket=ticket,
            )
            size = sum(length for _, length in together)
            sink = _Sink(size)
            await link.open(request, timeout_seconds=timeout_seconds, sink=sink).answer
            data = sink.whole()
            if len(data) < size:
                raise MalformedFrame("the chunk server sent less data than was requested")
            for _, length in together:
                found.append(data[:length])
                data = data[length:]
    except Exception:
        pool.drop(link)
        raise
    pool.release(address, link)
    return found


class _Sink:
    """A sink that buffers received data, up to the requested size."""

    def __init__(self, most_bytes: int, came: Callable[[int], None] = lambda _: None) -> None:
        self._came = came
        self._pieces: list[memoryview] = []
        self._left_bytes = most_bytes

    def data_received(self, data: DataReceived) -> None:
        self._left_bytes -= len(data.piece)
        if self._left_bytes >= 0:
            self._pieces.append(data.piece)
            self._came(len(data.piece))

    held = False

    def data_lost(self, error: GridError) -> None:
        self._pieces.clear()

    def whole(self) -> memoryview:
        if self._left_bytes < 0:
            raise MalformedFrame("the chunk server sent more data than was requested")
        return memoryview(b"".join(self._pieces))
