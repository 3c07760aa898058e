"""File contents: their chunk manifests, and the chunks that have become unreferenced."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from filegrid.errors import InvalidRequest
from filegrid.head.state.extents import (
    MAX_CHUNKS_WITH_EXTENTS,
    MAX_EXTENTS,
    extent_position,
    first_extent,
    first_new,
)
from filegrid.head.state.inline import InlineData, InlineStore, check_inline
from filegrid.head.state.nodes import NodeRow
from filegrid.head.state.rows import Row, read_rows, write_rows
from filegrid.head.state.schema import MAX_INTEGER, RegisterFile
from filegrid.model import (
    BLOCK_BYTES,
    CHUNK_ID_BYTES,
    DIGEST_BYTES,
    MAX_CHUNK_BYTES,
    MAX_REPLICATION,
    Chunk,
    ChunkId,
    Digest,
    SessionId,
    digest_over,
    session_of,
    unique_id,
)
from filegrid.protocol.wire import values_pb2 as wire

_USED_CHUNKS = (
    "SELECT chunk_id FROM chunks WHERE chunk_id IN (ROWS)",
    "SELECT chunk_id FROM released WHERE chunk_id IN (ROWS)",
)
_USED_CONTENTS = (
    "SELECT content_id FROM contents WHERE content_id IN (ROWS)",
    "SELECT content_id FROM staged WHERE content_id IN (ROWS)",
)
_NAMED = """SELECT ifnull(replication, 0) FROM chunks LEFT JOIN contents USING (content_id)
    WHERE chunk_id = ? LIMIT 1"""
_IS_CONTENT = "SELECT 1 FROM contents WHERE content_id = ?"
_REPLICATIONS = "SELECT content_id, replication FROM contents WHERE content_id IN (ROWS)"
_ASKED = "SELECT asked FROM contents WHERE content_id = ?"
_RESIZE = """UPDATE contents SET replication = ?1
    WHERE content_id = ?2 AND replication <> ?1 AND asked = 0"""
_IS_STAGED_AT = (
    "SELECT 1 FROM chunks WHERE content_id = ? AND position >= ? AND position < ? LIMIT 1"
)
_STAGED_RANGE = "SELECT count(*), min(position), max(position) FROM chunks WHERE content_id = ?"
_STAGED_IDS = "SELECT chunk_id FROM chunks WHERE content_id = ? ORDER BY position"
_STAGED_BELOW = "SELECT content_id FROM staged WHERE content_id >= ? AND content_id < ?"
_SHAPES = """SELECT length, digest FROM chunks WHERE content_id = ? AND position < ?
    ORDER BY position"""
_ADD_CONTENT = "INSERT INTO contents VALUES (ROWS)"
_ADD_CHUNK = "INSERT INTO chunks VALUES (ROWS)"
_INHERIT = """INSERT INTO chunks SELECT ?, position, chunk_id, length, digest FROM chunks
    WHERE content_id = ? AND position >= ? AND position < ?"""
_KEEP_WHOLE = """INSERT INTO chunks SELECT ?, ?, chunk_id, length, digest FROM chunks
    WHERE content_id = ? AND position = ? AND chunk_id <> x''"""
_WITH_EXTENT = """SELECT content_id FROM chunks WHERE chunk_id = ? AND position >= ?
    AND position < ? ORDER BY content_id"""
_EXTENTS = """SELECT position, chunk_id, length, digest FROM chunks
    WHERE content_id = ? AND position >= ? AND position < ? ORDER BY position"""
_SET_MERGED = """UPDATE chunks SET chunk_id = ?
    WHERE content_id = ? AND position = ? AND chunk_id = x'' AND length = ? AND digest = ?"""
_LENGTH = "SELECT length FROM chunks WHERE content_id = ? AND position = ?"
_COUNT_EXTENTS = (
    "SELECT count(*) FROM chunks WHERE content_id = ? AND position >= ? AND position < ?"
)
_DROP_PLACES = "DELETE FROM chunks WHERE content_id = ? AND position >= ? AND position < ?"
_ADD_STAGED = "INSERT OR IGNORE INTO staged VALUES (?)"
_DROP_STAGED = "DELETE FROM staged WHERE content_id = ?"
_DROP_CONTENT = "DELETE FROM contents WHERE content_id = ?"
_DROP_CHUNKS = "DELETE FROM chunks WHERE content_id = ?"
_FIRST_CHUNKS = """SELECT position, chunk_id, length, digest FROM chunks WHERE content_id = ?
    ORDER BY position LIMIT ?"""
_DROP_CHUNK = "DELETE FROM chunks WHERE content_id = ? AND position = ?"
_RELEASE = "INSERT INTO released VALUES (?, ?, ?, ?, 0)"
_COLLECTED = "UPDATE released SET collected = 1 WHERE chunk_id = ?"
_FORGET = "DELETE FROM released WHERE chunk_id = ?"
_FORGET_COLLECTED = """DELETE FROM released
    WHERE chunk_id >= ? AND chunk_id < ? AND collected = 1"""


class Contents:
    """The chunk manifests of file versions ("contents") in the metadata database.

    The check methods raise InvalidRequest; the update methods cannot fail. Published contents and
    their chunks reach the tables only after :meth:`write`.

    :param first_open: returns the lowest id that a session can still publish.
    """

    def __init__(
        self,
        database: sqlite3.Connection,
        registers: RegisterFile,
        first_open: Callable[[SessionId], bytes] = lambda session: b"",
    ) -> None:
        self._database = database
        self._registers = registers
        self._first_open = first_open
        self._unused: set[bytes] = set()  # content and chunk ids known to be unused
        self._new_contents: list[Row] = []
        self._new_chunks: list[Row] = []
        self.inline = InlineStore(database, registers)

    # Checks and queries

    def fetch(self, publishes: Sequence[wire.Publish]) -> None:
        """Check in one batch which content and chunk ids in these commands are unused, and cache
        that.
        """
        contents = {one.content_id for one in publishes}
        chunks = {ref.id for one in publishes for ref in one.chunks}
        new_contents = {row[0] for row in self._new_contents}
        new_chunks = {row[2] for row in self._new_chunks}
        for ids, new, statements in (
            (contents, new_contents, _USED_CONTENTS),
            (chunks, new_chunks, _USED_CHUNKS),
        ):
            keys = [(one,) for one in ids]
            used = {row[0] for sql in statements for row in read_rows(self._database, sql, keys)}
            self._unused |= ids - used - new

    def check_id(self, content_id: bytes, session: SessionId) -> None:
        if len(content_id) != CHUNK_ID_BYTES or session_of(content_id) != session:
            raise InvalidRequest(
                "the content id is malformed or belongs to another session", content_id.hex()
            )
        if content_id < self._first_open(session):
            raise InvalidRequest("the client has already ended this upload", content_id.hex())
        if content_id in self._unused:
            return
        self.write()
        if self._database.execute(_IS_CONTENT, (content_id,)).fetchone():
            raise InvalidRequest("this content has already been published", content_id.hex())

    def new_chunks(self, refs: Iterable[wire.ChunkRef], session: SessionId) -> list[Chunk]:
        """Return the chunks that a client uploaded, after checking that their ids are unused and
        were allocated by `session` (R14).
        """
        chunks = [Chunk.from_wire(ref) for ref in refs]
        if not chunks:
            return chunks
        used = self._used([chunk.id for chunk in chunks if chunk.id not in self._unused])
        first_open = self._first_open(session)
        for chunk in chunks:
            if session_of(chunk.id) != session:
                raise InvalidRequest("the chunk belongs to another session", chunk.id.hex())
            if chunk.id < first_open:
                raise InvalidRequest(
                    "the chunk belongs to an upload that has ended", chunk.id.hex()
                )
            if not 0 < chunk.length <= MAX_CHUNK_BYTES:
                raise InvalidRequest("the chunk's length is out of range", chunk.id.hex())
            if chunk.id in used:
                raise InvalidRequest("this chunk id has already been used", chunk.id.hex())
        if len({chunk.id for chunk in chunks}) < len(chunks):
            raise InvalidRequest("the request lists the same chunk twice")
        return chunks

    def _used(self, chunk_ids: Sequence[bytes]) -> set[bytes]:
        """Return those of the chunk ids that are, or once were, referenced."""
        if not chunk_ids:
            return set()
        self.write()
        keys = [(one,) for one in chunk_ids]
        return {row[0] for sql in _USED_CHUNKS for row in read_rows(self._database, sql, keys)}

    def check_free(self, content_id: bytes, first: int, count: int) -> None:
        """Check that an upload has not already staged (registered ahead of its commit) any of the
        `count` chunks from index `first` on.
        """
        if first > MAX_INTEGER - count:
            raise InvalidRequest("the chunk index is out of range", content_id.hex())
        places = (content_id, first, first + count)
        if self._database.execute(_IS_STAGED_AT, places).fetchone():
            raise InvalidRequest(
                "chunks have already been staged at these positions", content_id.hex()
            )

    def check_staged(self, content_id: bytes, first: int, end: int) -> None:
        """Check that the chunks that an upload staged (registered ahead of its commit) have exactly
        the indexes `first` to `end` - 1.
        """
        if first == end and content_id in self._unused:
            return
        count, low, high = self._database.execute(_STAGED_RANGE, (content_id,)).fetchone()
        if count != end - first or (count and (low, high) != (first, end - 1)):
            raise InvalidRequest("the staged chunks leave a gap or overlap", content_id.hex())

    def check_manifest(
        self, publish: wire.Publish, replication: int, base: bytes, chunks: Sequence[Chunk]
    ) -> int:
        """Check that a new file version's chunks match its size and digest, and return their
        number.

        :param base: the previous version, whose first `publish.inherited_chunks` chunks are reused.
        :param chunks: the new chunks, followed by the extent (the piece appended to the last reused
            chunk) if there is one.
        """
        size, chunk_bytes = publish.size, publish.chunk_bytes
        if not 1 <= replication <= MAX_REPLICATION:
            raise InvalidRequest(f"replication must be 1 to {MAX_REPLICATION}", publish.path)
        if not 0 < chunk_bytes <= MAX_CHUNK_BYTES or chunk_bytes % BLOCK_BYTES:
            raise InvalidRequest(
                f"chunk_bytes must be a multiple of {BLOCK_BYTES}, and at most {MAX_CHUNK_BYTES}",
                publish.path,
            )
        if publish.data_digest:
            check_inline(publish, replication)
            return 1
        count = -(-size // chunk_bytes)
        if base or publish.first_index:
            shapes = list(self._shapes(publish, base, chunks))
        else:
            shapes = [(chunk.length, chunk.digest) for chunk in chunks]
        lengths = [length for length, _ in shapes]
        if len(shapes) != count or (
            count and lengths != [chunk_bytes] * (count - 1) + [size - (count - 1) * chunk_bytes]
        ):
            raise InvalidRequest("the chunk lengths do not add up to the file size", publish.path)
        if digest_over([digest for _, digest in shapes]) != publish.digest:
            raise InvalidRequest("the file's digest does not match its chunks", publish.path)
        return count

    def _shapes(
        self, publish: wire.Publish, base: bytes, chunks: Sequence[Chunk]
    ) -> Iterator[tuple[int, Digest]]:
        if publish.first_index:
            self.write()
        if publish.inherited_chunks:
            changed = {
                one.index: (one.chunk.length, Digest(one.chunk.digest)) for one in publish.changed
            }
            kept = self._database.execute(_SHAPES, (base, publish.inherited_chunks))
            for index, shape in enumerate(kept):
                yield changed.get(index, shape)
        if publish.kept_bytes:
            yield publish.kept_bytes + publish.added.length, Digest(publish.whole_digest)
        if publish.first_index > first_new(publish):
            yield from self._database.execute(_SHAPES, (publish.content_id, publish.first_index))
        if publish.kept_bytes:
            chunks = chunks[:-1]
        yield from ((chunk.length, chunk.digest) for chunk in chunks)

    def check_kept(self, publish: wire.Publish, base: bytes) -> None:
        """Check that an append can add a piece (extent) to the last chunk of `base`, the previous
        file version.

        The bytes that the append keeps must exist, and the chunk must be below its extent limit.
        """
        index, kept = publish.inherited_chunks, publish.kept_bytes
        self.write()
        row = self._database.execute(_LENGTH, (base, index)).fetchone()
        if row is None or kept > row[0] or kept % BLOCK_BYTES or index >= MAX_CHUNKS_WITH_EXTENTS:
            raise InvalidRequest(
                "the base version does not have the chunk prefix that the append keeps",
                publish.path,
            )
        if len(publish.whole_digest) != DIGEST_BYTES:
            raise InvalidRequest("the digest of the extended chunk is malformed", publish.path)
        extents = (base, first_extent(index), extent_position(index, kept))
        if self._database.execute(_COUNT_EXTENTS, extents).fetchone()[0] >= MAX_EXTENTS:
            raise InvalidRequest(f"a chunk can have at most {MAX_EXTENTS} extents", publish.path)

    def check_changed(self, publish: wire.Publish) -> None:
        """Check that a partial overwrite replaces only chunks of the previous file version, in
        order and once each.
        """
        if not publish.changed:
            return
        places = [one.index for one in publish.changed]
        if places != sorted(set(places)) or places[-1] >= publish.inherited_chunks:
            raise InvalidRequest(
                "only inherited chunks can be replaced, in order and once each", publish.path
            )

    def has_explicit_replication(self, content_id: bytes | None) -> bool:
        """Return whether the client that wrote a file version set its replica count explicitly."""
        self.write()
        row = self._database.execute(_ASKED, (content_id,)).fetchone()
        return bool(row and row[0])

    def replications(self, content_ids: Iterable[bytes]) -> dict[bytes, int]:
        """Return the replica count of each of these file versions that is published."""
        self.write()
        return dict(read_rows(self._database, _REPLICATIONS, [(one,) for one in content_ids]))

    # Updates

    def stage(self, content_id: bytes, first: int, chunks: Sequence[Chunk]) -> None:
        self._unused.discard(content_id)
        self._database.execute(_ADD_STAGED, (content_id,))
        self._add_chunks(content_id, first, chunks)

    def publish(
        self,
        publish: wire.Publish,
        node: NodeRow,
        *,
        asked: bool,
        base: bytes,
        chunks: Sequence[Chunk],
        changed: Sequence[Chunk] = (),
    ) -> list[ChunkId]:
        """Commit a file version's manifest, and return the ids of its newly referenced chunks.

        :param node: the file that the version belongs to.
        :param asked: whether the writer set the replication explicitly.
        :param base: the previous version, whose leading chunks are reused.
        :param chunks: the new chunks, followed by the extent (the piece appended to the last reused
            chunk) if there is one.
        :param changed: the chunks that overwrite reused ones.
        """
        content_id, first = publish.content_id, publish.first_index
        new = self._continue(publish, base, changed) if first else []
        if digest := publish.data_digest:
            self._new_chunks.append((content_id, 0, b"", node.size, digest))
            self.inline.add(content_id, InlineData(publish.data, digest, node.version))
        elif first and publish.kept_bytes:
            self._add_extent(publish, base, chunks[-1])
            self._add_chunks(content_id, first, chunks[:-1])
        else:
            self._add_chunks(content_id, first, chunks)
        for chunk in chunks:
            new += [one.id for one in chunk.stored]
        self._unused.discard(content_id)
        row = (
            content_id,
            node.id,
            node.size,
            node.digest,
            node.replication,
            node.chunk_bytes,
            node.chunk_count,
            int(asked),
        )
        self._new_contents.append(row)
        self._registers.now.chunks += len(new)
        return new

    def _continue(
        self, publish: wire.Publish, base: bytes, changed: Sequence[Chunk]
    ) -> list[ChunkId]:
        """Add to a new file version the chunks that it reuses from `base`, those that overwrite
        them, and those registered earlier in the upload. Return the ids of the new chunks.
        """
        content_id = publish.content_id
        new: list[ChunkId] = []
        if publish.first_index > first_new(publish):
            new += [row[0] for row in self._database.execute(_STAGED_IDS, (content_id,))]
            self._database.execute(_DROP_STAGED, (content_id,))
        if publish.inherited_chunks:
            self.write()
            end = publish.inherited_chunks
            for places in ((0, end), (first_extent(0), first_extent(end))):
                self._database.execute(_INHERIT, (content_id, base, *places))
            self.inline.share([(content_id, base, 0, end)])
        for one, chunk in zip(publish.changed, changed, strict=True):
            for places in (
                (one.index, one.index + 1),
                (first_extent(one.index), first_extent(one.index + 1)),
            ):
                self._database.execute(_DROP_PLACES, (content_id, *places))
            self.inline.drop(content_id, one.index)
            self._add_chunks(content_id, one.index, [chunk])
            new.append(chunk.id)
        return new

    def _add_extent(self, publish: wire.Publish, base: bytes, added: Chunk) -> None:
        """Record a chunk that an append extended: the kept prefix of the previous version's chunk,
        followed by the separately stored piece (extent) `added`.
        """
        content_id, index, kept = publish.content_id, publish.inherited_chunks, publish.kept_bytes
        self.write()
        self._database.execute(
            _KEEP_WHOLE, (content_id, extent_position(index, 0), base, index)
        )  # if the base chunk consists of extents, inherit those instead
        places = (first_extent(index), extent_position(index, kept))
        self._database.execute(_INHERIT, (content_id, base, *places))
        self._unused.discard(added.id)
        length, digest = kept + added.length, publish.whole_digest
        self._new_chunks.append((content_id, index, b"", length, digest))
        self._new_chunks.append(
            (content_id, extent_position(index, kept), added.id, added.length, added.digest)
        )

    def resize(self, content_id: bytes, replication: int) -> bool:
        """Set a file version's replica count, and return whether it changed.

        A count that the writer set explicitly is left alone.
        """
        self.write()
        return self._database.execute(_RESIZE, (replication, content_id)).rowcount > 0

    def purge(
        self, content_id: bytes, limit: int, released: list[ChunkId], less_wanted: list[ChunkId]
    ) -> int:
        """Delete up to `limit` chunks from a file version's manifest in order, and after the last
        one the version itself.

        :param released: receives the chunks that become unreferenced.
        :param less_wanted: receives the chunks whose remaining references need fewer replicas.
        :returns: the number of chunks purged, which is below `limit` only if the content is gone.
        """
        rows = self._database.execute(_FIRST_CHUNKS, (content_id, limit)).fetchall()
        replication = self.replications([content_id]).get(content_id, 0)
        for chunk_id, wanted in self._drop(content_id, rows, released):
            if wanted < replication:
                less_wanted.append(chunk_id)
        if len(rows) < limit:
            self._database.execute(_DROP_CONTENT, (content_id,))
        return len(rows)

    def merge_extents(
        self, extent: bytes, index: int, chunk: Chunk, released: list[ChunkId]
    ) -> int:
        """Replace the separately stored pieces (extents) of chunk `index` with one merged chunk.

        :param extent: the id of the last extent. Every file version that has it in that chunk is
            updated.
        :param released: receives the extents that become unreferenced.
        :returns: the number of file versions updated.
        """
        places = first_extent(index), first_extent(index + 1)
        count = 0
        for (content_id,) in self._database.execute(_WITH_EXTENT, (extent, *places)).fetchall():
            same = (content_id, index, chunk.length, chunk.digest)
            if self._database.execute(_SET_MERGED, (chunk.id, *same)).rowcount:
                extents = self._database.execute(_EXTENTS, (content_id, *places)).fetchall()
                self._drop(content_id, extents, released)
                count += 1
        self._registers.now.chunks += bool(count)
        return count

    def mark_flushed(self, stored: Mapping[tuple[bytes, int], Chunk]) -> list[tuple[bytes, int]]:
        """Record that inline chunks are on chunk servers; return the keys of those not marked
        before.

        :param stored: the flushed chunks, by content id and index.
        """
        flushed = self.inline.mark_flushed(stored)
        self._registers.now.chunks += len(flushed)
        return flushed

    def _drop(
        self, content_id: bytes, rows: Sequence[Row], released: list[ChunkId]
    ) -> list[tuple[ChunkId, int]]:
        """Delete chunk rows from a manifest.

        :returns: each chunk that another file version still references, with that version's replica
            count.
        """
        named = []
        for position, chunk_id, length, digest in rows:
            self._database.execute(_DROP_CHUNK, (content_id, position))
            if not chunk_id:
                self.inline.drop(content_id, position)
            elif row := self._database.execute(_NAMED, (chunk_id,)).fetchone():
                named.append((chunk_id, row[0]))
            else:
                log_time_ms = self._registers.now.log_time_ms
                self._database.execute(_RELEASE, (chunk_id, log_time_ms, length, digest))
                self._registers.now.chunks -= 1
                released.append(chunk_id)
        return named

    def forget_released(self, chunk_id: bytes, *, may_be_named: bool) -> int:
        """Delete the record of a garbage-collected chunk.

        :param may_be_named: keep a tombstone, because the chunk's session could still reuse the id
            (R14).
        """
        statement = _COLLECTED if may_be_named else _FORGET
        return self._database.execute(statement, (chunk_id,)).rowcount

    def end_uploads(self, session: int, below: int = 2**64 - 1) -> None:
        """Delete the uncommitted chunk lists and the chunk tombstones of a session's ended uploads.

        :param below: a session numbers its chunk and file version ids consecutively; only those
            with lower numbers are deleted.
        """
        self.write()
        ended = unique_id(SessionId(session), 0), unique_id(SessionId(session), below)
        for (content_id,) in self._database.execute(_STAGED_BELOW, ended).fetchall():
            self._database.execute(_DROP_CHUNKS, (content_id,))
            self._database.execute(_DROP_STAGED, (content_id,))
        self._database.execute(_FORGET_COLLECTED, ended)

    def _add_chunks(self, content_id: bytes, first: int, chunks: Sequence[Chunk]) -> None:
        for position, chunk in enumerate(chunks, first):
            self._unused.discard(chunk.id)
            self._new_chunks.append((content_id, position, *chunk[:3]))
            for start, extent in chunk.parts:
                self._new_chunks.append((content_id, extent_position(position, start), *extent[:3]))

    # Transactions

    def write(self) -> None:
        """Write the buffered manifests and chunk rows to the metadata database."""
        contents, self._new_contents = self._new_contents, []
        chunks, self._new_chunks = self._new_chunks, []
        write_rows(self._database, _ADD_CONTENT, contents)
        write_rows(self._database, _ADD_CHUNK, chunks)

    def end(self) -> None:
        """Flush the buffered manifests and clear the id cache at the end of a transaction."""
        self.write()
        self._unused.clear()

    def forget(self) -> None:
        """Discard the buffered manifests and uncommitted inline data changes after a transaction
        rollback.
        """
        self._unused.clear()
        self._new_contents.clear()
        self._new_chunks.clear()
        self.inline.forget()
