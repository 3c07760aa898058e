"""A version of a file that somebody here is making, and nobody else sees yet."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from filegrid.client.edit.byte_ranges import ByteRanges
from filegrid.client.edit.scratch import Scratch
from filegrid.runtime import Bytes, Threads

T = TypeVar("T")

SMALL_BYTES = 256 * 1024
"""What is copied about as soon as a thread begins to."""

PIECE_BYTES = 4 * 1024 * 1024
"""Read at once of what is copied from the grid."""


class Draft:
    """The bytes of a version in the grid, with what was changed since.

    :param base_bytes: the length of that version.
    :param read_base: reads it.
    :ivar base_bytes: so many bytes at its beginning count yet; those behind them are zero, where
        nobody has written.
    :ivar is_anew: whether nothing of that version is wanted, as it was cut off at its start; of an
        empty one, too: `> stamp` makes it a new one.
    :ivar written: what was written since.
    :ivar held: what lies in the scratch file.
    :ivar gone: what was written and is in the grid alone, where nobody can read it yet.
    """

    def __init__(
        self,
        base_bytes: int,
        read_base: Callable[[int, int], Awaitable[bytes]],
        threads: Threads,
    ) -> None:
        self.size = self.base_bytes = self._first_size = base_bytes
        self.is_anew = False
        self.written = ByteRanges()
        self.held = ByteRanges()
        self.gone = ByteRanges()
        self.scratch = Scratch()
        self._read_base = read_base
        self._threads = threads

    @property
    def is_changed(self) -> bool:
        return (
            self.is_anew
            or bool(self.written)
            or not self.size == self.base_bytes == self._first_size
        )

    @property
    def goes_on(self) -> bool:
        """Whether all that was written follows what is there, without a gap: as in a new file that
        is written from its start to its end, and in one that is appended to."""
        if len(self.written) > 1 or self.base_bytes not in (0, self._first_size):
            return False
        return [*self.written] == [(self.base_bytes, self.size)][: self.size > self.base_bytes]

    async def write(self, data: Bytes, offset: int) -> None:
        await self._keep(data, offset)
        self.written.add(offset, offset + len(data))
        self.size = max(self.size, offset + len(data))

    def truncate(self, size: int) -> None:
        """Cut it off there, or add zeros up to there."""
        for ranges in (self.written, self.held):
            ranges.cut(size, max(self.size, size))
        self.base_bytes = min(self.base_bytes, size)
        self.is_anew |= size == 0
        self.size = size

    def follow(self, size: int) -> None:
        """What this was at some moment is a version of so many bytes in the grid now, and the one
        that counts as that before."""
        self._first_size = size
        self.is_anew = False
        if self.gone:  # nothing before its end can have been changed since
            for ranges in (self.written, self.held):
                ranges.cut(0, size)
            self.gone = ByteRanges()
            self.base_bytes = size

    async def read(self, offset: int, length: int) -> bytes:
        """Up to `length` bytes; fewer only at the end."""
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
        """Bring all of this range into the scratch file."""
        for at, until, is_held in [*self.held.split(start, end)]:
            while not is_held and at < until:
                piece = await self.read(at, min(until - at, PIECE_BYTES))
                await self._keep(piece, at)
                at += len(piece)

    def let_go(self, start: int, end: int) -> None:
        """Of what was not written here no copy is needed any more."""
        for at, until, is_written in [*self.written.split(start, end)]:
            if not is_written:
                self.held.cut(at, until)
                self.scratch.drop(at, until)

    def forget(self, start: int, end: int) -> None:
        """The grid has this."""
        self.gone.add(start, end)
        self.held.cut(start, end)
        self.scratch.drop(start, end)

    def close(self) -> None:
        self.scratch.close()

    async def _keep(self, data: Bytes, offset: int) -> None:
        await self._run(len(data), self.scratch.write, data, offset)
        self.held.add(offset, offset + len(data))

    async def _run(self, length: int, work: Callable[..., T], *arguments: object) -> T:
        """Work on so many bytes of the scratch file."""
        if length <= SMALL_BYTES:
            return work(*arguments)
        return await self._threads.run(work, *arguments)
