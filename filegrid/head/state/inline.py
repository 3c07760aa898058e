"""Short contents that live with their names, until they are on chunk servers.

They come in the same command as the publication, and so are on the disks of a majority of the heads
when it is answered. The chunk of such a file has a row like any other, with its length and digest,
but no id and no parts. The leader has the bytes stored in the background, and settles them: the row
gets the id of the stored chunk.

That takes seconds, and the log has the bytes as long. So they are kept in memory, and get into the
database only where the log is about to be cut, or somebody copies the database. Whoever opens a
database that lacks some finds them in the log (:mod:`filegrid.head.inline.replay`).
"""

from __future__ import annotations

import sqlite3
from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from filegrid.errors import InvalidRequest, NotInline
from filegrid.head.state.extents import first_part
from filegrid.head.state.rows import Row, read_rows, write_rows
from filegrid.head.state.schema import RegisterFile
from filegrid.model import MAX_INLINE_BYTES, Chunk
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.journal_pb2 import Entry

Place = tuple[bytes, int]
"""A content, and which of its chunks."""


class Fresh(NamedTuple):
    """Contents without the message that they came in, which takes twice their memory."""

    data: bytes
    digest: bytes
    came_at: int
    """The index of their entry in the log."""


class Readable(ChainMap[bytes, Fresh]):
    """For the thread that reads while another applies, and empties one of the two."""

    def get(self, key: bytes, default: Any = None) -> Any:
        """Looks once into each; the usual one looks again for what it has found."""
        fresh, taken = self.maps
        return fresh.get(key) or taken.get(key, default)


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
_SETTLE = "INSERT OR REPLACE INTO chunks VALUES (ROWS)"
_DROP_SETTLED = """DELETE FROM inline
    WHERE (content_id, position) IN (SELECT * FROM (VALUES (ROWS)))"""
_COUNT = "SELECT count(*), ifnull(sum(length(data)), 0) FROM inline"
_LACKING = """SELECT content_id, length, digest FROM chunks
    WHERE content_id IN (ROWS) AND position = 0 AND chunk_id = x''
    AND NOT EXISTS (SELECT 1 FROM inline WHERE inline.content_id = chunks.content_id)"""

_STAND_IN = """INSERT INTO inline SELECT content_id, 0, x'' FROM chunks AS one
    WHERE chunk_id = x'' AND position = 0
    AND NOT EXISTS (SELECT 1 FROM inline WHERE inline.content_id = one.content_id)
    AND NOT EXISTS (SELECT 1 FROM chunks
        WHERE content_id = one.content_id AND position >= ?)"""
_LOST = "SELECT content_id, position FROM inline WHERE data = x''"
_DROP_LOST = "DELETE FROM inline WHERE data = x''"
_NAME_LOST = """UPDATE chunks SET chunk_id = content_id
    WHERE (content_id, position) IN (SELECT * FROM (VALUES (ROWS)))"""
"""Both kinds of ids come from the same numbers, and each number is used once. No content has two
chunks that are so short."""


