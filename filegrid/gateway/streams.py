"""Stream verified file contents as response bodies, with bounded memory."""

from __future__ import annotations

import math

from filegrid.client import Content
from filegrid.http.messages import Pieces
from filegrid.runtime import Bytes

WHOLE_BYTES = 256 * 1024
"""A range up to this size is read completely before the response starts, and is sent in one
piece.
"""

AHEAD_BYTES = 2 * 1024 * 1024
"""How far a download to a slow client reads ahead. Up to 50% more may be in flight."""

MAX_AHEAD_BYTES = 8 * 1024 * 1024
"""The maximum read-ahead for a fast client. Reading four times as much at once saves a quarter of
the CPU time, and only a few dozen clients can be this fast at once.
"""

QUICK_SECONDS = 0.25
"""A client counts as fast, and gets a larger read-ahead, if it consumes a batch of file data within
this time.
"""


async def body_of(content: Content, start: int, end: int) -> Bytes | Pieces:
    """Return a response body for the bytes of a file from `start` up to `end`.

    The first bytes are read before returning, because a read error can no longer change the status
    once the response has started.
    """
    if end - start <= WHOLE_BYTES:
        return await content.pread(start, end - start)
    stream = FileStream(content, start, end)
    try:
        await stream.begin()
    except Exception:
        await stream.aclose()
        raise
    return stream


class FileStream:
    """An async iterator over a range of a file.

    It is not a generator, because a generator that never started would not close its reader.
    """

    def __init__(self, content: Content, start: int, end: int) -> None:
        self._reader = content.reader(start, end - start, ahead_bytes=AHEAD_BYTES)
        self._pieces: list[memoryview] = []  # in reverse order
        self._clock = content.clock
        self._begun_at = -math.inf

    async def begin(self) -> None:
        """Buffer the next batch of file data, which is empty at the end of the range, and adapt the
        read-ahead to how fast the HTTP client consumed the previous batch.
        """
        began_at, self._begun_at = self._begun_at, self._clock.seconds()
        is_quick = self._begun_at - began_at < QUICK_SECONDS
        ahead_bytes = 2 * self._reader.ahead_bytes if is_quick else AHEAD_BYTES
        self._reader.ahead_bytes = min(ahead_bytes, MAX_AHEAD_BYTES)
        self._pieces = (await self._reader.batch())[::-1]

    def __aiter__(self) -> FileStream:
        return self

    async def __anext__(self) -> memoryview:
        if not self._pieces:
            await self.begin()
        if not self._pieces:
            raise StopAsyncIteration
        return self._pieces.pop()

    async def aclose(self) -> None:
        self._pieces.clear()
        self._reader.close()
