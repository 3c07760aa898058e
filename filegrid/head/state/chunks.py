"""Read-only queries on chunks and on the contents (file versions) that reference them."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import NamedTuple

from filegrid.errors import ContentCollected
from filegrid.head.state import inline_view, policies, snapshot, stored_backups
from filegrid.head.state.extents import decode_position, first_extent
from filegrid.head.state.inline import ChunkKey, InlineData
from filegrid.head.state.nodes import names_to, origin_path
from filegrid.head.state.redundancy_scheme import (
    UNREFERENCED,
    RedundancyScheme,
    decode_scheme,
)
from filegrid.head.state.rows import MAX_VARIABLES
from filegrid.model import Chunk, ChunkId, ContentId, Digest, Extent, join_path
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin
from filegrid.storage.backup_file import STORED_AS

_COUNT = "SELECT chunk_count, node FROM contents WHERE content_id = ?"
_ORIGIN = """SELECT id, chunk_bytes, chunk_count, replication, mtime_ms
    FROM contents JOIN nodes ON id = node WHERE contents.content_id = ?"""
_PAGE = """SELECT chunk_id, length, digest FROM chunks
    WHERE content_id = ? AND position >= ? ORDER BY position LIMIT ?"""
_EXTENTS = """SELECT position, chunk_id, length, digest FROM chunks
    WHERE content_id = ? AND position >= ? AND position < ? ORDER BY position"""
_CHUNK = """SELECT chunk_id, length, chunks.digest, content_id, position, replication
    FROM chunks JOIN contents USING (content_id)
    WHERE chunk_id = ? ORDER BY replication DESC, content_id LIMIT 1"""
_RELEASED = """SELECT chunk_id, length, digest, released_ms FROM released
    WHERE chunk_id = ? AND collected = 0"""
_CHUNKS_OF = """SELECT chunk_id, length, chunks.digest, content_id, position, max(replication)
    FROM chunks INDEXED BY chunks_by_id CROSS JOIN contents USING (content_id)
    WHERE chunk_id IN ({}) GROUP BY chunk_id"""
_RELEASED_OF = """SELECT chunk_id, length, digest, released_ms FROM released
    WHERE chunk_id IN ({}) AND collected = 0"""
_CONTENTS_OF = """SELECT DISTINCT content_id, node
    FROM chunks INDEXED BY chunks_by_id CROSS JOIN contents USING (content_id)
    WHERE chunk_id = ? ORDER BY content_id"""
_FOLDERS_OF = """SELECT DISTINCT parent
    FROM chunks INDEXED BY chunks_by_id CROSS JOIN contents USING (content_id)
    CROSS JOIN nodes ON id = node WHERE chunk_id = ?"""
_SWEEP = """SELECT chunk_id, length, chunks.digest, content_id, position, max(replication)
    FROM chunks INDEXED BY chunks_by_id CROSS JOIN contents USING (content_id)
    WHERE chunk_id > ? GROUP BY chunk_id ORDER BY chunk_id LIMIT ?"""
_IDS = """SELECT DISTINCT chunk_id FROM chunks INDEXED BY chunks_by_id
    WHERE chunk_id > ? ORDER BY chunk_id LIMIT ?"""
_RELEASED_BEFORE = """SELECT chunk_id, length, digest FROM released
    WHERE released_ms < ? AND collected = 0 ORDER BY released_ms, chunk_id LIMIT ?"""
_RELEASED_SUM = """SELECT count(*), total(length) FROM
    (SELECT length FROM released WHERE collected = 0 LIMIT ?)"""

MAX_SUMMED = 100_000
"""The most unreferenced chunks counted for status. The index scan takes tens of milliseconds."""


class ChunkRecord(NamedTuple):
    """A chunk that is referenced, or unreferenced but not yet garbage-collected."""

    chunk: Chunk
    content_id: ContentId
    """The id of one file version that references the chunk; empty if none does."""
    position: int
    """The position in the `chunks` table; see :mod:`.extents`."""
    scheme: RedundancyScheme
    """The highest redundancy that any file version requires of the chunk, or UNREFERENCED."""
    released_ms: int | None
    """The log time at which the last reference to the chunk was purged."""

    @property
    def chunk_index(self) -> int:
        """The index of this chunk in its file. For an extent (a piece appended to a chunk), the
        index of that chunk.
        """
        return decode_position(self.position)[0]


class ChunkView:
    """The chunk queries of :class:`.view.NamespaceView`."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._readers = database
        self._inline: Mapping[bytes, InlineData] = {}  # see inline.py

    @property
    def reads(self) -> sqlite3.Connection:
        """The read connection to the metadata database, which sees all applied log entries."""
        return self._readers

    def moment(self) -> AbstractContextManager[None]:
        """Return a read transaction, which gives a consistent snapshot of the metadata database."""
        reads = self.reads
        return nullcontext() if reads.in_transaction else snapshot.moment(reads)

    def manifest(self, content_id: bytes, first: int, limit: int) -> tuple[list[Chunk], bool]:
        """Return a page of a manifest from chunk `first` on, and whether more chunks follow.

        :raises ContentCollected: if the content is unknown or partly purged (R19).
        """
        with self.moment():
            row = self.reads.execute(_COUNT, (content_id,)).fetchone()
            count = row[0] if row else 0
            expected = max(0, min(limit, count - first))
            rows = self.reads.execute(_PAGE, (content_id, min(first, count), expected)).fetchall()
            chunks = [
                Chunk(chunk_id, size, digest, () if chunk_id else self._extents(content_id, index))
                for index, (chunk_id, size, digest) in enumerate(rows, first)
            ]
        if row is None or len(rows) < expected:
            raise ContentCollected(
                "this version of the file no longer exists", advice="open the file again"
            )
        return chunks, first + expected < count

    def data_of(self, content_id: bytes, index: int) -> bytes | None:
        """Return a chunk's inline data, or None if it has been flushed or purged."""
        return inline_view.data_of(self.reads, self._inline, (content_id, index))

    def inline_in_memory(self, content_id: bytes) -> InlineData | None:
        """Return a file version's inline data if it is in memory, without querying the database."""
        return self._inline.get(content_id)

    def unflushed_keys(self, content_id: bytes | None = None) -> list[ChunkKey]:
        """Return the keys of the inline chunks that are not yet on chunk servers.

        :param content_id: the file version to restrict the result to; None for all.
        """
        if content_id is not None:
            return inline_view.keys_of(self.reads, self._inline, content_id)
        return inline_view.keys(self.reads, self._inline)

    def unflushed(self, keys: Sequence[ChunkKey]) -> list[inline_view.UnflushedChunk]:
        """Return those of the given inline chunks that are not yet on chunk servers."""
        with self.moment():
            return inline_view.unflushed_chunks(self.reads, self._inline, keys)

    def _extents(self, content_id: bytes, index: int) -> tuple[Extent, ...]:
        places = (content_id, first_extent(index), first_extent(index + 1))
        return tuple(
            Extent(decode_position(position)[1] or 0, Chunk(chunk_id, length, digest))
            for position, chunk_id, length, digest in self.reads.execute(_EXTENTS, places)
        )

    def chunk(self, chunk_id: bytes) -> ChunkRecord | None:
        """Return a chunk's record, or None if the chunk is unknown, belongs to an uncommitted
        upload, or has been garbage-collected.
        """
        with self.moment():
            row = self.reads.execute(_CHUNK, (chunk_id,)).fetchone()
            if row is not None:
                return _record(row)
            row = self.reads.execute(_RELEASED, (chunk_id,)).fetchone()
        return _released(row) if row is not None else None

    def records(self, chunk_ids: Sequence[bytes]) -> dict[ChunkId, ChunkRecord]:
        """Return the records of many chunks, omitting those that are unknown, belong to an
        uncommitted upload, or have been garbage-collected.
        """
        found: dict[ChunkId, ChunkRecord] = {}
        with self.moment():
            for start in range(0, len(chunk_ids), MAX_VARIABLES):
                ids = chunk_ids[start : start + MAX_VARIABLES]
                marks = ",".join("?" * len(ids))
                for row in self.reads.execute(_RELEASED_OF.format(marks), ids):
                    found[row[0]] = _released(row)
                for row in self.reads.execute(_CHUNKS_OF.format(marks), ids):
                    found[row[0]] = _record(row)
        return found

    def contents_of(self, chunk_id: bytes) -> list[tuple[ContentId, str]]:
        """Return the id and path of each file version that references a chunk.

        The path is empty for a version in the trash.
        """
        with self.moment():
            found = self.reads.execute(_CONTENTS_OF, (chunk_id,)).fetchall()
            names = [names_to(self.reads, node) for _, node in found]
        return [
            (ContentId(row[0]), join_path(way) if way is not None else "")
            for row, way in zip(found, names, strict=True)
        ]

    def wants_racks(self, chunk_id: bytes, known: dict[int, bool]) -> bool:
        """Return whether any file that references a chunk requires replicas in separate racks.

        :param known: a cache of the answer by folder. A file can have hundreds of copies, all in
            the same folders.
        """
        with self.moment():
            for (folder,) in self.reads.execute(_FOLDERS_OF, (chunk_id,)):
                if folder not in known:
                    spread = policies.effective(self.reads, folder).spread
                    known[folder] = spread != wire.SPREAD_HOST
                if known[folder]:
                    return True
        return False

    def chunks_after(self, chunk_id: bytes, limit: int) -> list[ChunkRecord]:
        """Return a page of distinct referenced chunks, sorted by id."""
        return [_record(row) for row in self.reads.execute(_SWEEP, (chunk_id, limit))]

    def chunk_ids_after(self, chunk_id: bytes, limit: int) -> list[ChunkId]:
        """Return a page of referenced chunk ids, which is much faster than their records."""
        return [row[0] for row in self.reads.execute(_IDS, (chunk_id, limit))]

    def released_before(self, log_time_ms: int, limit: int) -> list[Chunk]:
        """Return chunks unreferenced before a log time and not yet collected, oldest first."""
        rows = self.reads.execute(_RELEASED_BEFORE, (log_time_ms, limit))
        return [Chunk(id=ChunkId(row[0]), length=row[1], digest=Digest(row[2])) for row in rows]

    def count_released(self) -> tuple[int, int]:
        """Return the number and size of chunks awaiting garbage collection, up to `MAX_SUMMED`."""
        count, size = self.reads.execute(_RELEASED_SUM, (MAX_SUMMED,)).fetchone()
        return count, int(size)

    # Paths and origins

    def path_of(self, content_id: bytes) -> str:
        """Return the current path of a file version, or "" if it is trashed or purged."""
        with self.moment():
            row = self.reads.execute(_COUNT, (content_id,)).fetchone()
            return self._path_to(row[1]) if row else ""

    def _path_to(self, node: int) -> str:
        """Return the path of a file or folder, or "" if it is trashed. A metadata backup stored in
        the grid has no path, and gets the placeholder `STORED_AS`.
        """
        names = names_to(self.reads, node)
        if names is not None:
            return join_path(names)
        return STORED_AS if stored_backups.is_backup(self.reads, node) else ""

    def origin(self, record: ChunkRecord) -> ChunkOrigin:
        """Return the description of a chunk's file that is stored with each replica: the path,
        version, chunk layout and the chunk's position.
        """
        index, start = decode_position(record.position)
        origin = ChunkOrigin(content_id=record.content_id, index=index)
        with self.moment():
            row = self.reads.execute(_ORIGIN, (record.content_id,)).fetchone()
            if row is None:
                return origin
            origin.path = origin_path(self._path_to(row[0]))
            if start is not None:
                self._describe_extent(origin, start)
        _, origin.chunk_bytes, origin.chunk_count, origin.replication, origin.written_ms = row
        return origin

    def _describe_extent(self, origin: ChunkOrigin, start: int) -> None:
        page = self.reads.execute(_PAGE, (origin.content_id, origin.index, 1)).fetchone()
        if page is not None:
            _, length, digest = page
            origin.start = start
            origin.whole.MergeFrom(wire.ChunkRef(length=length, digest=digest))
            for part in self._extents(origin.content_id, origin.index):
                if part.start < start:
                    origin.before.add(start=part.start, chunk_id=part.chunk.id)


def _record(row: tuple[ChunkId, int, Digest, ContentId, int, int]) -> ChunkRecord:
    chunk_id, length, digest, content_id, position, replication = row
    chunk = Chunk(chunk_id, length, digest)
    return ChunkRecord(chunk, content_id, position, decode_scheme(replication), released_ms=None)


def _released(row: tuple[ChunkId, int, Digest, int]) -> ChunkRecord:
    chunk_id, length, digest, released_ms = row
    chunk = Chunk(chunk_id, length, digest)
    return ChunkRecord(chunk, ContentId(b""), 0, UNREFERENCED, released_ms=released_ms)
