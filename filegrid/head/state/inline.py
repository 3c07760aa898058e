"""Inline data: the contents of small files, held by the heads until they are flushed.

Inline data travels in the command that publishes the file, so it is on the disks of a majority of
heads when the write is acknowledged. The file's chunk has an ordinary row with a length and digest,
but no id and no extents. In the background the leader flushes the data to chunk servers, and the
row then gets the id of the stored chunk.

Flushing takes seconds, and the log holds the data meanwhile. Unflushed data therefore stays in
memory, and is written to the database only before the log is truncated or the database is copied.
On startup, data missing from the database is replayed from the log
(:mod:`filegrid.head.inline.replay`).
"""

from __future__ import annotations

import sqlite3
from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from filegrid.errors import InvalidRequest, NotInline
from filegrid.head.state.extents import first_extent
from filegrid.head.state.rows import Row, read_rows, write_rows
from filegrid.head.state.schema import RegisterFile
from filegrid.model import MAX_INLINE_BYTES, Chunk
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.journal_pb2 import Entry

ChunkKey = tuple[bytes, int]
"""A content id and the index of one of its chunks."""


class InlineData(NamedTuple):
    """A file's inline data, detached from its protobuf message, which uses twice the memory."""

    data: bytes
    digest: bytes
    log_index: int
    """The index of the log entry that carried the data."""


class InlineLookup(ChainMap[bytes, InlineData]):
    """A view of in-memory inline data that one thread can read while another applies log
    entries.
    """

    def get(self, key: bytes, default: Any = None) -> Any:
        """Return a file version's inline data, looking once in each map. ChainMap.get looks twice,
        and another thread could remove the key in between.
        """
        in_memory, taken = self.maps
        return in_memory.get(key) or taken.get(key, default)


_ADD = "INSERT INTO inline VALUES (ROWS)"
_LENGTH = "SELECT length(data) FROM inline WHERE content_id = ? AND position = ?"
_DROP = "DELETE FROM inline WHERE content_id = ? AND position = ?"
_SHARE = """WITH shared(new, source, more, count) AS (VALUES (ROWS))
    INSERT INTO inline SELECT new, position + more, data
    FROM shared CROSS JOIN inline ON content_id = source AND position < count"""
_SHARED_LENGTHS = """WITH shared(new, source, more, count) AS (VALUES (ROWS))
    SELECT length(data) FROM shared CROSS JOIN inline ON content_id = source AND position < count"""
_WRITTEN = """SELECT content_id, position FROM inline
    WHERE (content_id, position) IN (SELECT * FROM (VALUES (ROWS)))"""  # without SELECT: a scan
_CHUNKS = """SELECT content_id, position, length, digest FROM chunks
    WHERE (content_id, position) IN (SELECT * FROM (VALUES (ROWS)))"""
_SET_FLUSHED = "INSERT OR REPLACE INTO chunks VALUES (ROWS)"
_DROP_FLUSHED = """DELETE FROM inline
    WHERE (content_id, position) IN (SELECT * FROM (VALUES (ROWS)))"""
_COUNT = "SELECT count(*), ifnull(sum(length(data)), 0) FROM inline"
_MISSING = """SELECT content_id, length, digest FROM chunks
    WHERE content_id IN (ROWS) AND position = 0 AND chunk_id = x''
    AND NOT EXISTS (SELECT 1 FROM inline WHERE inline.content_id = chunks.content_id)"""

_ADD_PLACEHOLDERS = """INSERT INTO inline SELECT content_id, 0, x'' FROM chunks AS one
    WHERE chunk_id = x'' AND position = 0
    AND NOT EXISTS (SELECT 1 FROM inline WHERE inline.content_id = one.content_id)
    AND NOT EXISTS (SELECT 1 FROM chunks
        WHERE content_id = one.content_id AND position >= ?)"""
_LOST = "SELECT content_id, position FROM inline WHERE data = x''"
_DROP_LOST = "DELETE FROM inline WHERE data = x''"
_NAME_LOST = """UPDATE chunks SET chunk_id = content_id
    WHERE (content_id, position) IN (SELECT * FROM (VALUES (ROWS)))"""
"""The statement that gives a lost chunk its content's id. That id is unique, because chunk and
content ids come from one counter and a content has at most one such chunk.
"""


