"""Contents of files as bodies of answers: verified, and a bounded part of them in memory."""

from __future__ import annotations

import math

from filegrid.client import Content
from filegrid.http.messages import Pieces
from filegrid.runtime import Bytes

WHOLE_BYTES = 256 * 1024
"""Up to this, a part of a file is read before its answer begins, and sent in one go."""

AHEAD_BYTES = 2 * 1024 * 1024
"""Read ahead of a client, who may be slow, for each download; half as much again is on its way."""

MOST_AHEAD_BYTES = 8 * 1024 * 1024
"""Likewise, of a client who is quick: to read four times as much at once costs a quarter less of
the processor, and there can be no more than some dozens of them at a time."""

QUICK_SECONDS = 0.25
"""In which such a client takes what was read at once."""


async def body_of(content: Content, start: int, end: int) -> Bytes | Pieces:
    """The bytes of a file from `start` to before `end`.

    The first of them are there when this returns: an answer that has begun could not say any more
    that they cannot be read.
    """
    if end - start <= WHOLE_BYTES:
        return await content.pread(start, end - start)
    stream = Stream(content, start, end)
    try:
        await stream.begin()
    except Exception:
        await stream.aclose()
        raise
    return stream


class Stream:
    """Part of a file, piece by piece. No generator: one that was never begun would not close its
    reader."""

    def __init__(self, content: Content, start: int, end: int) -> None:
        self._reader = content.reader(start, end - start, ahead_bytes=AHEAD_BYTES)
        self._pieces: list[memoryview] = []  # the next one last
        self._clock = content.clock
        self._begun_at = -math.inf

    async def begin(self) -> None:
        """Return once there are bytes, or it is clear that there are none."""
        began_at, self._begun_at = self._begun_at, self._clock.seconds()
        is_quick = self._begun_at - began_at < QUICK_SECONDS
        ahead_bytes = 2 * self._reader.ahead_bytes if is_quick else AHEAD_BYTES
        self._reader.ahead_bytes = min(ahead_bytes, MOST_AHEAD_BYTES)
        self._pieces = (await self._reader.batch())[::-1]

    def __aiter__(self) -> Stream:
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
