"""One version of a file, open for reading."""

from __future__ import annotations

from functools import cached_property

from twisted.internet.interfaces import IReactorTime

from filegrid.client.read.manifest import Manifest
from filegrid.client.read.reader import AHEAD_BYTES, SEGMENT_BYTES, Reader
from filegrid.client.read.span import SpanReader
from filegrid.client.servers.context import ClientContext
from filegrid.client.stat import Stat
from filegrid.errors import IsAFolder
from filegrid.model import digests_of
from filegrid.protocol.wire import head_pb2 as wire


class Content:
    """One version of a file, open for reading; get one from `GridClient.open_read`.

    It remains the same version even if the path is replaced or removed (R19).

    :ivar stat: the :class:`Stat` of the version.
    :ivar given: the verified content of a small file, if the head sent it with the lookup.
        Otherwise None, and a read fetches the data or raises the error.
    :ivar takes_parts: whether the head allows an append to store its data as an extent, a
        separately stored piece of the last chunk.
    :param first_page: the first page of the manifest (the list of chunks), if it is already known.
    """

    def __init__(
        self, context: ClientContext, stat: Stat, first_page: wire.ManifestPage | None = None
    ) -> None:
        self.stat = stat
        self.takes_parts = False
        self.given = _inline_content(stat, first_page)
        self._context = context
        self._first_page = first_page

    @cached_property
    def manifest(self) -> Manifest:
        """The list of the file's chunks and their locations. It is created lazily, because small
        files whose data came with the lookup rarely need it.
        """
        return Manifest(self._context.session, self.stat, self._first_page, takes_data=True)

    @property
    def clock(self) -> IReactorTime:
        """The clock that times the reads."""
        return self._context.runtime.clock

    async def pread(self, offset: int, length: int) -> bytes:
        """Read up to `length` bytes at `offset`; fewer only at the end of the file.

        :raises IntegrityError: if every replica of a chunk is corrupt.
        :raises Unavailable: if no replica could be read within the timeout.
        :raises ContentCollected: if this version has been purged.
        """
        return b"".join(await self.pieces(offset, length))

    async def pieces(self, offset: int, length: int) -> list[memoryview]:
        """Read up to `length` bytes at `offset` as a list of pieces, which avoids a copy."""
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

    def _short_reader(self, offset: int, length: int) -> SpanReader | None:
        """Return a reader without read-ahead if the range is within one chunk and at most
        `SEGMENT_BYTES` long; otherwise return None.
        """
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
        """Return a sequential reader with read-ahead.

        :param offset: the position of the first byte.
        :param length: the maximum number of bytes; None reads to the end of the file.
        :param ahead_bytes: the read-ahead size, a multiple of 128 KiB.
        """
        if offset < 0 or (length is not None and length < 0):
            raise ValueError("offset and length must not be negative")
        end = self.stat.size if length is None else min(self.stat.size, offset + length)
        return Reader(self.chunk_reader, self.stat.chunk_bytes, offset, end, ahead_bytes)

    def chunk_reader(self, index: int, start: int = 0, end: int | None = None) -> SpanReader:
        """Return a reader of chunk `index` from `start` up to `end`, or to the chunk's end."""
        length = min(self.stat.chunk_bytes, self.stat.size - index * self.stat.chunk_bytes)
        return SpanReader(
            self._context,
            self.manifest,
            self.stat.path,
            index,
            start,
            length if end is None else min(end, length),
        )


async def open_content(context: ClientContext, path: str) -> Content:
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


async def look_up(context: ClientContext, path: str) -> Stat:
    """Return the current state of a path.

    :raises NoSuchPath: if the path does not exist.
    """
    return Stat.from_wire(await context.lookups.find(path))


def _inline_content(stat: Stat, page: wire.ManifestPage | None) -> bytes | None:
    """Return a small file's content if the head included all of it in the manifest `page` and it
    matches the file's digest; otherwise return None.
    """
    chunks = page.chunks if page is not None else ()
    data = chunks[0].data if chunks else b""
    if len(data) != stat.size:
        return None
    _, digest = digests_of(data)
    return data if digest.hex() == stat.digest else None
