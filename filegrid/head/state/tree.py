"""The tree of names for those who change it: adding, moving and taking away nodes, and what
folders add up to.

Every function that looks raises before anything is changed; those that change cannot fail.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from typing import TypeAlias

from filegrid.head.state.nodes import WANTED, Stored, child, children, existing, follow, totals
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
"""Ids of folders kept in memory, some 2 MiB; above that number they are read anew."""

Place: TypeAlias = tuple[int, bytes]
"""Where a node hangs: the id of its folder, and its name there."""


class Tree:
    """The tree for those who change it.

    Many changes of one group meet in the same rows: each is read once, and what became of it is
    written once, with all others. So rows are read through here alone while a transaction lasts;
    the table has what was changed only after :meth:`write`. Totals of folders are first noted at
    the direct parent and carried up to the root once, at :meth:`flush`.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        # These two outlive transactions: nobody else changes the tree.
        self._folders: dict[Place, int] = {}
        self._parents: dict[int, int] = {ROOT: 0}  # of folders
        self._seen: dict[Place, Stored | None] = {}
        self._changed: dict[Place, int] = {}  # with the id that the table has there; 0 for none
        self._attributes: dict[int, bytes] = {}  # that the table has not yet
        self._noted: dict[int, tuple[int, int]] = {}

    # Looking

    def fetch(self, paths: Iterable[Sequence[str]]) -> None:
        """Read what is at these paths, all at once."""
        wanted: dict[Place, None] = {}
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
            self._seen[row[0], row[1]] = Stored._make(row)

    def child(self, parent: int, name: bytes) -> Stored | None:
        place = (parent, name)
        if place not in self._seen:
            self._seen[place] = child(self._database, parent, name)
        return self._seen[place]

    def find_folder(self, names: Sequence[str]) -> int:
        """As :func:`follow`."""
        return follow(self._step, names)

    def find(self, names: Sequence[str]) -> Stored | None:
        """What is at the end of `names`; raises like :func:`follow` for all before it."""
        if not names:
            return self.child(0, b"")
        return self.child(self.find_folder(names[:-1]), names[-1].encode())

    def need(self, names: Sequence[str]) -> Stored:
        """What is at the end of `names`. :raises NoSuchPath: where nothing is."""
        return existing(self.find(names), names)

    def has(self, names: Sequence[str]) -> bool:
        """Whether there is anything at the end of `names`."""
        if not names:
            return True
        folder, depth = self._nearest(names[:-1])
        return depth == len(names) - 1 and self.child(folder, names[-1].encode()) is not None

    def nearest_folder(self, names: Sequence[str]) -> int:
        """The deepest folder on the way along `names` that exists."""
        return self._nearest(names)[0]

    def _nearest(self, names: Sequence[str]) -> tuple[int, int]:
        """It, and how many of the names lead there."""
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
        """A folder and those above it, up to the root or to the trash, which is not told."""
        at = folder
        while at and at != TRASH:
            yield at
            if at not in self._parents:
                self.write()
                if len(self._parents) >= MAX_FOLDERS:
                    self._parents = {ROOT: 0}
                self._parents[at] = self._database.execute(_PARENT, (at,)).fetchone()[0]
            at = self._parents[at]

    def weight(self, node: Stored) -> tuple[int, int]:
        """Files and bytes of a node with all below it."""
        if not node.is_folder:
            return 1, node.size or 0
        self.flush()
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

    # Changing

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
        self._put(Stored(*own, None, None, None, None, None, attributes))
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
    ) -> Stored:
        """A new file of this content, whose own columns and chunks are not stored here."""
        own = (parent, name, self._new_id(), FILE, mtime_ms, version, content.content_id)
        inside = (content.size, content.digest, replication, content.chunk_bytes, chunk_count)
        node = Stored(*own, *inside, attributes)
        self._put(node)
        self._note_attributes(node.id, attributes)
        self.note(parent, 1, content.size)
        return node

    def set_attributes(self, node: Stored, attributes: bytes, *, version: int) -> Stored:
        """The same node with these instead of its own; it is returned."""
        new = node._replace(attributes=attributes, version=version)
        self._take(node)
        self._put(new)
        self._note_attributes(node.id, attributes)
        return new

    def _note_attributes(self, node: int, attributes: bytes | None) -> None:
        if attributes is not None:
            self._attributes[node] = attributes

    def move(self, node: Stored, parent: int, name: bytes) -> None:
        """Hang `node` with all below it into a free place; what is in the trash counts nowhere."""
        files, size = self.weight(node)  # for a folder this flushes, while the old way up is there
        if node.parent != TRASH:
            self.note(node.parent, -files, -size)
        if parent != TRASH:
            self.note(parent, files, size)
        self._take(node)
        self._put(node._replace(parent=parent, name=name))

    def drop(self, node: Stored) -> None:
        """Take away a node that counts nowhere and has nothing below it."""
        if node.is_folder:
            self.flush()
            self._database.execute(_DROP_FOLDER, (node.id,))
            self._database.execute(_DROP_POLICY, (node.id,))
            self._database.execute(_DROP_GRANTS, (node.id,))
            self._database.execute(_DROP_SHARES, (node.id,))
        self._take(node)
        self.write()
        if node.attributes is not None:
            self._database.execute(_DROP_ATTRIBUTES, (node.id,))

    def _take(self, node: Stored) -> None:
        place = (node.parent, node.name)
        self._changed.setdefault(place, node.id)
        self._seen[place] = None
        self._folders.pop(place, None)

    def _put(self, node: Stored) -> None:
        place = (node.parent, node.name)
        self._changed.setdefault(place, 0)
        self._seen[place] = node
        if node.id in self._parents:
            self._parents[node.id] = node.parent

    def write(self) -> None:
        """Bring the tables up to all changes so far."""
        attributes, self._attributes = self._attributes, {}
        write_rows(self._database, _SET_ATTRIBUTES, list(attributes.items()))
        changed, self._changed = self._changed, {}
        if not changed:
            return
        now = [self._seen[place] for place in changed]
        # All are taken away before any is put: a node that moves has one row at any time.
        write_rows(self._database, _TAKE, [(node,) for node in changed.values() if node])
        write_rows(self._database, _ADD, [node[:7] for node in now if node is not None])

    def note(self, folder: int, files: int, size: int) -> None:
        before = self._noted.get(folder, (0, 0))
        self._noted[folder] = (before[0] + files, before[1] + size)

    def flush(self) -> None:
        """Write everything, and carry what was noted up to the root."""
        self.write()
        sums: dict[int, tuple[int, int]] = {}
        for start, (files, size) in self._noted.items():
            for folder in self.upwards(start):
                before = sums.get(folder, (0, 0))
                sums[folder] = (before[0] + files, before[1] + size)
        self._noted.clear()
        self._database.executemany(
            _ADD_TOTALS, [(files, size, folder) for folder, (files, size) in sums.items()]
        )

    def reread(self) -> None:
        """Somebody changes rows beside this: write what was changed here, and read all anew."""
        self.write()
        self._seen.clear()

    def end(self) -> None:
        """The transaction ends: all is in the tables."""
        self.flush()
        self._seen.clear()

    def forget(self) -> None:
        """After a rollback: drop what was noted, and what may not be so any more."""
        for kept in (self._folders, self._seen, self._changed, self._attributes, self._noted):
            kept.clear()
        self._parents = {ROOT: 0}
