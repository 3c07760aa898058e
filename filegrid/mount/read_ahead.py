"""Read-ahead for the kernel's reads, which are up to 1 MiB, concurrent and in any order.

Sequential reads trigger prefetching. Random reads, such as those across Parquet columns, fetch only
the requested bytes.
"""

from __future__ import annotations

from collections import deque

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from filegrid.client import SEGMENT_BYTES, Content
from filegrid.errors import GridError

FIRST_BYTES = 512 * 1024
"""The size of the first prefetch. Each further one doubles, up to 4 MiB, since a Parquet column may
end soon.
"""

AHEAD_SEGMENTS = 2

NEAR_BYTES = 2 * 1024 * 1024
"""The distance within which concurrent kernel reads count as sequential."""

MAX_RUNS = 16
"""The maximum number of sequential read streams that are prefetched at once. Each uses about 16
MiB.
"""


class ReadAhead:
    """The read-ahead cache for all files of a mount."""

    def __init__(self) -> None:
        self._runs: list[_Run] = []  # least recently used first

    async def read(self, content: Content, offset: int, length: int) -> list[memoryview]:
        """Return a byte range of the file version `content` as a list of buffers, using prefetched
        data if the read is sequential.
        """
        end = min(offset + length, content.stat.size)
        if offset >= end:
            return []
        for run in reversed(self._runs):
            if run.content is content and run.is_sequential(offset):
                break
        else:
            self._runs.append(_Run(content, end))
            if len(self._runs) > MAX_RUNS:
                self._runs.pop(0).close()
            return await content.pieces(offset, end - offset)
        self._runs.remove(run)
        self._runs.append(run)
        try:
            return await run.read(offset, end)
        except GridError:
            if run not in self._runs:  # the run was closed, which cancelled its fetches
                return await content.pieces(offset, end - offset)
            self._end([run])  # the next read starts a new run
            raise

    def forget(self, content: Content) -> None:
        """Discard the prefetched data of a file version that is no longer read."""
        self._end([run for run in self._runs if run.content is content])

    def _end(self, runs: list[_Run]) -> None:
        for run in runs:
            if run in self._runs:
                self._runs.remove(run)
                run.close()


class _Run:
    """One stream of sequential reads through a file, with the data prefetched for it.

    :param at: the offset that the reader has reached.
    """

    def __init__(self, content: Content, at: int) -> None:
        self.content = content
        self._first = self._next = at  # the range that is cached or being fetched
        self._bytes = FIRST_BYTES
        self._segments: deque[_Segment] = deque()

    def is_sequential(self, offset: int) -> bool:
        return self._first <= offset <= self._next + NEAR_BYTES

    async def read(self, offset: int, end: int) -> list[memoryview]:
        while self._next < self.content.stat.size and (
            self._next < end or self._ahead_of(end) < AHEAD_SEGMENTS
        ):
            self._fetch_next()
        while self._segments[0].end + NEAR_BYTES <= offset if self._segments else False:
            self._first = self._segments.popleft().end
        pieces: list[memoryview] = []
        for segment in [one for one in self._segments if one.start < end and offset < one.end]:
            pieces += await segment.read(offset, end)
        return pieces

    def close(self) -> None:
        for segment in self._segments:
            segment.close()

    def _ahead_of(self, end: int) -> int:
        return sum(one.start >= end for one in self._segments)

    def _fetch_next(self) -> None:
        start, size = self._next, self.content.stat.size
        # Align segments to their size, so that most lie within one chunk.
        self._next = min(size, start - start % self._bytes + self._bytes)
        self._segments.append(_Segment(self.content, start, self._next))
        self._bytes = min(2 * self._bytes, SEGMENT_BYTES)


class _Segment:
    """A range of a file that is cached or being fetched."""

    def __init__(self, content: Content, start: int, end: int) -> None:
        self.start = start
        self.end = end
        self._outcome: list[memoryview] | GridError | None = None
        self._waiting: list[Deferred[None]] = []
        self._fetching = Deferred.fromCoroutine(content.pieces(start, end - start))
        self._fetching.addBoth(self._on_fetched)

    async def read(self, offset: int, end: int) -> list[memoryview]:
        """Return the bytes of this prefetched range between the file offsets `offset` and `end`,
        waiting for them to arrive if necessary.
        """
        if self._outcome is None:
            waiting: Deferred[None] = Deferred()
            self._waiting.append(waiting)
            await waiting
        if isinstance(self._outcome, GridError):
            raise self._outcome.about(self._outcome.subject)
        assert self._outcome is not None
        found, at = [], self.start
        for piece in self._outcome:
            if wanted := piece[max(0, offset - at) : max(0, end - at)]:
                found.append(wanted)
            at += len(piece)
        return found

    def close(self) -> None:
        """Cancel the prefetch of this file range, unless a reader is waiting for it."""
        if not self._waiting:
            self._fetching.cancel()

    def _on_fetched(self, outcome: list[memoryview] | Failure) -> None:
        if not isinstance(outcome, Failure):
            self._outcome = outcome
        elif isinstance(outcome.value, GridError):
            self._outcome = outcome.value
        else:
            self._outcome = GridError("the read was interrupted")
        waiting, self._waiting = self._waiting, []
        for one in waiting:
            if not one.called:
                one.callback(None)
