"""Add, move and delete nodes of the folder tree, and maintain the folders' totals.

Query methods raise before anything is changed. Update methods cannot fail.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from typing import TypeAlias

from filegrid.head.state.nodes import WANTED, NodeRow, child, children, existing, follow, totals
from filegrid.head.state.rows import read_rows, write_rows
from filegrid.head.state.schema import FILE, FOLDER, ROOT, TRASH, RegisterFile
from filegrid.protocol.wire.values_pb2 import Publish

_PARENT = "SELECT parent FROM nodes WHERE id = ?"
_ADD = "INSERT INTO nodes VALUES (ROWS)"
_TAKE = "DELETE FROM nodes WHERE id IN (ROWS)"
_SET_ATTRIBUTES = "INSERT OR REPLACE INTO attributes VALUES (ROWS)"
_DROP_ATTRIBUTES = "DELETE FROM attributes WHERE node = ?"
_ADD_FOLDER = "INSERT INTO folders VALUES (?, 0, 0)"
_DROP_FOLDER = "DELETE FROM folders WHERE id = ?"
_DROP_POLICY = "DELETE FROM policies WHERE folder = ?"
_DROP_GRANTS = "DELETE FROM grants WHERE folder = ?"
_DROP_SHARES = "DELETE FROM shares WHERE folder = ?"
_ADD_TOTALS = "UPDATE folders SET files = files + ?, bytes = bytes + ? WHERE id = ?"

MAX_FOLDERS = 10_000
"""The most folder ids cached in memory, about 2 MiB. Above this the cache is cleared."""

NodeKey: TypeAlias = tuple[int, bytes]
"""A node's key: the id of its parent folder, and its name."""


