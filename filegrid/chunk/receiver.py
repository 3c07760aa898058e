"""Receive a chunk, write it to disk and forward it to the next server in the write pipeline.

Data from a link has two consumers: the disk writer, in a thread, and the next server. Either one
applies backpressure to the source when it falls behind, so only a bounded part of the chunk is ever
buffered.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.chunk.load import Meter
from filegrid.chunk.small_writer import Writer
from filegrid.chunk.volumes import Volumes
from filegrid.errors import DeadlineExceeded, GridError, IntegrityError
from filegrid.model import Chunk, ChunkId, Digest
from filegrid.net.rpc.exchange import Exchange
from filegrid.net.rpc.flow_control import Brake, BrakeHandle, Signal
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import release_if_cancelled, shielded
from filegrid.protocol.connection import DataReceived
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Data
from filegrid.runtime import Threads, Transport
from filegrid.trace import current, part

MAX_QUEUED_BYTES = 2 * 1024 * 1024
"""The source is paused when more than this is queued for the disk. Each call to a worker thread
writes about half of it; with less, the hand-off costs more than the write.
"""

FRAME_BYTES = 256 * 1024
"""The size of a forwarded frame. A larger frame would only be split again on the way."""

SILENCE_SECONDS = 30.0
"""A transfer is abandoned if its source sends nothing for this long while it is not paused."""


_NOTHING = memoryview(b"")


async def begin(
    threads: Threads,
    store: Volumes,
    chunk_id: ChunkId,
    origin: wire.ChunkOrigin,
    most_bytes: int,
) -> Writer:
    """Reserve disk space for a new chunk and return its writer, by calling :meth:`Volumes.begin` in
    a worker thread.

    If the caller has cancelled by the time the writer is ready, for example because the disk hung,
    the writer is discarded. Otherwise it would hold its space and block the chunk id forever.
    """
    beginning = threads.run(store.begin, chunk_id, origin, most_bytes)
    return await release_if_cancelled(beginning, lambda writer: threads.run(writer.discard))


def receiver_for(
    link: Link,
    clock: IReactorTime,
    meter: Meter,
    pause: Callable[[int], float] | None = None,
) -> ChunkReceiver:
    """Create a receiver for a link, with a buffer that is smaller if many transfers are active."""
    assert link.transport is not None
    return ChunkReceiver(link.transport, clock, meter.share_bytes(MAX_QUEUED_BYTES), pause)


class ChunkReceiver:
    """A :class:`~filegrid.net.rpc.calls.Sink` that writes incoming data to a chunk and seals it.

    :param max_queued: the number of bytes that may be queued for the disk.
    :param pause: called with the number of bytes received; returns seconds to pause the source.
    :ivar lost: the error that ended the transfer, which :meth:`run` raises.

    The source is paused until :meth:`run` starts, so that the handler can prepare first.
    """

    def __init__(
        self,
        source: Transport,
        clock: IReactorTime,
        max_queued: int = MAX_QUEUED_BYTES,
        pause: Callable[[int], float] | None = None,
    ) -> None:
        self._max_queued_bytes = max_queued
        self._brake = Brake(source)
        self._brake.hold(self)
        self._clock = clock
        self._queue: list[memoryview] = []
        self._queued_bytes = 0
        self._complete = False
        self._digest = Digest(b"")
        self.lost: GridError | None = None
        self._writer: Writer | None = None
        self._forward: Forwarder | None = None
        self._data_arrived = Signal()
        self._watch: IDelayedCall | None = None
        self._pause = pause
        self._resume_timer: IDelayedCall | None = None
        self.received_bytes = 0
        self._trace = current()

    # Called by the link.

    def data_received(self, data: DataReceived) -> None:
        if data.section != Data.SECTION_CONTENT:
            return
        self.received_bytes += len(data.piece)
        if data.piece:
            if self._writer is not None:
                self._hash(self._writer, data.piece)
            self._queue.append(data.piece)
            self._queued_bytes += len(data.piece)
            if self._queued_bytes > self._max_queued_bytes:
                self._brake.hold(self._queue)
            if self._pause is not None and (seconds := self._pause(len(data.piece))):
                self._pause_for(seconds)
        if data.last:
            self._complete, self._digest = True, Digest(data.digest)
        if self._forward is not None:
            self._forward.write(data.piece, last=data.last, digest=data.digest)
        if self._complete or self._batch_ready:
            self._data_arrived.give()

    def _hash(self, writer: Writer, piece: memoryview) -> None:
        began_at = self._trace.now() if self._trace is not None else 0.0
        writer.hash(piece)
        if self._trace is not None:
            self._trace.add("hashing", self._trace.now() - began_at)

    @property
    def held(self) -> bool:
        return self._brake.held

    def data_lost(self, error: GridError) -> None:
        if not self._complete:
            self.lost = error
            self._data_arrived.give()

    # Called by the request handler.

    def finish(self, digest: Digest) -> None:
        """Record that all of the chunk's data has arrived and must match `digest`. Use this if the
        sender signals the end with its response instead of a final data frame.
        """
        self._complete, self._digest = True, digest
        self._data_arrived.give()

    async def run(
        self,
        writer: Writer,
        threads: Threads,
        forward: Forwarder | None,
        admit: Callable[[Chunk], Awaitable[None]],
    ) -> Chunk:
        """Write all incoming data and seal the chunk. It is durable when this returns (R16).

        :param admit: registers the sealed chunk. It runs even if the caller cancels, because every
            chunk on disk must be in the inventory.
        :raises IntegrityError: if the data does not match the sender's digest.
        :raises GridError: if the source or the disk fails. The partial chunk is discarded.
        """
        self._writer, self._forward = writer, forward
        try:
            for piece in self._queue:
                self._hash(writer, piece)
            if forward is not None:
                forward.start(self._brake)
                for piece in self._queue:
                    forward.write(piece, last=False, digest=b"")
                if self._complete:
                    forward.write(_NOTHING, last=True, digest=self._digest)
            self._watch_silence()
            self._brake.release(self)
            while batch := await self._next_batch():
                await threads.run(writer.write, batch)
            if not self._digest:
                raise IntegrityError("the sender did not provide a digest for the chunk")
            return await shielded(self._seal(writer, threads, admit))
        except Exception:
            await threads.run(writer.discard)
            raise
        finally:
            self.close()

    async def _seal(
        self, writer: Writer, threads: Threads, admit: Callable[[Chunk], Awaitable[None]]
    ) -> Chunk:
        chunk = await threads.run(writer.seal, self._digest)
        await admit(chunk)
        return chunk

    def close(self) -> None:
        """Stop receiving the chunk, and resume reading from the sender's connection if backpressure
        paused it. Any remaining data of this transfer is dropped.
        """
        for call in (self._watch, self._resume_timer):
            if call is not None and call.active():
                call.cancel()
        self._brake.release_all()

    async def _next_batch(self) -> list[memoryview]:
        """Take all data queued for the disk. Return an empty list when everything is written."""
        while not (self._batch_ready or self._complete or self.lost):
            with part("receiving", is_others=True):
                await self._data_arrived.wait()
        if self.lost is not None:
            raise self.lost
        batch = self._queue[:]
        self._queue.clear()
        self._queued_bytes = 0
        self._brake.release(self._queue)
        return batch

    @property
    def _batch_ready(self) -> bool:
        return 2 * self._queued_bytes >= self._max_queued_bytes

    def _pause_for(self, seconds: float) -> None:
        if self._resume_timer is not None and self._resume_timer.active():
            self._resume_timer.reset(seconds)
            return
        self._brake.hold(self._pause)
        self._resume_timer = self._clock.callLater(seconds, self._brake.release, self._pause)

    def _watch_silence(self, seen_bytes: int = -1) -> None:
        if self._complete:
            return
        if seen_bytes == self.received_bytes and not self._brake.held:
            self.data_lost(
                DeadlineExceeded(f"no chunk data was received for {SILENCE_SECONDS:g} s")
            )
            return
        self._watch = self._clock.callLater(
            SILENCE_SECONDS, self._watch_silence, self.received_bytes
        )


class Forwarder:
    """Forwards received data to the next server in the pipeline.

    Data that arrives in one reactor iteration is sent as one frame.
    """

    def __init__(self, link: Link, exchange: Exchange) -> None:
        self._link = link
        self._exchange = exchange
        self._brake: Brake | None = None
        self._lever: BrakeHandle | None = None
        self._gathered: list[memoryview] = []
        self._gathered_bytes = 0
        self._flush: IDelayedCall | None = None

    def start(self, brake: Brake) -> None:
        """Start propagating backpressure: use `brake` to pause the upstream sender whenever the
        next server in the write pipeline falls behind.
        """
        self._brake = brake
        self._lever = BrakeHandle(brake)
        self._link.set_producer(self._lever)
        self._exchange.answer.addBoth(self._release)

    def write(self, piece: memoryview, *, last: bool, digest: bytes) -> None:
        self._gathered.append(piece)
        self._gathered_bytes += len(piece)
        if last or self._gathered_bytes >= FRAME_BYTES:
            self._send(last=last, digest=digest)
        elif self._flush is None:
            self._flush = self._link.clock.callLater(0, self._end_turn)

    def _end_turn(self) -> None:
        self._flush = None
        if self._gathered:
            self._send()

    def _send(self, *, last: bool = False, digest: bytes = b"") -> None:
        gathered, self._gathered, self._gathered_bytes = self._gathered, [], 0
        if not self._exchange.answer.called and self._link.alive:
            self._exchange.write(gathered, last=last, digest=digest)

    def _release(self, result: object) -> object:
        """Stop applying backpressure once the next server has responded or failed."""
        if self._lever is not None and self._brake is not None:
            if self._link.alive:
                self._link.set_producer(None)
            self._brake.release(self._lever)
        return result
