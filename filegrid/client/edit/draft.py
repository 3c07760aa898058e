"""The unpublished state of a file that is being edited."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from filegrid.client.edit.byte_ranges import ByteRanges
from filegrid.client.edit.scratch import Scratch
from filegrid.runtime import Bytes, Threads

T = TypeVar("T")

SMALL_BYTES = 256 * 1024
"""The largest scratch file access that runs on the reactor, where it is faster than in a thread."""

PIECE_BYTES = 4 * 1024 * 1024
"""The read size for copying data from the grid to the scratch file."""


class Draft:
    """A published version of a file, overlaid with local changes.

    :param base_bytes: the length of the base version.
    :param read_base: reads a range of the base version.
    :ivar base_bytes: the length of the base's prefix that is still valid. Unwritten bytes beyond it
        are zero.
    :ivar discards_base: whether the file was truncated to zero. This applies to an empty base too,
        so that `> stamp` creates a new version.
    :ivar written: the ranges that were written.
    :ivar held: the ranges that are in the scratch file.
    :ivar gone: the written ranges that were uploaded and dropped locally. They cannot be read until
        they are published.
    """

    def __init__(
        self,
        base_bytes: int,
        read_base: Callable[[int, int], Awaitable[bytes]],
        threads: Threads,
    ) -> None:
        self.size = self.base_bytes = self._first_size = base_bytes
        self.discards_base = False
        self.written = ByteRanges()
        self.held = ByteRanges()
        self.gone = ByteRanges()
        self.scratch = Scratch()
        self._read_base = read_base
        self._threads = threads

    @property
    def is_changed(self) -> bool:
        return (
            self.discards_base
            or bool(self.written)
            or not self.size == self.base_bytes == self._first_size
        )

    @property
    def is_sequential(self) -> bool:
        """Whether the unpublished writes form one range that starts at the end of the published
        data, as in an append or a new file.
        """
        if len(self.written) > 1 or self.base_bytes not in (0, self._first_size):
            return False
        return [*self.written] == [(self.base_bytes, self.size)][: self.size > self.base_bytes]

    async def write(self, data: Bytes, offset: int) -> None:
        await self._keep(data, offset)
        self.written.add(offset, offset + len(data))
        self.size = max(self.size, offset + len(data))

    def truncate(self, size: int) -> None:
        """Truncate the file to `size`, or extend it with zeros."""
        for ranges in (self.written, self.held):
            ranges.cut(size, max(self.size, size))
        self.base_bytes = min(self.base_bytes, size)
        self.discards_base |= size == 0
        self.size = size

    def follow(self, size: int) -> None:
        """Base these local edits on the version that an earlier attempt to commit them created.
        That attempt succeeded, but its reply was lost.

        :param size: the length of the version that was published.
        """
        self._first_size = size
        self.discards_base = False
        if self.gone:  # the published range cannot have changed since
            for ranges in (self.written, self.held):
                ranges.cut(0, size)
            self.gone = ByteRanges()
            self.base_bytes = size

    async def read(self, offset: int, length: int) -> bytes:
        """Read up to `length` bytes; fewer only at the end of the file."""
        pieces = []
        for start, end, is_held in self.held.split(offset, min(self.size, offset + length)):
            if is_held:
                pieces.append(await self._run(end - start, self.scratch.read, start, end - start))
                continue
            from_base = max(0, min(end, self.base_bytes) - start)
            if from_base:
                pieces.append(await self._read_base(start, from_base))
            pieces.append(bytes(end - start - from_base))
        return b"".join(pieces)

    async def hold(self, start: int, end: int) -> None:
        """Make a byte range of the edited file available in the local scratch file, copying in any
        parts that are missing.
        """
        for at, until, is_held in [*self.held.split(start, end)]:
            while not is_held and at < until:
                piece = await self.read(at, min(until - at, PIECE_BYTES))
                await self._keep(piece, at)
                at += len(piece)

    def drop_clean(self, start: int, end: int) -> None:
        """Free the local scratch space of the bytes in a range that are only copies of the
        published version. Written bytes are kept.
        """
        for at, until, is_written in [*self.written.split(start, end)]:
            if not is_written:
                self.held.cut(at, until)
                self.scratch.drop(at, until)

    def forget(self, start: int, end: int) -> None:
        """Free the local scratch space of an uploaded byte range, and mark the range as unreadable
        until the new version is published.
        """
        self.gone.add(start, end)
        self.held.cut(start, end)
        self.scratch.drop(start, end)

    def close(self) -> None:
        self.scratch.close()

    async def _keep(self, data: Bytes, offset: int) -> None:
        await self._run(len(data), self.scratch.write, data, offset)
        self.held.add(offset, offset + len(data))

    async def _run(self, length: int, work: Callable[..., T], *arguments: object) -> T:
        """Run a scratch file operation on `length` bytes, in a thread if it is large."""
        if length <= SMALL_BYTES:
            return work(*arguments)
        return await self._threads.run(work, *arguments)
