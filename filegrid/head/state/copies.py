"""The copy command, which creates a file that shares the chunks of existing files.

No file data is read or written, so copying a large file or concatenating many takes one step. All
chunks of a file but the last have the same length. Files can therefore be concatenated only if all
but the last consist of full chunks of one length. The client must rewrite any data after a
misaligned boundary, and list the new chunks in the same command.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence

from filegrid.errors import InvalidRequest, IsAFolder
from filegrid.head.state import symlinks
from filegrid.head.state.attributes import checked
from filegrid.head.state.audit_log import MADE, REPLACED, AuditLog
from filegrid.head.state.contents import Contents
from filegrid.head.state.extents import SHIFTED_POSITION
from filegrid.head.state.files import FileCommands
from filegrid.head.state.nodes import NodeRow, check_free, check_version
from filegrid.head.state.policies import Policies, UsageDelta
from filegrid.head.state.rows import Row, write_rows
from filegrid.head.state.tree import FolderTree
from filegrid.model import (
    BLOCK_BYTES,
    MAX_REPLICATION,
    Chunk,
    SessionId,
    digest_over,
    join_path,
    split_path,
)
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import Attributes, CopyFile, Publish

MAX_SOURCES = 10_000

MAX_SHARED_CHUNKS = 100_000
"""The most chunks that one copy can share. Inserting this many rows blocks all other changes for
half a second.
"""

_SHARE = f"""WITH shared(new, source, more, count) AS (VALUES (ROWS))
    INSERT INTO chunks SELECT new, {SHIFTED_POSITION}, chunk_id, length, digest
    FROM shared CROSS JOIN chunks ON content_id = source"""
_DIGESTS = "SELECT digest FROM chunks WHERE content_id = ? AND position < ? ORDER BY position"


class Copies:
    """The handler of the log command that copies and concatenates files."""

    def __init__(
        self,
        database: sqlite3.Connection,
        tree: FolderTree,
        contents: Contents,
        policies: Policies,
        files: FileCommands,
        audit_log: AuditLog,
    ) -> None:
        self._database = database
        self._tree = tree
        self._contents = contents
        self._policies = policies
        self._files = files
        self._audit_log = audit_log

    def copy_file(self, change: CopyFile, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.target)
        if not names:
            raise IsAFolder("this is a folder", "/")
        path = join_path(names)
        sources = self._sources(change)
        parent = self._tree.find_folder(names[:-1])
        old = self._tree.child(parent, names[-1].encode())
        check_free(old, path, replace=change.replace, version=change.if_target_version)
        session = SessionId(entry.command.once.session)
        self._contents.check_id(change.content_id, session)
        self._contents.check_staged(change.content_id, 0, 0)
        chunks = self._contents.new_chunks(change.chunks, session)
        chunk_bytes = _chunk_bytes(sources, chunks, path)
        replication = self._replication(change, parent, entry)
        attributes = _attributes(change, sources, path)
        size = sum(one.size or 0 for one in sources) + sum(one.length for one in chunks)
        gain = UsageDelta(parent, 0 if old else 1, size - (old.size or 0 if old else 0))
        self._policies.check_quotas([gain, *self._files.freed_by(change.completes, names)])

        shared = self._share(change.content_id, sources)
        content = Publish(
            path=path,
            content_id=change.content_id,
            first_index=shared,
            inherited_chunks=shared,  # _share has already inserted them
            size=size,
            digest=self._digest(change.content_id, sources, chunks),
            chunk_bytes=chunk_bytes,
        )
        if old is not None:
            self._files.move_to_trash(old, path, entry)
        node = self._tree.add_file(
            parent,
            names[-1].encode(),
            content,
            replication=replication,
            chunk_count=shared + len(chunks),
            mtime_ms=entry.command.wall_ms,
            version=entry.index,
            attributes=attributes,
        )
        new = self._contents.publish(
            content,
            node,
            asked=bool(change.replication),
            base=b"",
            chunks=chunks,
        )
        self._audit_log.record_node(entry, REPLACED if old else MADE, path, node)
        self._files.end_upload(change.completes, entry)
        wants_more = any(replication > (one.replication or 0) for one in sources)
        resized = [change.content_id] if wants_more else []
        return node.outcome(path, published=new, resized=resized)

    def _sources(self, change: CopyFile) -> list[NodeRow]:
        if not 0 < len(change.sources) <= MAX_SOURCES:
            raise InvalidRequest(f"a copy requires 1 to {MAX_SOURCES} source files", change.target)
        found = []
        for source in change.sources:
            names, node = symlinks.follow(self._tree.need, split_path(source.path))
            if node.is_folder:
                raise IsAFolder("this is a folder", join_path(names))
            check_version(node, source.if_version, join_path(names))
            found.append(node)
        count = sum(node.chunk_count or 0 for node in found)
        if count > MAX_SHARED_CHUNKS:
            raise InvalidRequest(
                f"the sources have {count} chunks, but a copy can share at most "
                f"{MAX_SHARED_CHUNKS}",
                change.target,
                advice="download the data and upload it again",
            )
        return found

    def _replication(self, change: CopyFile, parent: int, entry: journal.Entry) -> int:
        if change.replication > MAX_REPLICATION:
            raise InvalidRequest(f"replication must be 1 to {MAX_REPLICATION}", change.target)
        policy = self._policies.effective(parent)
        return change.replication or policy.replication or entry.command.replication

    def _share(self, content_id: bytes, sources: Sequence[NodeRow]) -> int:
        """Add all chunks of the source files to the copy's manifest, and return their number."""
        self._contents.write()
        count = 0
        rows: list[Row] = []
        for source in sources:
            chunks = source.chunk_count or 0
            rows.append((content_id, source.content_id, count, chunks))
            count += chunks
        write_rows(self._database, _SHARE, rows)
        self._contents.inline.share(rows)
        return count

    def _digest(
        self, content_id: bytes, sources: Sequence[NodeRow], chunks: Sequence[Chunk]
    ) -> bytes:
        if len(sources) == 1 and not chunks:
            return sources[0].digest or b""
        shared = self._database.execute(_DIGESTS, (content_id, MAX_SHARED_CHUNKS))
        return digest_over([*(row[0] for row in shared), *(chunk.digest for chunk in chunks)])


