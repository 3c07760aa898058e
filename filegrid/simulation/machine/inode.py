"""What a simulated disk holds: files, folders and databases, and what a crash does to each."""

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

from filegrid.simulation.machine.temp_folder import room
from filegrid.storage.disk import copy_without

SECTOR_BYTES = 512
"""What a disk writes whole or not at all; and the least that a system writes of what it has in
memory, in file systems with blocks of this length."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Change:
    """A write or truncation since the last sync, and how to undo it."""

    offset: int
    old: bytes
    old_length: int
    new: bytes
    new_length: int


class Content:
    """Bytes of a file as they are shown, with the changes since they were last synced.

    A failed sync leaves shown what the disk has not, as on Linux: it counts as written from then
    on, so that a later sync succeeds and writes nothing of it (Rebello et al., "Can Applications
    Recover from fsync Failures?", USENIX ATC 2020).
    """

    def __init__(self) -> None:
        self.data = bytearray()
        self.reserved_bytes = 0
        self.readable = True
        self._unsynced: list[_Change] = []
        self._stored: bytearray | None = None  # what the disk has, where a sync failed

    @property
    def used_bytes(self) -> int:
        return max(len(self.data), self.reserved_bytes)

    def write(self, new: bytes, offset: int) -> None:
        self._change(offset, new, max(len(self.data), offset + len(new)))

    def truncate(self, length: int) -> None:
        self._change(length, b"", length)

    def synced(self) -> None:
        """What was written since the last sync survives every crash."""
        if self._stored is not None:
            for change in self._unsynced:
                _put(self._stored, change.new_length, 0, b"")
            for start, end in map(_sectors, self._unsynced):
                self._stored[start:end] = self.data[start:end]
        self._unsynced.clear()

    def lose(self) -> None:
        """As a sync that failed: what was written since the last one is shown, and not on disk."""
        self._stored = self._durable()
        self._unsynced.clear()

    def uncache(self) -> None:
        """Show what the disk has, but for what is yet to be written."""
        if self._stored is not None:
            shown = bytes(self.data)
            self.data[:] = self._stored[: len(shown)].ljust(len(shown), b"\0")
            for start, end in map(_sectors, self._unsynced):
                self.data[start:end] = shown[start:end]

    def flip(self, offset: int, mask: int) -> None:
        """Change a byte on the disk, and as it is shown."""
        self.data[offset] ^= mask
        if self._stored is not None and offset < len(self._stored):
            self._stored[offset] = self.data[offset]

    def copy(self) -> Content:
        """As it would be if a crash took all that was not synced."""
        copy = Content()
        copy.data, copy.readable = self._durable(), self.readable
        return copy

    def crash(self, rng: random.Random) -> None:
        """Lose, keep or tear what was not synced; what remains is synced."""
        fate = rng.choice(("lost", "kept", "torn"))
        if self._unsynced or self._stored is not None:
            changes, self.data = self._unsynced, self._durable()
            if fate == "kept":
                self._redo(changes)
            elif fate == "torn" and changes:
                self._tear(changes, rng)
            self._unsynced, self._stored = [], None

    def _durable(self) -> bytearray:
        """What the disk has of it."""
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
        end = offset + len(new) if new else old_length  # a truncation takes all behind it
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
    """From where to where the file is written for a change."""
    end = change.offset + len(change.new)
    return change.offset // SECTOR_BYTES * SECTOR_BYTES, -(-end // SECTOR_BYTES) * SECTOR_BYTES


PAGE_BYTES = 4096
"""Of a database."""

_numbers = itertools.count()


def _remove(file: int, paths: Sequence[str]) -> None:
    os.close(file)
    for path in paths:
        with suppress(FileNotFoundError):
            Path(path).unlink()


@cache
def _nothing() -> sqlite3.Connection:
    """What is in every new database."""
    return sqlite3.connect(":memory:", check_same_thread=False)


COMMITS_PER_COPY = 50
"""Of one commit in so many a copy is kept, for a crash that loses those that came after it."""


class _Connection(sqlite3.Connection):
    """Tells its database of commits, and of what makes them durable."""

    database: Database
    sync: Callable[[], None]
    read: Callable[[], None]
    take: Callable[[int], None]
    syncs_commits = False
    changes = False  # whether the transaction may

    def execute(self, sql: str, *parameters: Any) -> sqlite3.Cursor:
        if sql.startswith("BEGIN"):
            self.changes = sql == "BEGIN IMMEDIATE"
        elif sql.startswith("SELECT"):
            self._on_disk(self.read)
        elif sql == "COMMIT" and self.changes:
            self._on_disk(self.take, PAGE_BYTES)  # of SQLite's own log; at least
        elif sql.startswith("PRAGMA wal_checkpoint"):
            self._on_disk(self.sync)
            (pages,) = super().execute("PRAGMA page_count").fetchone()
            self._on_disk(self.take, pages * PAGE_BYTES - self.database.used_bytes)
        if sql.startswith("PRAGMA synchronous"):
            self.syncs_commits = sql.endswith("FULL")
            sql = "PRAGMA synchronous = OFF"  # no real disk is to be waited for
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
            if self.in_transaction:  # all of it goes, and SQLite does not say so
                super().execute("ROLLBACK")
            # Only where it writes SQLite looks what the system says, and knows no quota.
            is_full = work == self.take and error.errno == errno.ENOSPC
            what = "database or disk is full" if is_full else "disk I/O error"
            raise sqlite3.OperationalError(what) from error


def forked(rng: random.Random) -> random.Random:
    """More chance, of which nothing else notices."""
    fork = random.Random()
    fork.setstate(rng.getstate())
    return random.Random(fork.getrandbits(64))


class Database:
    """An SQLite database that lasts as long as this object, whoever closes it.

    It is a real one in WAL mode, so that connections see of each other what they would on a disk.
    As with ``synchronous = NORMAL`` it keeps of each transaction all or nothing at a crash, and is
    then as it was at some commit since the last that was synced.
    """

    def __init__(self, rng: random.Random) -> None:
        self._random = rng
        self._path = path = f"{room()}/{next(_numbers)}"
        self._keeper = self._connect()
        self._keeper.execute("PRAGMA journal_mode = WAL")
        self._file = os.open(path, os.O_RDONLY)  # a test may go on as a user who may not look there
        weakref.finalize(self, _remove, self._file, (path, f"{path}-wal", f"{path}-shm"))
        self._keeper.execute("PRAGMA user_version")  # has its log open: whoever is last removes it
        self._open: list[sqlite3.Connection] = []
        self._synced = self._later = _nothing()

    @classmethod
    def of_image(cls, content: bytes, rng: random.Random) -> Database:
        """What a file holds that a database was copied to."""
        made = cls(rng)
        with TemporaryDirectory(dir=room()) as folder:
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
        """:param sync, read, take: raise OSError where the disk does not, or has not so many bytes
        for it."""
        connection = self._connect()
        connection.sync, connection.read, connection.take = sync, read, take
        self._open.append(connection)
        return connection

    @property
    def used_bytes(self) -> int:
        """Without SQLite's own log, which it writes again and again in the same place."""
        return os.fstat(self._file).st_size

    def end(self) -> None:
        """End the process that has it open: commits are kept, open transactions rolled back."""
        for connection in self._open:
            connection.close()
        self._open = []

    def copy(self) -> Database:
        copy = Database(forked(self._random))
        self._keeper.backup(copy._keeper)
        copy.committed(synced=True)
        return copy

    def crash(self) -> None:
        """Go back to what it was once, or stay; what it is then is synced."""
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
    """A database as the bytes of a file: SQLite makes them in a real one, for a moment."""
    with TemporaryDirectory(dir=room()) as folder:
        path = Path(folder) / "image"
        with closing(sqlite3.connect(path, isolation_level=None)) as target:
            copy_without(database, target, without)
        return path.read_bytes()


class Folder:
    """Names as they are, and as they are after a crash."""

    def __init__(self) -> None:
        self.nodes: dict[str, Node] = {}
        self.durable: dict[str, Node] = {}

    def add(self, name: str, node: Node) -> None:
        """Durably from the start."""
        self.nodes[name] = self.durable[name] = node

    def take(self, name: str) -> Node:
        """Durably out of it."""
        self.durable.pop(name, None)
        return self.nodes.pop(name)

    def walk(self) -> Iterator[Content | Database]:
        """Every file and database in it and below."""
        for node in self.nodes.values():
            if isinstance(node, Folder):
                yield from node.walk()
            else:
                yield node

    def copy(self) -> Folder:
        """With what is durable now, down to the last file."""
        copy = Folder()
        for name, node in sorted(self.durable.items()):
            copy.add(name, node.copy())
        return copy

    def crash(self, rng: random.Random) -> None:
        """Go back to the durable names, and let the crash reach what they name."""
        self.nodes = dict(self.durable)
        for name in sorted(self.nodes):
            node = self.nodes[name]
            if isinstance(node, Database):
                node.crash()  # by chances of its own
            else:
                node.crash(rng)


Node: TypeAlias = Folder | Content | Database


@dataclass(frozen=True, slots=True)
class Naming:
    """`name` in `folder` comes to mean `node`, or nothing."""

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
