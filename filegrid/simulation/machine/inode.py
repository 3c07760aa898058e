"""The files, folders and databases of a simulated disk, and the effect of a crash on each."""

from __future__ import annotations

import errno
import itertools
import os
import random
import sqlite3
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, TypeAlias

from filegrid.simulation.machine.temp_folder import process_folder
from filegrid.storage.disk import copy_without

SECTOR_BYTES = 512
"""The unit that a disk writes atomically. It is also the simulated file system's block size, the
smallest unit of writeback.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Change:
    """An unsynced write or truncation, with the data needed to undo it."""

    offset: int
    old: bytes
    old_length: int
    new: bytes
    new_length: int


class FileContent:
    """The contents of a file as readers see them, and the changes since the last sync.

    As on Linux, data stays readable after a failed sync although it is not on disk. It is marked
    clean, so a later sync succeeds without writing it (Rebello et al., "Can Applications Recover
    from fsync Failures?", USENIX ATC 2020).
    """

    def __init__(self) -> None:
        self.data = bytearray()
        self.reserved_bytes = 0
        self.readable = True
        self._unsynced: list[_Change] = []
        self._stored: bytearray | None = None  # the on-disk bytes after a failed sync

    @property
    def used_bytes(self) -> int:
        return max(len(self.data), self.reserved_bytes)

    def write(self, new: bytes, offset: int) -> None:
        self._change(offset, new, max(len(self.data), offset + len(new)))

    def truncate(self, length: int) -> None:
        self._change(length, b"", length)

    def synced(self) -> None:
        """Make all changes since the last sync durable."""
        if self._stored is not None:
            for change in self._unsynced:
                _put(self._stored, change.new_length, 0, b"")
            for start, end in map(_sectors, self._unsynced):
                self._stored[start:end] = self.data[start:end]
        self._unsynced.clear()

    def lose(self) -> None:
        """Simulate a failed sync: the changes since the last sync stay readable but are not on
        disk.
        """
        self._stored = self._durable()
        self._unsynced.clear()

    def uncache(self) -> None:
        """Evict the file from the simulated page cache, so that readers no longer see data that a
        failed sync lost. Changes made since that sync stay visible.
        """
        if self._stored is not None:
            shown = bytes(self.data)
            self.data[:] = self._stored[: len(shown)].ljust(len(shown), b"\0")
            for start, end in map(_sectors, self._unsynced):
                self.data[start:end] = shown[start:end]

    def flip(self, offset: int, mask: int) -> None:
        """Corrupt a byte both on disk and in the cache."""
        self.data[offset] ^= mask
        if self._stored is not None and offset < len(self._stored):
            self._stored[offset] = self.data[offset]

    def copy(self) -> FileContent:
        """Return a copy that holds only the durable contents."""
        copy = FileContent()
        copy.data, copy.readable = self._durable(), self.readable
        return copy

    def crash(self, rng: random.Random) -> None:
        """Simulate a power loss: the file's unsynced changes are randomly lost, kept or partly
        written. The result is durable.
        """
        fate = rng.choice(("lost", "kept", "torn"))
        if self._unsynced or self._stored is not None:
            changes, self.data = self._unsynced, self._durable()
            if fate == "kept":
                self._redo(changes)
            elif fate == "torn" and changes:
                self._tear(changes, rng)
            self._unsynced, self._stored = [], None

    def _durable(self) -> bytearray:
        """Return the bytes that are on disk."""
        if self._stored is not None:
            return bytearray(self._stored)
        durable = bytearray(self.data)
        for change in reversed(self._unsynced):
            _put(durable, change.old_length, change.offset, change.old)
        return durable

    def _redo(self, changes: list[_Change]) -> None:
        for change in changes:
            _put(self.data, change.new_length, change.offset, change.new)

    def _tear(self, changes: list[_Change], rng: random.Random) -> None:
        whole = rng.randrange(len(changes))
        self._redo(changes[:whole])
        torn = changes[whole]
        sectors = -(-(torn.offset % SECTOR_BYTES + len(torn.new)) // SECTOR_BYTES)
        end = torn.offset // SECTOR_BYTES * SECTOR_BYTES + rng.randint(0, sectors) * SECTOR_BYTES
        new = torn.new[: max(0, end - torn.offset)]
        if new:
            _put(self.data, max(len(self.data), torn.offset + len(new)), torn.offset, new)

    def _change(self, offset: int, new: bytes, new_length: int) -> None:
        old_length = len(self.data)
        end = offset + len(new) if new else old_length  # a truncation removes the whole tail
        self._unsynced.append(
            _Change(
                offset=offset,
                old=bytes(self.data[offset:end]),
                old_length=old_length,
                new=new,
                new_length=new_length,
            )
        )
        _put(self.data, new_length, offset, new)


def _put(content: bytearray, length: int, offset: int, data: bytes) -> None:
    if length < len(content):
        del content[length:]
    else:
        content.extend(bytes(length - len(content)))
    content[offset : offset + len(data)] = data


def _sectors(change: _Change) -> tuple[int, int]:
    """Return the sector-aligned byte range that a change dirties."""
    end = change.offset + len(change.new)
    return change.offset // SECTOR_BYTES * SECTOR_BYTES, -(-end // SECTOR_BYTES) * SECTOR_BYTES


PAGE_BYTES = 4096
"""The page size of an SQLite database."""

_numbers = itertools.count()


def _remove(file: int, paths: Sequence[str]) -> None:
    os.close(file)
    for path in paths:
        with suppress(FileNotFoundError):
            Path(path).unlink()


@cache
def _nothing() -> sqlite3.Connection:
    """Return a shared, empty in-memory database: the state to which a crash reverts a database that
    was never synced.
    """
    return sqlite3.connect(":memory:", check_same_thread=False)


COMMITS_PER_COPY = 50
"""One commit in this many is snapshotted on average, as a state that a crash can return to."""


class _Connection(sqlite3.Connection):
    """An SQLite connection that reports commits and syncs to its simulated database."""

    database: Database
    sync: Callable[[], None]
    read: Callable[[], None]
    take: Callable[[int], None]
    syncs_commits = False
    changes = False  # whether this is a write transaction

    def execute(self, sql: str, *parameters: Any) -> sqlite3.Cursor:
        if sql.startswith("BEGIN"):
            self.changes = sql == "BEGIN IMMEDIATE"
        elif sql.startswith("SELECT"):
            self._on_disk(self.read)
        elif sql == "COMMIT" and self.changes:
            self._on_disk(self.take, PAGE_BYTES)  # at least one page of the WAL
        elif sql.startswith("PRAGMA wal_checkpoint"):
            self._on_disk(self.sync)
            (pages,) = super().execute("PRAGMA page_count").fetchone()
            self._on_disk(self.take, pages * PAGE_BYTES - self.database.used_bytes)
        if sql.startswith("PRAGMA synchronous"):
            self.syncs_commits = sql.endswith("FULL")
            sql = "PRAGMA synchronous = OFF"  # never wait for the real disk
        cursor = super().execute(sql, *parameters)
        if sql == "COMMIT":
            self.database.committed(synced=self.syncs_commits)
        elif sql.startswith("PRAGMA wal_checkpoint"):
            self.database.committed(synced=True)
        return cursor

    def _on_disk(self, work: Callable[..., None], *arguments: int) -> None:
        try:
            work(*arguments)
        except OSError as error:
            if self.in_transaction:  # SQLite silently rolls back the whole transaction
                super().execute("ROLLBACK")
            # SQLite inspects errno only for writes, and does not recognize EDQUOT.
            is_full = work == self.take and error.errno == errno.ENOSPC
            what = "database or disk is full" if is_full else "disk I/O error"
            raise sqlite3.OperationalError(what) from error


def forked(rng: random.Random) -> random.Random:
    """Return a new random generator derived from `rng`, without advancing `rng`."""
    fork = random.Random()
    fork.setstate(rng.getstate())
    return random.Random(fork.getrandbits(64))


class Database:
    """An SQLite database that exists as long as this object, even if its connections close.

    It is a real database in WAL mode, so connections are isolated as they would be on disk. As with
    ``synchronous = NORMAL``, transactions are atomic, and a crash returns to some commit at or
    after the last synced one.
    """

    def __init__(self, rng: random.Random) -> None:
        self._random = rng
        self._path = path = f"{process_folder()}/{next(_numbers)}"
        self._keeper = self._connect()
        self._keeper.execute("PRAGMA journal_mode = WAL")
        self._file = os.open(path, os.O_RDONLY)  # a test may drop its privileges later
        weakref.finalize(self, _remove, self._file, (path, f"{path}-wal", f"{path}-shm"))
        self._keeper.execute("PRAGMA user_version")  # opens the WAL, which the last close removes
        self._open: list[sqlite3.Connection] = []
        self._synced = self._later = _nothing()

    @classmethod
    def of_image(cls, content: bytes, rng: random.Random) -> Database:
        """Create a database from the bytes of a database file."""
        made = cls(rng)
        with TemporaryDirectory(dir=process_folder()) as folder:
            path = Path(folder) / "image"
            path.write_bytes(content)
            with closing(sqlite3.connect(path)) as source:
                source.execute("PRAGMA journal_mode = DELETE")
                source.backup(made._keeper)
        made.committed(synced=True)
        return made

    def connect(
        self, sync: Callable[[], None], read: Callable[[], None], take: Callable[[int], None]
    ) -> sqlite3.Connection:
        """Open a connection whose disk accesses go through the given hooks.

        `sync` and `read` raise OSError if the disk fails, and `take` if it lacks the space.
        """
        connection = self._connect()
        connection.sync, connection.read, connection.take = sync, read, take
        self._open.append(connection)
        return connection

    @property
    def used_bytes(self) -> int:
        """The size of the database without its WAL, which SQLite overwrites in place."""
        return os.fstat(self._file).st_size

    def end(self) -> None:
        """Close all connections. Commits are kept and open transactions are rolled back."""
        for connection in self._open:
            connection.close()
        self._open = []

    def copy(self) -> Database:
        copy = Database(forked(self._random))
        self._keeper.backup(copy._keeper)
        copy.committed(synced=True)
        return copy

    def crash(self) -> None:
        """Simulate a power loss: keep the database's current state, or revert to a commit no older
        than the last synced one. The result is durable.
        """
        self.end()
        image = self._random.choice((self._synced, self._later, self._keeper))
        if image is not self._keeper:
            image.backup(self._keeper)
        self.committed(synced=True)

    def committed(self, *, synced: bool) -> None:
        if synced:
            self._synced = self._later = self._image()
        elif self._random.randrange(COMMITS_PER_COPY) == 0:
            self._later = self._image()

    def _image(self) -> sqlite3.Connection:
        image = sqlite3.connect(":memory:", check_same_thread=False)
        self._keeper.backup(image)
        return image

    def _connect(self) -> _Connection:
        connection = sqlite3.connect(
            self._path, check_same_thread=False, isolation_level=None, factory=_Connection
        )
        connection.database = self
        connection.execute("PRAGMA synchronous = OFF")
        return connection


def image_of(database: sqlite3.Connection, without: Sequence[str] = ()) -> bytes:
    """Return a database as the bytes of a file, by way of a real temporary file."""
    with TemporaryDirectory(dir=process_folder()) as folder:
        path = Path(folder) / "image"
        with closing(sqlite3.connect(path, isolation_level=None)) as target:
            copy_without(database, target, without)
        return path.read_bytes()


class Folder:
    """A folder's current entries and the entries that would survive a crash."""

    def __init__(self) -> None:
        self.nodes: dict[str, Node] = {}
        self.durable: dict[str, Node] = {}

    def add(self, name: str, node: Node) -> None:
        """Add a directory entry that survives a crash without a sync."""
        self.nodes[name] = self.durable[name] = node

    def take(self, name: str) -> Node:
        """Remove a directory entry, with no sync needed to survive a crash, and return its file,
        folder or database.
        """
        self.durable.pop(name, None)
        return self.nodes.pop(name)

    def walk(self) -> Iterator[FileContent | Database]:
        """Yield every file and database in this folder and its subfolders."""
        for node in self.nodes.values():
            if isinstance(node, Folder):
                yield from node.walk()
            else:
                yield node

    def copy(self) -> Folder:
        """Return a recursive copy of the durable state."""
        copy = Folder()
        for name, node in sorted(self.durable.items()):
            copy.add(name, node.copy())
        return copy

    def crash(self, rng: random.Random) -> None:
        """Simulate a power loss: revert to the durable directory entries, and simulate it in each
        file, subfolder and database.
        """
        self.nodes = dict(self.durable)
        for name in sorted(self.nodes):
            node = self.nodes[name]
            if isinstance(node, Database):
                node.crash()  # uses its own random generator
            else:
                node.crash(rng)


Node: TypeAlias = Folder | FileContent | Database


@dataclass(frozen=True, slots=True)
class EntryChange:
    """A change to a directory entry: `name` in `folder` is set to `node`, or removed if None."""

    folder: Folder
    name: str
    node: Node | None

    def apply(self) -> None:
        self._put(self.folder.nodes)

    def make_durable(self) -> None:
        self._put(self.folder.durable)

    def _put(self, nodes: dict[str, Node]) -> None:
        if self.node is None:
            nodes.pop(self.name, None)
        else:
            nodes[self.name] = self.node