class Inline:
    """Changes of them, in the transaction of the caller.

    :ivar fresh: what is not in the database, by content. Each has one chunk.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        self.fresh: dict[bytes, Fresh] = {}
        self._added: list[bytes] = []  # in this transaction, as what was taken out of `fresh`
        self._taken: dict[bytes, Fresh] = {}
        self.readable = Readable(self.fresh, self._taken)
        """For who sees the database as it was before this transaction."""

    @property
    def _has_written(self) -> bool:
        """Whether some are in the database."""
        return self._registers.now.inline_contents > len(self.fresh)

    def add(self, content_id: bytes, came: Fresh) -> None:
        self.fresh[content_id] = came
        self._added.append(content_id)
        self._count(1, len(came.data))

    def share(self, shared: Sequence[Row]) -> None:
        """Copy what contents have here to a new one.

        :param shared: the new one, a source, after how many chunks of the new one it goes, and how
            many of its first chunks do.
        """
        if self._registers.now.inline_contents:
            self.write([source for _, source, _, count in shared if count])
            for (length,) in list(read_rows(self._database, _SHARED_LENGTHS, shared)):
                self._count(1, length)
            write_rows(self._database, _SHARE, shared)

    def drop(self, content_id: bytes, position: int) -> bool:
        """Whether it was here."""
        if position == 0 and content_id in self.fresh:
            self._count(-1, -len(self._take(content_id).data))
            return True
        if not self._has_written:
            return False
        found = self._database.execute(_LENGTH, (content_id, position)).fetchall()
        for (length,) in found:
            self._database.execute(_DROP, (content_id, position))
            self._count(-1, -length)
        return bool(found)

    def settle(self, stored: Mapping[Place, Chunk]) -> list[Place]:
        """Put stored chunks in the places of contents that are here.

        :returns: where that was so, and the stored one had the same bytes.
        """
        fresh = {place for place in stored if place[1] == 0 and place[0] in self.fresh}
        others = [place for place in stored if place not in fresh] if self._has_written else []
        here = fresh.union(read_rows(self._database, _WRITTEN, others))
        chunks = set(read_rows(self._database, _CHUNKS, [one for one in stored if one in here]))
        settled = [one for one, new in stored.items() if (*one, new.length, new.digest) in chunks]
        write_rows(self._database, _SETTLE, [(*one, *stored[one][:3]) for one in settled])
        for place in settled:
            if place in fresh:
                self._take(place[0])
        write_rows(self._database, _DROP_SETTLED, [one for one in settled if one not in fresh])
        self._count(-len(settled), -sum(stored[place].length for place in settled))
        return settled

    def write(self, content_ids: Iterable[bytes] | None = None) -> None:
        """Have these in the database, or all."""
        wanted = self.fresh if content_ids is None else self.fresh.keys() & content_ids
        rows = [(one, 0, self._take(one).data) for one in sorted(wanted)]
        write_rows(self._database, _ADD, rows)

    def _take(self, content_id: bytes) -> Fresh:
        taken = self._taken[content_id] = self.fresh[content_id]
        del self.fresh[content_id]  # only now: it is always in one of the two
        return taken

    def _count(self, contents: int, size: int) -> None:
        now = self._registers.now
        now.inline_contents += contents
        now.inline_bytes += size

    # What only the log has, after a start

    def count_lacking(self) -> int:
        """How many are neither in the database nor in memory."""
        written, _ = self._database.execute(_COUNT).fetchone()
        return int(self._registers.now.inline_contents - written - len(self.fresh))

    def recall(self, entries: Iterable[Entry]) -> int:
        """Take those that are lacking from the entries with which they came.

        :returns: how many these were.
        """
        came = [(one.command.publish, one.index) for one in entries]
        # Whoever got no answer has sent the same again.
        came = [(one, index) for one, index in came if one.content_id not in self.fresh]
        keys = [(one.content_id,) for one, _ in came if one.data_digest]
        lacking = set(read_rows(self._database, _LACKING, keys))
        # Another publication may have named the same content, and been refused. Of a longer chunk,
        # which is made of parts, its writer alone says the digest.
        found = {
            one.content_id: Fresh(one.data, one.data_digest, index)
            for one, index in came
            if (one.content_id, one.size, one.data_digest) in lacking
        }
        self.fresh.update(found)
        return len(found)

    def stand_in(self) -> None:
        """Have those that are lacking in the database without their bytes: what the log goes on to
        say of them holds, and some were on chunk servers by its end."""
        self.write()
        self._database.execute(_STAND_IN, (first_part(0),))

    def give_up(self) -> int:
        """Those that are still lacking are lost: their chunks get ids, which no chunk server
        knows.

        :returns: how many these are.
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
        """The transaction was committed."""
        self._added.clear()
        self._taken.clear()

    def forget(self) -> None:
        """After a rollback."""
        self.fresh.update(self._taken)
        for content_id in self._added:
            self.fresh.pop(content_id, None)
        self.end()


def check_short(publish: wire.Publish, replication: int) -> None:
    """A file may come with its contents, which the leader has seen: they are its only chunk.

    :raises NotInline: where so many heads do not have it as the file wants replicas.
    """
    others = publish.chunks or publish.first_index or publish.inherited_chunks or publish.kept_bytes
    if others or not 0 < publish.size <= MAX_INLINE_BYTES:
        raise InvalidRequest("only a short file comes with its contents", publish.path)
    if replication > publish.most_replicas:
        raise NotInline("it has to go to chunk servers at once", publish.path)
