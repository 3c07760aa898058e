"""Read a range of a file sequentially, with read-ahead."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator

from twisted.internet.defer import Deferred

from filegrid.client.read.span import SpanReader

AHEAD_BYTES = 8 * 1024 * 1024
"""The default read-ahead size."""

SEGMENT_BYTES = AHEAD_BYTES // 2
"""The size of one request. It is half the read-ahead, so that two requests keep the network
busy.
"""

MAX_SEGMENTS_IN_FLIGHT = 4
"""The limit on requests in flight, which applies when chunks are small."""


class Reader:
    """A sequential reader of verified bytes, with bounded read-ahead.

    :param open_chunk: returns a reader for a chunk index and a start and end within that chunk.
    :ivar ahead_bytes: the read-ahead size, a multiple of 128 KiB, which can be changed at any time.
        The buffer may exceed it by half.
    """

    def __init__(
        self,
        open_chunk: Callable[[int, int, int], SpanReader],
        chunk_bytes: int,
        offset: int,
        end: int,
        ahead_bytes: int = AHEAD_BYTES,
    ) -> None:
        self.ahead_bytes = ahead_bytes
        self._open_chunk = open_chunk
        self._chunk_bytes = chunk_bytes
        self._offset = offset
        self._end = end
        self._ahead: deque[tuple[int, Deferred[list[memoryview]]]] = deque()
        self._ahead_bytes = 0
        self._ready: deque[memoryview] = deque()

    async def next(self) -> memoryview:
        """Return the next piece, which is empty at the end.

        :raises IntegrityError: if every replica of a chunk is corrupt.
        :raises Unavailable: if no replica could be read within the timeout.
        :raises ContentCollected: if the version has been purged.
        """
        if not self._ready:
            self._read_ahead()
            if not self._ahead:
                return memoryview(b"")
            length, fetching = self._ahead.popleft()
            self._ready.extend(await fetching)
            self._ahead_bytes -= length
            self._read_ahead()
        return self._ready.popleft()

    async def batch(self) -> list[memoryview]:
        """Return the next piece and all that are ready after it, or an empty list at the end."""
        piece = await self.next()
        pieces = [piece, *self._ready] if piece else []
        self._ready.clear()
        return pieces

    def close(self) -> None:
        """Cancel the read-ahead."""
        while self._ahead:
            _, fetching = self._ahead.popleft()
            fetching.addErrback(lambda _: None)
            fetching.cancel()

    def _read_ahead(self) -> None:
        while len(self._ahead) < MAX_SEGMENTS_IN_FLIGHT and self._ahead_bytes < self.ahead_bytes:
            left = segments(self._chunk_bytes, self._offset, self._end, self.ahead_bytes // 2)
            segment = next(left, None)
            if segment is None:
                return
            _, start, end = segment
            self._offset += end - start
            self._ahead_bytes += end - start
            self._ahead.append((end - start, Deferred.fromCoroutine(self._fetch(*segment))))

    async def _fetch(self, index: int, start: int, end: int) -> list[memoryview]:
        reader = self._open_chunk(index, start, end)
        pieces: list[memoryview] = []
        try:
            while more := await reader.batch():
                pieces += more
        except Exception:
            reader.close()
            raise
        return pieces


def segments(
    chunk_bytes: int, offset: int, end: int, max_bytes: int = SEGMENT_BYTES
) -> Iterator[tuple[int, int, int]]:
    """Split a file range into (chunk index, start, end) segments of at most `max_bytes`."""
    while offset < end:
        index, start = divmod(offset, chunk_bytes)
        # Segments end at multiples of their size, and therefore on block boundaries.
        stop = start - start % max_bytes + max_bytes
        stop = min(stop, chunk_bytes, start + end - offset)
        yield index, start, stop
        offset += stop - start
