"""Stream a chunk from one replica, with block verification and backpressure."""

from __future__ import annotations

from filegrid.client.servers.context import ClientContext
from filegrid.errors import GridError, MalformedFrame
from filegrid.hashing import BlockVerifier
from filegrid.model import BLOCK_BYTES, DIGEST_BYTES, Address, Chunk, blocks_in
from filegrid.net.chunks.read import SILENCE_SECONDS
from filegrid.net.rpc.exchange import Exchange
from filegrid.net.rpc.flow_control import Brake, Signal
from filegrid.net.rpc.link import Link
from filegrid.protocol.connection import DataReceived
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Data
from filegrid.protocol.wire.head_pb2 import Replica
from filegrid.runtime import Transport

BATCH_BYTES = 1024 * 1024
"""The bytes verified and returned at once. With smaller batches, Python's overhead would
dominate.
"""

MAX_WAITING_BYTES = 2 * BATCH_BYTES
"""The unconsumed bytes of one transfer above which the sender is paused."""


class ReplicaRead:
    """One transfer of a range from one replica.

    :param offset: the start of the range, a multiple of 64 KiB.
    :param end: the end of the range, a multiple of 64 KiB or the chunk's length.
    :param ticket: authorizes the read, if the grid requires tickets.
    """

    def __init__(
        self,
        context: ClientContext,
        replica: Replica,
        chunk: Chunk,
        offset: int,
        end: int,
        ticket: bytes,
    ) -> None:
        self.replica = replica
        self.chunk = chunk
        self._context = context
        self._address = Address.parse(replica.address)
        self._offset = offset
        self._end = end
        self._ticket = ticket
        self._complete = False  # the server has confirmed the end of the transfer
        self._verifier = context.digests.get(chunk.id)
        self._link: Link | None = None
        self._exchange: Exchange | None = None
        self._sink: _BlockSink | None = None

    async def _open(self) -> _BlockSink:
        """Send the read request to the replica's chunk server, and return the buffer that receives
        the data.
        """
        link = self._link = await self._context.pool.acquire(self._address)
        assert link.transport is not None
        digest_bytes = 0 if self._verifier else blocks_in(self.chunk.length) * DIGEST_BYTES
        sink = self._sink = _BlockSink(link.transport, digest_bytes, self._end - self._offset)
        request = wire.ReadChunk(
            chunk_id=self.chunk.id,
            offset=self._offset,
            length=self._end - self._offset,
            without_digests=self._verifier is not None,
            ticket=self._ticket,
        )
        exchange = self._exchange = link.open(request, timeout_seconds=SILENCE_SECONDS, sink=sink)
        exchange.answer.addCallbacks(self._answered, self._failed)
        return sink

    async def next(self) -> list[memoryview]:
        """Return the next whole blocks, verified, in pieces that need not be block-aligned.

        The first call sends the request. After the last blocks, the connection returns to the pool.

        :raises IntegrityError: if the blocks do not match their digests.
        :raises GridError: if the transfer fails.
        """
        sink = self._sink or await self._open()
        verifier = await self._verify_digests(sink)
        batch = await sink.take(self._end - self._offset)
        if self._exchange is not None:
            self._exchange.touch()  # the sender was resumed, so restart its timeout
        block = self._offset // BLOCK_BYTES
        length = sum(len(piece) for piece in batch)
        verifier.check(block, *batch)  # a thread would contend for the GIL at each block
        self._offset += length
        self._release_if_done()
        return batch

    @property
    def received_bytes(self) -> int:
        """The number of bytes received, whether or not they were consumed."""
        return self._sink.received_bytes if self._sink is not None else 0

    def drop(self) -> None:
        """Abort the transfer, unless it is complete."""
        if self._offset < self._end:
            self._drop()

    def _answered(self, _: object) -> None:
        self._complete = True
        assert self._sink is not None
        self._sink.end()
        self._release_if_done()

    def _failed(self, _: object) -> None:
        """Handle a failed read request: close the connection if all data has already been consumed.
        Otherwise the reader gets the error from the receive buffer.
        """
        if self._offset == self._end:
            self._drop()

    def _release_if_done(self) -> None:
        if self._complete and self._offset == self._end and self._link is not None:
            self._context.pool.release(self._address, self._link)
            self._link = None

    def _drop(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            self._context.pool.drop(link)

    async def _verify_digests(self, sink: _BlockSink) -> BlockVerifier:
        if self._verifier is None:
            self._verifier = BlockVerifier(self.chunk, await sink.take_digests())
            self._context.digests.put(self.chunk.id, self._verifier)
        return self._verifier


class _BlockSink:
    """The buffer of a transfer's data that has been received but not consumed."""

    def __init__(self, source: Transport, digest_bytes: int, content_bytes: int) -> None:
        self._brake = Brake(source)
        self._digests = bytearray()
        self._digest_bytes = digest_bytes
        self._pieces: list[memoryview] = []
        self.received_bytes = 0
        self._waiting_bytes = 0
        self._coming_bytes = content_bytes
        self._error: GridError | None = None
        self._more_came = Signal()

    # Called by the connection

    def data_received(self, data: DataReceived) -> None:
        size = len(data.piece)
        self.received_bytes += size
        if data.section == Data.SECTION_BLOCK_DIGESTS and size <= self._missing_digest_bytes:
            self._digests += data.piece
        elif data.section == Data.SECTION_CONTENT and size <= self._coming_bytes:
            self._pieces.append(data.piece)
            self._waiting_bytes += size
            self._coming_bytes -= size
            if self._waiting_bytes > MAX_WAITING_BYTES:
                self._brake.hold(self)
        else:
            self.data_lost(MalformedFrame("the chunk server sent more data than was requested"))
        self._more_came.give()

    @property
    def held(self) -> bool:
        return self._brake.held

    def data_lost(self, error: GridError) -> None:
        self._error = self._error or error
        self._more_came.give()

    def end(self) -> None:
        """Handle the end of the transfer, and fail it if data is missing."""
        if self._coming_bytes or self._missing_digest_bytes:
            self.data_lost(MalformedFrame("the chunk server sent less data than was requested"))
        self._more_came.give()

    @property
    def _missing_digest_bytes(self) -> int:
        return self._digest_bytes - len(self._digests)

    # Called by the reader

    async def take_digests(self) -> bytes:
        while self._missing_digest_bytes:
            await self._more()
        return bytes(self._digests)

    async def take(self, left_bytes: int) -> list[memoryview]:
        """Wait for received data, and remove and return it in whole checksum blocks.

        The wait ends once `BATCH_BYTES` or all `left_bytes` of the range have arrived. If the
        transfer fails, the blocks that arrived before are returned first.
        """
        wanted = min(BATCH_BYTES, left_bytes)
        while self._waiting_bytes < wanted:
            if self._error is not None and self._waiting_bytes >= BLOCK_BYTES:
                break
            await self._more()
        over = 0 if self._waiting_bytes == left_bytes else self._waiting_bytes % BLOCK_BYTES
        taken, self._pieces = self._pieces, []
        self._waiting_bytes = over
        while over and over >= len(taken[-1]):
            over -= len(taken[-1])
            self._pieces.insert(0, taken.pop())
        if over:
            self._pieces.insert(0, taken[-1][-over:])
            taken[-1] = taken[-1][:-over]
        self._brake.release(self)
        return taken

    async def _more(self) -> None:
        """Wait for more data.

        :raises GridError: if the transfer has failed.
        """
        if self._error is not None:
            raise self._error
        await self._more_came.wait()
