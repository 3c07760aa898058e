"""Read from one replica by the cheapest method: batched with other small reads, directly from a
chunk file on this machine, or streamed.
"""

from __future__ import annotations

from typing import TypeAlias

from filegrid.client.read.replica import ReplicaRead
from filegrid.client.servers.context import ClientContext
from filegrid.client.servers.range_batches import MAX_BYTES, RangeRead
from filegrid.client.servers.read_batches import SmallRead
from filegrid.client.servers.short_circuit import ShortCircuitRead
from filegrid.client.size_limits import MAX_BATCHED_CHUNK_BYTES
from filegrid.errors import Busy, GridError, IntegrityError, NoSuchChunk, TicketRefused
from filegrid.model import Chunk
from filegrid.protocol.wire.head_pb2 import Replica

_Read: TypeAlias = ReplicaRead | ShortCircuitRead | SmallRead | RangeRead


class ReplicaSource:
    """A source of verified blocks from one replica, which is opened on the first read.

    :param start: the start of the range, a multiple of 64 KiB.
    :param end: the end of the range, a multiple of 64 KiB or the chunk's length.
    :param ticket: authorizes the read, if the grid requires tickets.
    :ivar failure: the error that ended the source, or None.
    """

    def __init__(
        self,
        context: ClientContext,
        replica: Replica,
        chunk: Chunk,
        start: int,
        end: int,
        ticket: bytes = b"",
    ) -> None:
        self.server = replica.server
        self.failure: GridError | None = None
        self._context = context
        self._replica = replica
        self._chunk = chunk
        self._start = start
        self._end = end
        self._ticket = ticket
        self._read: _Read | None = None

    @property
    def asked(self) -> str:
        """The name of the server whose replica is actually read. It differs from `server` if a
        short-circuit read reuses the open file of another replica.
        """
        return self._replica.server

    @property
    def received_bytes(self) -> int:
        """The number of bytes received so far; counted only for streamed reads."""
        return self._read.received_bytes if isinstance(self._read, ReplicaRead) else 0

    @property
    def moved_bytes(self) -> int:
        """A byte count that shows progress: the bytes received for this read or, if it is batched,
        for all batched reads from its server. While it grows, the server has not stalled.
        """
        return self._read.moved_bytes if isinstance(self._read, SmallRead) else self.received_bytes

    async def next(self) -> list[memoryview]:
        """Return the next blocks, and report any failure to the leader.

        :raises IntegrityError: if the blocks do not match their digests.
        :raises GridError: if the replica cannot be read.
        """
        try:
            if self._read is not None:
                return await self._next(self._read)
            begun = self._context.runtime.clock.seconds()
            self._read = await self._open()
            blocks = await self._next(self._read)
        except GridError as error:
            self.failure = error
            self.drop()
            self._report(error)
            raise
        if not isinstance(self._read, ShortCircuitRead):
            self._note_latency(self._context.runtime.clock.seconds() - begun)
        return blocks

    def drop(self) -> None:
        """Cancel the read."""
        if self._read is not None:
            self._read.drop()

    async def _next(self, read: _Read) -> list[memoryview]:
        try:
            return await read.next()
        except IntegrityError:
            if not isinstance(read, ShortCircuitRead):
                raise
        # The chunk may have moved since its file was opened, so ask the server.
        self._read = self._read_replica(read.offset)
        return await self._read.next()

    async def _open(self) -> _Read:
        context, replica, chunk = self._context, self._replica, self._chunk
        if chunk.length <= MAX_BATCHED_CHUNK_BYTES:
            return SmallRead(context.fetches, replica, chunk, self._start, self._ticket)
        local_chunk = await context.short_circuit.borrow(replica, chunk, self._ticket)
        if local_chunk is not None:
            # The open file may be another server's replica; attribute any failure to that one.
            self._replica = local_chunk.replica
            return ShortCircuitRead(
                context.runtime, context.short_circuit, local_chunk, self._start, self._end
            )
        verifier = context.digests.get(chunk.id)
        if verifier is None or self._end - self._start > MAX_BYTES:
            return self._read_replica(self._start)
        return RangeRead(
            context.ranges, replica, chunk, self._start, self._end, self._ticket, verifier
        )

    def _read_replica(self, start: int) -> ReplicaRead:
        return ReplicaRead(
            self._context, self._replica, self._chunk, start, self._end, self._ticket
        )

    def _report(self, error: GridError) -> None:
        server = self.asked
        if isinstance(error, (IntegrityError, NoSuchChunk)):
            self._context.complain(self._chunk.id, server, error)
        elif not isinstance(error, (Busy, TicketRefused)):
            self._context.unreadable.add([server])
            self._context.report(server, error)

    def _note_latency(self, seconds: float) -> None:
        self._context.proximity.note(self.server, seconds)
        if reason := self._context.latencies.note(self.server, seconds):
            self._context.unreadable.add([self.server])
            self._context.report_slow(self.server, reason)
