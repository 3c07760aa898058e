"""The trash, which holds removed and replaced nodes until their retention expires."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass

from filegrid.errors import NoSuchPath
from filegrid.head.state.contents import Contents
from filegrid.head.state.grants import Grants
from filegrid.head.state.nodes import NodeRow, child, children, totals
from filegrid.head.state.rows import Row, write_rows
from filegrid.head.state.schema import MAX_INTEGER, TRASH, RegisterFile
from filegrid.head.state.tree import FolderTree
from filegrid.model import ChunkId

_PUT = "INSERT INTO trash VALUES (ROWS)"
_PUT_ORIGIN = "INSERT OR REPLACE INTO thrown_from VALUES (ROWS)"
_ORIGIN = "SELECT folder FROM thrown_from WHERE node = ?"
_DROP_ORIGIN = "DELETE FROM thrown_from WHERE node = ?"
_FIRST_DUE = "SELECT due_ms, node FROM trash WHERE due_ms <= ? ORDER BY due_ms, node LIMIT 1"
_OLDEST = "SELECT due_ms, node, path FROM trash ORDER BY due_ms, node LIMIT 1"
_FIND = "SELECT due_ms, node, path FROM trash WHERE node = ? AND due_ms > ?"
_LIST = """SELECT due_ms, node, path, removed_ms FROM trash
    WHERE node > ? AND due_ms > ? ORDER BY node LIMIT ?"""
_EXPIRE = "UPDATE trash SET due_ms = ?1 WHERE node = ?2 AND due_ms > ?1"
_EXPIRE_ALL = "UPDATE trash SET due_ms = ?1 WHERE due_ms > ?1"
_DROP = "DELETE FROM trash WHERE due_ms = ? AND node = ?"


def _name_in_trash(node: int) -> bytes:
    return node.to_bytes(8, "big")


def is_due(database: sqlite3.Connection, log_time_ms: int) -> bool:
    return database.execute(_FIRST_DUE, (log_time_ms,)).fetchone() is not None


def original_folder(database: sqlite3.Connection, node: int) -> int:
    """Return the id of the folder from which a file or folder was trashed. It is recorded only for
    permission checks, so it is 0 if the grid had no access grants at the time.
    """
    row = database.execute(_ORIGIN, (node,)).fetchone()
    return row[0] if row is not None else 0


def no_such_trash(node: int) -> NoSuchPath:
    return NoSuchPath("the trash has no entry with this number", str(node))


@dataclass(frozen=True, slots=True, kw_only=True)
class TrashEntry:
    """A trashed file, or a trashed folder with its subtree."""

    id: int
    path: str
    """The original path."""
    is_folder: bool
    files: int
    bytes: int
    removed_ms: int
    due_ms: int


def list_trash(
    database: sqlite3.Connection, after: int, limit: int, log_time_ms: int
) -> list[TrashEntry]:
    """Return a page of the trash entries that can still be restored, sorted by id."""
    found = []
    for due_ms, node, path, removed_ms in database.execute(_LIST, (after, log_time_ms, limit)):
        top = child(database, TRASH, _name_in_trash(node))
        assert top is not None, node
        files, size = totals(database, node) if top.is_folder else (1, top.size or 0)
        found.append(
            TrashEntry(
                id=node,
                path=path,
                is_folder=top.is_folder,
                files=files,
                bytes=size,
                removed_ms=removed_ms,
                due_ms=due_ms,
            )
        )
    return found


class Trash:
    """The state machine's trash. New entries reach the table only after :meth:`write`."""

    def __init__(
        self,
        database: sqlite3.Connection,
        registers: RegisterFile,
        tree: FolderTree,
        contents: Contents,
        rights: Grants,
    ) -> None:
        self._database = database
        self._registers = registers
        self._tree = tree
        self._contents = contents
        self._rights = rights
        self._pending: list[Row] = []
        self._origins: list[Row] = []

    def put(self, node: NodeRow, path: str, *, stay_ms: int, wall_ms: int) -> None:
        """Move a node to the trash. This changes one row, regardless of the subtree's size.

        :param stay_ms: the retention in log time; 0 allows an immediate purge.
        """
        due_ms = min(self._registers.now.log_time_ms + stay_ms, MAX_INTEGER)
        self._tree.move(node, TRASH, _name_in_trash(node.id))
        if not self._rights.is_open:  # keep the permissions of the original folder
            self._origins.append((node.id, node.parent))
        self._pending.append((due_ms, node.id, path, wall_ms))

    def write(self) -> None:
        """Write the buffered trash entries."""
        pending, self._pending = self._pending, []
        write_rows(self._database, _PUT, pending)
        origins, self._origins = self._origins, []
        write_rows(self._database, _PUT_ORIGIN, origins)

    def forget(self) -> None:
        """Discard the buffered trash entries after a transaction rollback."""
        self._pending.clear()
        self._origins.clear()

    def find(self, node: int) -> tuple[NodeRow, str]:
        """Return a trashed node and its original path.

        :raises NoSuchPath: if the node is not in the trash, or its retention has expired.
        """
        now_ms = self._registers.now.log_time_ms
        # The id comes from a client and could overflow SQLite's integers.
        wanted = (min(node, MAX_INTEGER), now_ms)
        row = self._database.execute(_FIND, wanted).fetchone()
        top = child(self._database, TRASH, _name_in_trash(node)) if row else None
        if top is None:
            raise no_such_trash(node)
        return top, row[2]

    def take_out(self, node: NodeRow, parent: int, name: bytes) -> None:
        """Move a node from the trash back into the tree."""
        row = self._database.execute(_FIND, (node.id, self._registers.now.log_time_ms)).fetchone()
        self._tree.move(node, parent, name)
        self._database.execute(_DROP, row[:2])
        self._database.execute(_DROP_ORIGIN, (node.id,))

    def expire(self, nodes: Sequence[int]) -> int:
        """Expire these trash entries now, or all if none is given; return how many were expired."""
        now_ms = self._registers.now.log_time_ms
        if not nodes:
            return self._database.execute(_EXPIRE_ALL, (now_ms,)).rowcount
        known = (node for node in nodes if node <= MAX_INTEGER)
        return sum(self._database.execute(_EXPIRE, (now_ms, node)).rowcount for node in known)

    def expire_oldest(self) -> str:
        """Expire the trash entry that is due next, so that it cannot be restored while half purged.

        Return its original path, or "" if the trash is empty or that entry has already expired.
        """
        row = self._database.execute(_OLDEST).fetchone()
        if row is None or not self.expire([row[1]]):
            return ""
        path: str = row[2]
        return path

    def purge(self, limit: int) -> tuple[int, list[ChunkId], list[ChunkId]]:
        """Delete up to `limit` files, folders and chunks of expired trash entries, oldest first.

        :returns: the number purged, which is `limit` if more may remain; the chunks that became
            unreferenced; and the chunks whose remaining references need fewer replicas.
        """
        released: list[ChunkId] = []
        less_wanted: list[ChunkId] = []
        left = limit
        while left:
            now_ms = self._registers.now.log_time_ms
            row = self._database.execute(_FIRST_DUE, (now_ms,)).fetchone()
            if row is None:
                break
            top = child(self._database, TRASH, _name_in_trash(row[1]))
            assert top is not None, row
            left = self._purge_subtree(top, left, released, less_wanted)
            if child(self._database, TRASH, top.name) is None:
                self._database.execute(_DROP, row)
                self._database.execute(_DROP_ORIGIN, row[1:])
        if not self._rights.is_open:
            self._rights.keep_closed()  # the purged folders may have had grants
        return limit - left, released, less_wanted

    def _purge_subtree(
        self, top: NodeRow, left: int, released: list[ChunkId], less_wanted: list[ChunkId]
    ) -> int:
        """Delete a trashed subtree depth first, and return how much of the work limit is left.

        Deleting children first ensures that no node is orphaned if the limit is reached.
        """
        stack = [top]
        while stack and left:
            node = stack[-1]
            if node.is_folder:
                if below := children(self._database, node.id, limit=1):
                    stack.append(below[0])
                    continue
            else:
                assert node.content_id is not None
                left -= self._contents.purge(node.content_id, left, released, less_wanted)
                if not left:
                    break  # some of the content may remain
            self._tree.drop(node)
            left -= 1
            stack.pop()
        return left
