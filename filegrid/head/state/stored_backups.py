"""Metadata backups that are stored in the grid itself.

Each backup is stored like a file's contents, so its chunks are replicated, repaired and
garbage-collected like any others. It is in a sibling folder of the root that no path reaches, so
users cannot see or remove it and no total includes it. Its chunks are labelled on disk
(:data:`filegrid.storage.backup_file.STORED_AS`), which lets a rebuild find them without a head.
"""

from __future__ import annotations

import sqlite3
import struct
from dataclasses import dataclass

from filegrid.errors import InvalidRequest
from filegrid.head.state.contents import Contents
from filegrid.head.state.nodes import child, children
from filegrid.head.state.schema import BACKUPS
from filegrid.head.state.trash import Trash
from filegrid.head.state.tree import FolderTree
from filegrid.model import SessionId
from filegrid.protocol.wire import journal_pb2 as journal

MAX_KEPT = 1000
"""The limit on stored backups. Every status request reads all of them."""

_BESIDE_ROOT = 0
_NAME = struct.Struct(">QQ")  # log time in milliseconds and log index, so names sort by age
_PLACE = "SELECT parent, name FROM nodes WHERE id = ?"


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredBackup:
    """A metadata backup stored in the grid.

    :ivar log_time_ms: the log time at which it was stored (R9).
    :ivar wall_ms: the leader's wall time at that moment, for display.
    :ivar bytes: the size of the backup.
    """

    log_time_ms: int
    wall_ms: int
    bytes: int


def list_backups(database: sqlite3.Connection) -> list[StoredBackup]:
    """Return all stored backups, oldest first."""
    folder = child(database, _BESIDE_ROOT, BACKUPS)
    if folder is None:
        return []
    return [
        StoredBackup(
            log_time_ms=_NAME.unpack(one.name)[0], wall_ms=one.mtime_ms, bytes=one.size or 0
        )
        for one in children(database, folder.id, limit=MAX_KEPT)
    ]


def is_backup(database: sqlite3.Connection, node: int) -> bool:
    """Return whether the file with this id is a metadata backup stored in the grid."""
    row = database.execute(_PLACE, (node,)).fetchone()
    above = database.execute(_PLACE, (row[0],)).fetchone() if row else None
    return above is not None and tuple(above) == (_BESIDE_ROOT, BACKUPS)


class StoredBackups:
    """The handler of the log command that stores a metadata backup."""

    def __init__(
        self, database: sqlite3.Connection, tree: FolderTree, contents: Contents, trash: Trash
    ) -> None:
        self._database = database
        self._tree = tree
        self._contents = contents
        self._trash = trash

    def keep(self, change: journal.KeepBackup, entry: journal.Entry) -> journal.Outcome:
        """Store a metadata backup, and remove the oldest backups so that at most `change.most`
        remain.

        Old backups go to the trash with no retention, which purges them incrementally.

        :raises InvalidRequest: if the backup is incomplete; nothing is changed.
        """
        content, session = change.content, SessionId(entry.command.once.session)
        if not 1 <= change.most < MAX_KEPT:
            raise InvalidRequest(
                f"cannot keep {change.most} backups; the limit is 1 to {MAX_KEPT - 1}"
            )
        if content.path or content.inherited_chunks or content.base_version:
            raise InvalidRequest("a metadata backup cannot have a path or a base version")
        self._contents.check_id(content.content_id, session)
        chunks = self._contents.new_chunks(content.chunks, session)
        self._contents.check_staged(content.content_id, 0, content.first_index)
        count = self._contents.check_manifest(content, content.replication, b"", chunks)

        wall_ms, log_time_ms = entry.command.wall_ms, entry.command.log_time_ms
        folder = self._tree.child(_BESIDE_ROOT, BACKUPS)
        parent = folder.id if folder is not None else self._tree.add_folder(
            _BESIDE_ROOT, BACKUPS, mtime_ms=wall_ms, version=entry.index
        )  # fmt: skip
        node = self._tree.add_file(
            parent,
            _NAME.pack(log_time_ms, entry.index),
            content,
            replication=content.replication,
            chunk_count=count,
            mtime_ms=wall_ms,
            version=entry.index,
        )
        new = self._contents.publish(
            content,
            node,
            asked=True,  # folder policies do not apply
            base=b"",
            chunks=chunks,
        )
        self._contents.write()
        self._tree.write()
        for old in children(self._database, parent, limit=MAX_KEPT)[: -change.most]:
            self._trash.put(old, "", stay_ms=0, wall_ms=wall_ms)
        return journal.Outcome(count=1, published=new)
