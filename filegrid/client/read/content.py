"""One version of a file, open for reading."""

from __future__ import annotations

from functools import cached_property

from twisted.internet.interfaces import IReactorTime

from filegrid.client.read.manifest import Manifest
from filegrid.client.read.reader import AHEAD_BYTES, SEGMENT_BYTES, Reader
from filegrid.client.read.span import Span
from filegrid.client.servers.context import Context
from filegrid.client.stat import Stat
from filegrid.errors import IsAFolder
from filegrid.model import digests_of
from filegrid.protocol.wire import head_pb2 as wire


class Content:
    """The version of a file that had the path when it was looked up (R19).

    :ivar stat: of that version.
    :ivar given: all of a short file, where it came along and is what the file's digest says.
        Otherwise None, and reading gets it, or tells what is wrong.
    :ivar takes_parts: whether the head allows an append to add an extent to the last chunk.
    :param first_page: of the manifest, where it is known already.
    """

    def __init__(
        self, context: Context, stat: Stat, first_page: wire.ManifestPage | None = None
    ) -> None:
        self.stat = stat
        self.takes_parts = False
        self.given = _whole(stat, first_page)
        self._context = context
        self._first_page = first_page

    @cached_property
    def manifest(self) -> Manifest:
        """Its chunks; nobody asks for those of a short file that came along."""
        return Manifest(self._context.session, self.stat, self._first_page, takes_data=True)

    @property
    def clock(self) -> IReactorTime:
        """By which it is read."""
        return self._context.runtime.clock

    async def pread(self, offset: int, length: int) -> bytes:
        """The bytes from `offset` on, up to `length`; fewer only at the end of the file.

        :raises IntegrityError: where every replica is corrupt.
        :raises Unavailable: where no replica could be read while the patience lasted.
        :raises ContentCollected: where this version has been removed for good.
        """
        return b"".join(await self.pieces(offset, length))

    async def pieces(self, offset: int, length: int) -> list[memoryview]:
        """As :meth:`pread`, in as many pieces as they come."""
        if self.given is not None and offset >= 0 <= length:
            return [memoryview(self.given)[offset : offset + length]]
        reader = self._short_reader(offset, length) or self.reader(offset, length)
        pieces: list[memoryview] = []
        try:
            while more := await reader.batch():
                pieces += more
        except Exception:
            reader.close()
            raise
        return pieces

    def _short_reader(self, offset: int, length: int) -> Span | None:
        """Of a range within one chunk that is too short to be worth reading ahead."""
        end = min(self.stat.size, offset + length)
        if not 0 <= offset < end <= offset + SEGMENT_BYTES:
            return None
        index, start = divmod(offset, self.stat.chunk_bytes)
        if start + end - offset > self.stat.chunk_bytes:
            return None
        return self.chunk_reader(index, start, start + end - offset)

    def reader(
        self, offset: int = 0, length: int | None = None, *, ahead_bytes: int = AHEAD_BYTES
    ) -> Reader:
        """The bytes from `offset` on in order, up to `length` or to the end of the file.

        :param ahead_bytes: as of :class:`Reader`.
        """
        if offset < 0 or (length is not None and length < 0):
            raise ValueError("offset and length are not negative")
        end = self.stat.size if length is None else min(self.stat.size, offset + length)
        return Reader(self.chunk_reader, self.stat.chunk_bytes, offset, end, ahead_bytes)

    def chunk_reader(self, index: int, start: int = 0, end: int | None = None) -> Span:
        """The bytes of chunk `index` from `start` to before `end`, or to its own end."""
        length = min(self.stat.chunk_bytes, self.stat.size - index * self.stat.chunk_bytes)
        return Span(
            self._context,
            self.manifest,
            self.stat.path,
            index,
            start,
            length if end is None else min(end, length),
        )


async def open_content(context: Context, path: str) -> Content:
    """Open the version that a file has now.

    :raises NoSuchPath: if the path does not exist.
    :raises IsAFolder: if it is a folder.
    """
    opened = await context.lookups.open(path)
    stat = Stat.from_wire(opened.node)
    if stat.is_folder:
        raise IsAFolder("this is a folder", stat.path)
    content = Content(context, stat, opened.page)
    content.takes_parts = opened.takes_parts
    return content


async def look_up(context: Context, path: str) -> Stat:
    """Return the current state of a path.

    :raises NoSuchPath: if the path does not exist.
    """
    return Stat.from_wire(await context.lookups.find(path))


def _whole(stat: Stat, page: wire.ManifestPage | None) -> bytes | None:
    """The contents, where this page has all of them."""
    chunks = page.chunks if page is not None else ()
    data = chunks[0].data if chunks else b""
    if len(data) != stat.size:
        return None
    _, digest = digests_of(data)
    return data if digest.hex() == stat.digest else None
