"""Read a range of one chunk of a file, whether the chunk is stored whole, stored in several pieces
(extents), or sent inline by the head.
"""

from __future__ import annotations

from filegrid.client.read.chunk_reader import ChunkReader
from filegrid.client.read.manifest import ExtentsMerged, LocatedChunk, Manifest
from filegrid.client.servers.context import ClientContext
from filegrid.model import ChunkLayout


class SpanReader:
    """A reader of a byte range within one chunk of a file. It returns inline data directly, and
    reads each stored piece of the chunk with a :class:`ChunkReader`.

    :param path: the file's path, for error messages.
    :param index: the chunk's index in the file.
    """

    def __init__(
        self,
        context: ClientContext,
        manifest: Manifest,
        path: str,
        index: int,
        start: int,
        end: int,
    ) -> None:
        self._context = context
        self._manifest = manifest
        self._path = path
        self._index = index
        self._at = start
        self._end = end
        self._reader: ChunkReader | None = None

    async def batch(self) -> list[memoryview]:
        """Return the next bytes as one or more pieces, or an empty list at the end."""
        while self._at < self._end:
            if self._reader is None:
                placed = await self._manifest.placed(self._index)
                if placed.layout is ChunkLayout.INLINE:
                    given, self._at = memoryview(placed.data)[self._at : self._end], self._end
                    return [given]
                self._reader = self._read(placed)
            try:
                pieces = await self._reader.batch()
            except ExtentsMerged:
                pieces = []
            if pieces:
                self._at += sum(len(piece) for piece in pieces)
                return pieces
            self._reader = None
        return []

    def close(self) -> None:
        """Cancel the read."""
        if self._reader is not None:
            self._reader.close()

    def _read(self, placed: LocatedChunk) -> ChunkReader:
        place = (self._context, self._manifest, self._path, self._index)
        for part, end in placed.ranges():
            if self._at < end:
                start, stop = self._at - part.start, min(self._end, end) - part.start
                return ChunkReader(*place, start, stop, part.chunk.id)
        return ChunkReader(*place, self._at, self._end)