class FolderTree:
    """A write-back cache of the folder tree, used by the state machine.

    The changes in a group often touch the same rows, so each row is read once and written once, in
    a batch. During a transaction rows must be read through this class, because the table is current
    only after :meth:`write`. Changes to totals accumulate at the direct parent, and
    :meth:`write_totals` propagates them to the root.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        # These two caches outlive transactions, because this class is the tree's only writer.
        self._folders: dict[NodeKey, int] = {}
        self._parents: dict[int, int] = {ROOT: 0}  # of folders
        self._seen: dict[NodeKey, NodeRow | None] = {}
        self._changed: dict[NodeKey, int] = {}  # the id still in the table, or 0 for none
        self._attributes: dict[int, bytes] = {}  # not written yet
        self._deltas: dict[int, tuple[int, int]] = {}

    # Queries

    def fetch(self, paths: Iterable[Sequence[str]]) -> None:
        """Load the files and folders at these paths into the cache in one batch."""
        wanted: dict[NodeKey, None] = {}
        for names in paths:
            folder, depth = self._nearest(names[:-1])
            if names and depth == len(names) - 1:
                place = (folder, names[-1].encode())
                if place not in self._seen:
                    wanted[place] = None
        if len(wanted) < 2:
            return
        self._seen.update(dict.fromkeys(wanted))
        for row in read_rows(self._database, WANTED, list(wanted)):
            self._seen[row[0], row[1]] = NodeRow._make(row)

    def child(self, parent: int, name: bytes) -> NodeRow | None:
        place = (parent, name)
        if place not in self._seen:
            self._seen[place] = child(self._database, parent, name)
        return self._seen[place]

    def find_folder(self, names: Sequence[str]) -> int:
        """Resolve a path to the id of a folder, or raise NoSuchPath or NotAFolder."""
        return follow(self._step, names)

    def find(self, names: Sequence[str]) -> NodeRow | None:
        """Return the node at a path, or None. Raise if its parent is missing or not a folder."""
        if not names:
            return self.child(0, b"")
        return self.child(self.find_folder(names[:-1]), names[-1].encode())

    def need(self, names: Sequence[str]) -> NodeRow:
        """Return the node at a path, or raise NoSuchPath or NotAFolder."""
        return existing(self.find(names), names)

    def has(self, names: Sequence[str]) -> bool:
        """Return whether a path exists."""
        if not names:
            return True
        folder, depth = self._nearest(names[:-1])
        return depth == len(names) - 1 and self.child(folder, names[-1].encode()) is not None

    def nearest_folder(self, names: Sequence[str]) -> int:
        """Return the deepest existing folder along a path."""
        return self._nearest(names)[0]

    def _nearest(self, names: Sequence[str]) -> tuple[int, int]:
        """Return the deepest existing folder along a path, and its depth."""
        at = ROOT
        for depth, name in enumerate(names):
            found = self._step(at, name.encode())
            if found is None or not found[1]:
                return at, depth
            at = found[0]
        return at, len(names)

    def is_empty(self, folder: int) -> bool:
        self.write()
        return not children(self._database, folder, limit=1)

    def upwards(self, folder: int) -> Iterator[int]:
        """Yield a folder and its ancestors up to the root, or up to but excluding the trash."""
        at = folder
        while at and at != TRASH:
            yield at
            if at not in self._parents:
                self.write()
                if len(self._parents) >= MAX_FOLDERS:
                    self._parents = {ROOT: 0}
                self._parents[at] = self._database.execute(_PARENT, (at,)).fetchone()[0]
            at = self._parents[at]

    def subtree_totals(self, node: NodeRow) -> tuple[int, int]:
        """Return the number of files and bytes in a node's subtree."""
        if not node.is_folder:
            return 1, node.size or 0
        self.write_totals()
        return totals(self._database, node.id)

    def _step(self, parent: int, name: bytes) -> tuple[int, bool] | None:
        place = (parent, name)
        folder = self._folders.get(place)
        if folder is not None:
            return folder, True
        found = self.child(parent, name)
        if found is None:
            return None
        if found.is_folder:
            if len(self._folders) >= MAX_FOLDERS:
                self._folders.clear()
            self._folders[place] = found.id
        return found.id, found.is_folder

    # Updates

    def _new_id(self) -> int:
        self._registers.now.last_node += 1
        return self._registers.now.last_node

    def add_folder(
        self,
        parent: int,
        name: bytes,
        *,
        mtime_ms: int,
        version: int,
        attributes: bytes | None = None,
    ) -> int:
        node = self._new_id()
        own = (parent, name, node, FOLDER, mtime_ms, version, None)
        self._put(NodeRow(*own, None, None, None, None, None, attributes))
        self._note_attributes(node, attributes)
        self._database.execute(_ADD_FOLDER, (node,))
        return node

    def add_file(
        self,
        parent: int,
        name: bytes,
        content: Publish,
        *,
        replication: int,
        chunk_count: int,
        mtime_ms: int,
        version: int,
        attributes: bytes | None = None,
    ) -> NodeRow:
        """Add a file node. The caller stores the rows of its content and chunks."""
        own = (parent, name, self._new_id(), FILE, mtime_ms, version, content.content_id)
        inside = (content.size, content.digest, replication, content.chunk_bytes, chunk_count)
        node = NodeRow(*own, *inside, attributes)
        self._put(node)
        self._note_attributes(node.id, attributes)
        self._add_delta(parent, 1, content.size)
        return node

    def set_attributes(self, node: NodeRow, attributes: bytes, *, version: int) -> NodeRow:
        """Replace a node's attributes and return the updated node."""
        new = node._replace(attributes=attributes, version=version)
        self._take(node)
        self._put(new)
        self._note_attributes(node.id, attributes)
        return new

    def _note_attributes(self, node: int, attributes: bytes | None) -> None:
        if attributes is not None:
            self._attributes[node] = attributes

    def move(self, node: NodeRow, parent: int, name: bytes) -> None:
        """Move a subtree to an unused name, and update the file and byte totals of the folders.

        Trashed nodes are not counted in any folder's totals.
        """
        files, size = self.subtree_totals(node)  # for a folder, writes totals along the old path
        if node.parent != TRASH:
            self._add_delta(node.parent, -files, -size)
        if parent != TRASH:
            self._add_delta(parent, files, size)
        self._take(node)
        self._put(node._replace(parent=parent, name=name))

    def drop(self, node: NodeRow) -> None:
        """Delete a file or empty folder that is not counted in any folder's file and byte
        totals.
        """
        if node.is_folder:
            self.write_totals()
            self._database.execute(_DROP_FOLDER, (node.id,))
            self._database.execute(_DROP_POLICY, (node.id,))
            self._database.execute(_DROP_GRANTS, (node.id,))
            self._database.execute(_DROP_SHARES, (node.id,))
        self._take(node)
        self.write()
        if node.attributes is not None:
            self._database.execute(_DROP_ATTRIBUTES, (node.id,))

    def _take(self, node: NodeRow) -> None:
        place = (node.parent, node.name)
        self._changed.setdefault(place, node.id)
        self._seen[place] = None
        self._folders.pop(place, None)

    def _put(self, node: NodeRow) -> None:
        place = (node.parent, node.name)
        self._changed.setdefault(place, 0)
        self._seen[place] = node
        if node.id in self._parents:
            self._parents[node.id] = node.parent

    def write(self) -> None:
        """Write the buffered files, folders and attributes to the metadata database."""
        attributes, self._attributes = self._attributes, {}
        write_rows(self._database, _SET_ATTRIBUTES, list(attributes.items()))
        changed, self._changed = self._changed, {}
        if not changed:
            return
        now = [self._seen[place] for place in changed]
        # Delete before inserting, so that a moved node never has two rows.
        write_rows(self._database, _TAKE, [(node,) for node in changed.values() if node])
        write_rows(self._database, _ADD, [node[:7] for node in now if node is not None])

    def _add_delta(self, folder: int, files: int, size: int) -> None:
        before = self._deltas.get(folder, (0, 0))
        self._deltas[folder] = (before[0] + files, before[1] + size)

    def write_totals(self) -> None:
        """Write the buffered nodes, and update the file and byte totals of all their ancestors."""
        self.write()
        sums: dict[int, tuple[int, int]] = {}
        for start, (files, size) in self._deltas.items():
            for folder in self.upwards(start):
                before = sums.get(folder, (0, 0))
                sums[folder] = (before[0] + files, before[1] + size)
        self._deltas.clear()
        self._database.executemany(
            _ADD_TOTALS, [(files, size, folder) for folder, (files, size) in sums.items()]
        )

    def reread(self) -> None:
        """Write the buffered nodes and drop cached rows, because other code has changed them."""
        self.write()
        self._seen.clear()

    def end(self) -> None:
        """Write the buffered folder tree changes and totals, and drop the cached rows, at the end
        of a transaction.
        """
        self.write_totals()
        self._seen.clear()

    def forget(self) -> None:
        """Discard the folder tree's buffered changes and cached rows after a transaction
        rollback.
        """
        for kept in (self._folders, self._seen, self._changed, self._attributes, self._deltas):
            kept.clear()
        self._parents = {ROOT: 0}
