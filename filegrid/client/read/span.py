"""A range of one chunk of a file, also where that chunk is made of parts."""

from __future__ import annotations

from filegrid.client.read.chunk_reader import ChunkReader
from filegrid.client.read.manifest import MadeWhole, Manifest, Placed
from filegrid.client.servers.context import Context
from filegrid.model import ChunkLayout


class Span:
    """Verified bytes in order, each part read as :class:`ChunkReader` reads a chunk.

    :param path: of the file, for errors.
    :param index: which of its chunks.
    """

    def __init__(
        self, context: Context, manifest: Manifest, path: str, index: int, start: int, end: int
    ) -> None:
        self._context = context
        self._manifest = manifest
        self._path = path
        self._index = index
        self._at = start
        self._end = end
        self._reader: ChunkReader | None = None

    async def batch(self) -> list[memoryview]:
        """As :meth:`ChunkReader.batch`."""
        while self._at < self._end:
            if self._reader is None:
                placed = await self._manifest.placed(self._index)
                if placed.layout is ChunkLayout.INLINE:
                    given, self._at = memoryview(placed.data)[self._at : self._end], self._end
                    return [given]
                self._reader = self._read(placed)
            try:
                pieces = await self._reader.batch()
            except MadeWhole:
                pieces = []
            if pieces:
                self._at += sum(len(piece) for piece in pieces)
                return pieces
            self._reader = None
        return []

    def close(self) -> None:
        """Nothing more is wanted."""
        if self._reader is not None:
            self._reader.close()

    def _read(self, placed: Placed) -> ChunkReader:
        place = (self._context, self._manifest, self._path, self._index)
        for part, end in placed.ranges():
            if self._at < end:
                start, stop = self._at - part.start, min(self._end, end) - part.start
                return ChunkReader(*place, start, stop, part.chunk.id)
        return ChunkReader(*place, self._at, self._end)