class InlineStore:
    """The store of unflushed inline data, modified within the caller's transaction.

    :ivar in_memory: the data that is not in the database, by content id. Each has one chunk.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        self.in_memory: dict[bytes, InlineData] = {}
        self._added: list[bytes] = []  # added in this transaction; `_taken` holds the removed
        self._taken: dict[bytes, InlineData] = {}
        self.readable = InlineLookup(self.in_memory, self._taken)
        """The inline data for readers that see the database as it was before this transaction."""

    @property
    def _has_written(self) -> bool:
        """Whether the database holds any inline data."""
        return self._registers.now.inline_contents > len(self.in_memory)

    def add(self, content_id: bytes, inline: InlineData) -> None:
        self.in_memory[content_id] = inline
        self._added.append(content_id)
        self._count(1, len(inline.data))

    def share(self, shared: Sequence[Row]) -> None:
        """Copy the inline data of existing file versions to a new version that reuses their chunks.

        :param shared: rows of (new version, source version, chunk offset in the new version, number
            of leading source chunks to copy).
        """
        if self._registers.now.inline_contents:
            self.write([source for _, source, _, count in shared if count])
            for (length,) in list(read_rows(self._database, _SHARED_LENGTHS, shared)):
                self._count(1, length)
            write_rows(self._database, _SHARE, shared)

    def drop(self, content_id: bytes, position: int) -> bool:
        """Delete a chunk's inline data, and return whether it had any."""
        if position == 0 and content_id in self.in_memory:
            self._count(-1, -len(self._take(content_id).data))
            return True
        if not self._has_written:
            return False
        found = self._database.execute(_LENGTH, (content_id, position)).fetchall()
        for (length,) in found:
            self._database.execute(_DROP, (content_id, position))
            self._count(-1, -length)
        return bool(found)

    def mark_flushed(self, stored: Mapping[ChunkKey, Chunk]) -> list[ChunkKey]:
        """Replace inline data with the chunks that were flushed to chunk servers.

        :returns: the keys that were still inline and whose length and digest matched.
        """
        in_memory = {key for key in stored if key[1] == 0 and key[0] in self.in_memory}
        others = [key for key in stored if key not in in_memory] if self._has_written else []
        here = in_memory.union(read_rows(self._database, _WRITTEN, others))
        chunks = set(read_rows(self._database, _CHUNKS, [one for one in stored if one in here]))
        flushed = [one for one, new in stored.items() if (*one, new.length, new.digest) in chunks]
        write_rows(self._database, _SET_FLUSHED, [(*one, *stored[one][:3]) for one in flushed])
        for key in flushed:
            if key in in_memory:
                self._take(key[0])
        write_rows(self._database, _DROP_FLUSHED, [one for one in flushed if one not in in_memory])
        self._count(-len(flushed), -sum(stored[key].length for key in flushed))
        return flushed

    def write(self, content_ids: Iterable[bytes] | None = None) -> None:
        """Move the inline data of these file versions, or of all, from memory to the database."""
        wanted = self.in_memory if content_ids is None else self.in_memory.keys() & content_ids
        rows = [(one, 0, self._take(one).data) for one in sorted(wanted)]
        write_rows(self._database, _ADD, rows)

    def _take(self, content_id: bytes) -> InlineData:
        taken = self._taken[content_id] = self.in_memory[content_id]
        del self.in_memory[content_id]  # delete last, so that readers always find it
        return taken

    def _count(self, contents: int, size: int) -> None:
        now = self._registers.now
        now.inline_contents += contents
        now.inline_bytes += size

    # Replay from the log after a restart

    def count_missing(self) -> int:
        """Return the number of inline chunks that are neither in the database nor in memory."""
        written, _ = self._database.execute(_COUNT).fetchone()
        return int(self._registers.now.inline_contents - written - len(self.in_memory))

    def replay(self, entries: Iterable[Entry]) -> int:
        """Restore missing inline data from the log entries that carried it.

        :returns: the number of contents restored.
        """
        carried = [(one.command.publish, one.index) for one in entries]
        # A client that got no response may have sent the same command again.
        carried = [(one, index) for one, index in carried if one.content_id not in self.in_memory]
        keys = [(one.content_id,) for one, _ in carried if one.data_digest]
        missing = set(read_rows(self._database, _MISSING, keys))
        # A rejected command may have named the same content, so match the size and digest. The size
        # matters because the digest of a chunk with extents is supplied by its writer, unchecked.
        found = {
            one.content_id: InlineData(one.data, one.data_digest, index)
            for one, index in carried
            if (one.content_id, one.size, one.data_digest) in missing
        }
        self.in_memory.update(found)
        return len(found)

    def add_placeholders(self) -> None:
        """Insert empty placeholders for lost inline data, so that later log entries can be applied.

        Some of those entries may show that the data had been flushed to chunk servers.
        """
        self.write()
        self._database.execute(_ADD_PLACEHOLDERS, (first_extent(0),))

    def mark_lost(self) -> int:
        """Mark inline data that could not be recovered as lost, with chunk ids that no server has.

        :returns: the number of lost chunks.
        """
        self.write()
        lost = self._database.execute(_LOST).fetchall()
        self._database.execute(_DROP_LOST)
        write_rows(self._database, _NAME_LOST, lost)
        now = self._registers.now
        now.inline_contents, now.inline_bytes = self._database.execute(_COUNT).fetchone()
        now.chunks += len(lost)
        return len(lost)

    # Transactions

    def end(self) -> None:
        """Clear the record of in-memory changes once the transaction has been committed."""
        self._added.clear()
        self._taken.clear()

    def forget(self) -> None:
        """Undo the changes to in-memory inline data after a transaction rollback."""
        self.in_memory.update(self._taken)
        for content_id in self._added:
            self.in_memory.pop(content_id, None)
        self.end()


def check_inline(publish: wire.Publish, replication: int) -> None:
    """Validate a file write with inline data, which must be the file's only chunk.

    The leader has already verified the data against its digest.

    :raises NotInline: if the file requires more replicas than the heads can provide.
    """
    others = publish.chunks or publish.first_index or publish.inherited_chunks or publish.kept_bytes
    if others or not 0 < publish.size <= MAX_INLINE_BYTES:
        raise InvalidRequest(
            "inline data must be the entire contents of a small file", publish.path
        )
    if replication > publish.most_replicas:
        raise NotInline("the file needs more replicas than inline storage provides", publish.path)
