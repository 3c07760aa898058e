"""Receive the data of a batch of small chunks."""

from __future__ import annotations

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.errors import DeadlineExceeded, GridError, InvalidRequest
from filegrid.net.rpc.flow_control import Signal
from filegrid.protocol.connection import DataReceived
from filegrid.protocol.wire.frame_pb2 import Data

MAX_BYTES = 4 * 1024 * 1024
"""The size limit of a batch, which is held in memory until it is on disk."""

MAX_CHUNKS = 256

SILENCE_SECONDS = 30.0
"""A batch is abandoned if its sender sends nothing for this long."""


class SmallBatch:
    """A :class:`~filegrid.net.rpc.calls.Sink` that buffers a known number of bytes.

    :param wanted_bytes: the expected total size.
    """

    def __init__(self, clock: IReactorTime, wanted_bytes: int) -> None:
        self._clock = clock
        self._wanted_bytes = wanted_bytes
        self._received_bytes = 0
        self._pieces: list[memoryview] = []
        self._complete = False
        self._error: GridError | None = None
        self._finished = Signal()
        self._timer: IDelayedCall | None = None  # set while whole() is waiting

    def data_received(self, data: DataReceived) -> None:
        if data.section != Data.SECTION_CONTENT or self._error is not None:
            return
        if self._timer is not None and self._timer.active():
            self._timer.reset(SILENCE_SECONDS)
        self._received_bytes += len(data.piece)
        self._pieces.append(data.piece)
        self._complete = data.last
        if self._received_bytes > self._wanted_bytes or (
            data.last and self._received_bytes < self._wanted_bytes
        ):
            self.data_lost(InvalidRequest("the batch data does not have the declared length"))
        elif data.last:
            self._finished.give()

    held = False

    def data_lost(self, error: GridError) -> None:
        self._error = self._error or error
        self._pieces.clear()
        self._finished.give()

    async def whole(self) -> memoryview:
        """Wait for the complete batch and return it.

        :raises GridError: if the transfer fails or times out.
        """
        if not self._complete and self._error is None:
            late = DeadlineExceeded(
                f"the batch is incomplete, and no data arrived for {SILENCE_SECONDS:g} s"
            )
            self._timer = self._clock.callLater(SILENCE_SECONDS, self.data_lost, late)
            try:
                await self._finished.wait()
            finally:
                if self._timer.active():
                    self._timer.cancel()
        if self._error is not None:
            raise self._error
        return memoryview(b"".join(self._pieces))