def _chunk_bytes(sources: Sequence[NodeRow], chunks: Sequence[Chunk], path: str) -> int:
    """Return the chunk size of the new file.

    :raises InvalidRequest: if the chunks before the last differ in length.
    """
    pieces = [(one.size or 0, one.chunk_bytes or 0, one.chunk_count or 0) for one in sources]
    pieces = [one for one in pieces if one[0]]
    if not pieces and not chunks:
        return sources[0].chunk_bytes or 0
    if not pieces:
        raise InvalidRequest("new chunks must follow at least one non-empty source", path)
    pieces += [(chunk.length, chunk.length, 1) for chunk in chunks]
    size, chunk_bytes, count = pieces[0]
    if len(pieces) == 1:
        return chunk_bytes
    if count == 1:
        chunk_bytes = size
    *full, (size, own, count) = pieces
    if (
        any(size != chunk_bytes * count for size, _, count in full)
        or any(own != chunk_bytes for _, own, count in full if count > 1)
        or (own != chunk_bytes if count > 1 else size > chunk_bytes)
        or chunk_bytes % BLOCK_BYTES
    ):
        raise InvalidRequest(
            f"all chunks but the last must have the same length, a multiple of {BLOCK_BYTES}", path
        )
    return chunk_bytes


def _attributes(change: CopyFile, sources: Sequence[NodeRow], path: str) -> bytes | None:
    """Return the attributes of a copy: those of its only source, overridden by the request's."""
    alone = sources[0].attributes if len(sources) == 1 and not change.chunks else None
    merged = Attributes.FromString(alone or b"")
    merged.ClearField("changed_ns")  # the copy is new
    if change.HasField("attributes"):
        if change.attributes.link:
            raise InvalidRequest("a symbolic link cannot have contents", path)
        merged.ClearField("content_type")
        merged.ClearField("metadata")
        merged.MergeFrom(change.attributes)
    return checked(merged, path) or None
