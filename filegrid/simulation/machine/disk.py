"""An in-memory disk that guarantees only synced data and supports fault injection.

As on real file systems, contents are durable once the file is synced, and directory entries once
their folder is synced. In a crash, a seeded random generator decides the fate of everything else.
"""

from __future__ import annotations

import errno
import os
import random
import sqlite3
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field

from filegrid.runtime import Bytes
from filegrid.simulation.machine.inode import (
    Database,
    EntryChange,
    FileContent,
    Folder,
    Node,
    forked,
    image_of,
)

UNMOUNTED = "/unmounted"

LITTLE_BYTES = 100_000
"""The free space below which a disk counts as full."""

_OPENING = frozenset({"create", "open", "lock", "names", "sync_folder", "database"})
"""The operations that need a file descriptor."""


@dataclass(slots=True)
class _Run:
    """The state that ends with the process that uses the disk: its open files and locks."""

    ended: bool = False
    operations_left: int | None = None
    locks: set[str] = field(default_factory=set)
    open_files: dict[SimulatedFile, str] = field(default_factory=dict)

    @property
    def off(self) -> bool:
        return self.ended or self.operations_left == 0


class SimulatedFile:
    """An open file of a :class:`SimulatedDisk`.

    :ivar is_lost: whether its file system was unmounted.
    """

    def __init__(
        self, disk: SimulatedDisk, path: str, content: FileContent, writable: bool
    ) -> None:
        self._disk = disk
        self._run = disk._run
        self._path = path
        self._content = content
        self._writable = writable
        self._closed = False
        self.is_lost = False
        self._run.open_files[self] = path

    def pwrite(self, pieces: Sequence[Bytes], offset: int) -> None:
        self._enter("pwrite", changes=True)
        data = b"".join(pieces)
        if not data:
            return
        growth = offset + len(data) - self._content.used_bytes
        if growth > 0:
            self._disk._take(growth, self._path)
        self._content.write(data, offset)

    def pwrite_synced(self, pieces: Sequence[Bytes], offset: int) -> None:
        self.pwrite(pieces, offset)
        self.datasync()

    def pread(self, length: int, offset: int) -> bytes:
        self._enter("pread")
        if not self._content.readable:
            raise _error(errno.EIO, self._path)
        return bytes(memoryview(self._content.data)[offset : offset + length])

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        """Read from the page cache, which holds all readable data in a simulation."""
        if self._closed or not self._content.readable:
            return None
        data = bytes(memoryview(self._content.data)[offset : offset + length])
        return data if len(data) == length else None

    def size(self) -> int:
        self._enter("size")
        return len(self._content.data)

    def truncate(self, length: int) -> None:
        self._enter("truncate", changes=True)
        self._content.truncate(length)
        self._disk._used = None

    def reserve(self, length: int) -> None:
        self._enter("reserve", changes=True)
        growth = length - self._content.used_bytes
        if growth > 0:
            self._disk._take(growth, self._path)
            self._content.reserved_bytes = length

    def start_writeback(self, offset: int, length: int) -> None:
        """Do nothing, because starting writeback guarantees no durability."""

    def uncache(self) -> None:
        self._content.uncache()

    def read_no_further(self) -> None:
        """Do nothing, because the simulated disk has no readahead."""

    def datasync(self) -> None:
        try:
            self._enter("datasync")
        except OSError:
            if not (self._closed or self._run.off):
                self._content.lose()
            raise
        self._content.synced()

    def close(self) -> None:
        self._closed = True
        self._run.open_files.pop(self, None)

    def _enter(self, operation: str, *, changes: bool = False) -> None:
        if self._closed or (changes and not self._writable):
            raise _error(errno.EBADF, self._path)
        if self.is_lost:
            raise _error(errno.EIO, self._path)
        self._disk._enter(self._run, operation, self._path, changes=changes)


class _SimulatedLock:
    def __init__(self, run: _Run, path: str) -> None:
        self._run = run
        self._path = path

    def close(self) -> None:
        self._run.locks.discard(self._path)


class SimulatedDisk:
    """The file system of one machine. It is not thread-safe, and `rng` makes all random choices.

    :param capacity_bytes: the total space for all files and databases.
    :ivar quota_bytes: the user's disk quota, which only a failing write reveals.
    :ivar has_inodes: whether more files can be created.
    :ivar read_only: whether all changes are rejected.
    :ivar starved: whether the machine has run out of file descriptors.
    """

    def __init__(self, rng: random.Random, capacity_bytes: int = 1 << 40) -> None:
        self.capacity_bytes = capacity_bytes
        self.quota_bytes = 1 << 60
        self.has_inodes = True
        self.read_only = False
        self.starved = False
        self._random = rng
        self._root = Folder()
        self._run = _Run()
        self._unsynced: list[tuple[EntryChange, ...]] = []
        self._failures: defaultdict[str, deque[int]] = defaultdict(deque)
        self._used: int | None = None  # files only; databases report their own size
        self._databases: list[Database] = []

    # File system operations

    def create(self, path: str) -> SimulatedFile:
        self._enter(self._run, "create", path, changes=True)
        folder, name = self._parent(path)
        if name in folder.nodes:
            raise _error(errno.EEXIST, path)
        if not self.has_inodes:
            raise _error(errno.ENOSPC, path)
        content = FileContent()
        self._name(EntryChange(folder, name, content))
        return SimulatedFile(self, path, content, True)

    def create_bulk(self, path: str) -> SimulatedFile:
        return self.create(path)

    def open(self, path: str, *, writable: bool = False) -> SimulatedFile:
        self._enter(self._run, "open", path, changes=writable)
        return SimulatedFile(self, path, self._content(path), writable)

    def settle(self, path: str) -> None:
        self._enter(self._run, "settle", path)
        node = self._node(path)
        if isinstance(node, FileContent):
            node.synced()
            node.uncache()

    def rename(self, source: str, target: str) -> None:
        self._enter(self._run, "rename", source, changes=True)
        old_folder, old_name = self._parent(source)
        new_folder, new_name = self._parent(target)
        node, replaced = self._node(source), new_folder.nodes.get(new_name)
        if isinstance(replaced, Folder):
            raise _error(errno.EISDIR, target)
        if node is not replaced:
            self._name(
                EntryChange(old_folder, old_name, None), EntryChange(new_folder, new_name, node)
            )
            if replaced is not None:
                self._used = None

    def remove(self, path: str) -> None:
        self._enter(self._run, "remove", path, changes=True)
        if isinstance(self._node(path), Folder):
            raise _error(errno.EISDIR, path)
        self._name(EntryChange(*self._parent(path), None))
        self._used = None

    def sync_folder(self, path: str) -> None:
        self._enter(self._run, "sync_folder", path)
        # A rename is atomic across two folders, so it also makes the earlier changes in the other
        # folder durable.
        folders = [self._folder(path)]
        unsynced, durable = [], []
        for change in reversed(self._unsynced):
            if any(naming.folder in folders for naming in change):
                folders.extend(naming.folder for naming in change)
                durable.append(change)
            else:
                unsynced.append(change)
        for change in reversed(durable):
            for naming in change:
                naming.make_durable()
        self._unsynced = unsynced[::-1]

    def make_folders(self, path: str) -> None:
        self._enter(self._run, "make_folders", path)
        folder = self._root
        for name in _names(path):
            node = folder.nodes.get(name)
            if node is None:
                node = Folder()
                folder.add(name, node)
            if not isinstance(node, Folder):
                raise _error(errno.EEXIST, path)
            folder = node

    def names(self, path: str) -> list[str]:
        self._enter(self._run, "names", path)
        return sorted(self._folder(path).nodes)

    def exists(self, path: str) -> bool:
        self._enter(self._run, "exists", path)
        try:
            self._node(path)
        except OSError:
            return False
        return True

    def space(self, path: str) -> tuple[int, int]:
        self._node(path)
        free_bytes = self.capacity_bytes - self._used_bytes() if self.has_inodes else 0
        return self.capacity_bytes, max(0, free_bytes)

    def takes_files(self, path: str) -> bool:
        self._node(path)
        return self.has_inodes

    def lock(self, path: str) -> _SimulatedLock:
        self._enter(self._run, "lock", path)
        folder, name = self._parent(path)
        if name not in folder.nodes:
            self._name(EntryChange(folder, name, FileContent()))
        if path in self._run.locks:
            raise _error(errno.EAGAIN, path)
        self._run.locks.add(path)
        return _SimulatedLock(self._run, path)

    def database(self, path: str) -> sqlite3.Connection:
        """Open a simulated database. It outlives its connections, and its name is durable at
        once.
        """
        self._enter(self._run, "database", path)
        folder, name = self._parent(path)
        node = folder.nodes.get(name)
        if node is None:
            node = Database(forked(self._random))
            folder.add(name, node)
            self._used = None
        elif isinstance(node, FileContent):
            node = Database.of_image(bytes(node.data), forked(self._random))
            folder.add(name, node)
            self._used = None
        if not isinstance(node, Database):
            raise sqlite3.DatabaseError("file is not a database")
        run = self._run
        return node.connect(
            lambda: self._enter(run, "datasync", path, changes=True),
            lambda: self._fail("select", path),
            lambda growth_bytes: self._need(growth_bytes, path),
        )

    def copy_database(
        self, database: sqlite3.Connection, path: str, *, without: Sequence[str] = ()
    ) -> None:
        with closing(self.create(path)) as file:
            file.pwrite([image_of(database, without)], 0)

    # Fault injection

    def kill(self) -> None:
        """Kill the process that uses the disk. All written data survives for the next process."""
        self._run.ended = True
        self._run = _Run()
        for node in self._root.walk():
            if isinstance(node, Database):
                node.end()

    def crash(self) -> None:
        """Simulate a power loss and a reboot, which closes all files and releases all locks.

        Unsynced changes are lost, kept or partly kept. What survives is a prefix: whole sectors of
        a file's writes, the first changes to a folder, or the first commits of a database.
        """
        self.kill()
        stopped: list[Folder] = []
        loss = self._random.random()
        for change in self._unsynced:
            folders = [naming.folder for naming in change]
            if any(folder in stopped for folder in folders) or self._random.random() < loss:
                stopped.extend(folders)
            else:
                for naming in change:
                    naming.make_durable()
        self._unsynced = []
        self._root.crash(self._random)
        self._used = None

    def cut_power_after(self, operations: int) -> None:
        """Make all operations after the next `operations` fail, until :meth:`crash` is called."""
        self._run.operations_left = operations

    def fail_next(self, operation: str, code: int, *, times: int = 1) -> None:
        """Make the next `times` calls of a disk or file method raise ``OSError(code)``.

        A failed datasync loses the data written since the previous one. That data stays readable,
        even for later processes, until it is evicted from the cache or the power fails.

        :param operation: the method's name, such as ``"pwrite"`` or ``"sync_folder"``, or
            ``"select"`` for a query of any database.
        """
        self._failures[operation].extend([code] * times)

    @property
    def fails(self) -> bool:
        """Whether failures are pending, or the disk is read-only, nearly full or out of
        descriptors.
        """
        if self.starved or self.read_only or any(self._failures.values()):
            return True
        return self.capacity_bytes - self._used_bytes() < LITTLE_BYTES

    def heal(self) -> None:
        """Cancel pending :meth:`fail_next` failures, and clear `starved` and `read_only`."""
        self.starved = self.read_only = False
        self._failures.clear()

    @property
    def open_files(self) -> list[str]:
        """The path of each file that the process has open."""
        return list(self._run.open_files.values())

    def fail_reads(self, path: str) -> None:
        """Make all further reads of a file raise EIO, as a bad sector would."""
        self._content(path).readable = False

    def flip_bits(self, path: str, offset: int, mask: int = 1) -> None:
        """Silently corrupt the byte at `offset`."""
        self._content(path).flip(offset, mask)

    def wipe(self) -> None:
        """Erase everything, as if the disk were replaced by an empty one."""
        self.crash()
        self._root = Folder()

    def unmount(self, path: str) -> None:
        """Unmount the file system at `path`, which leaves an empty mount point.

        Until :meth:`mount` is called, its contents are at ``UNMOUNTED + path``.
        """
        for file, file_path in list(self._run.open_files.items()):
            if file_path.startswith(f"{path}/"):
                file.is_lost = True
        parent, name = self._parent(path)
        if UNMOUNTED[1:] not in self._root.nodes:
            self._root.add(UNMOUNTED[1:], Folder())
        self._folder(UNMOUNTED).add(name, parent.nodes[name])
        parent.add(name, Folder())

    def mount(self, path: str) -> None:
        """Mount the file system that :meth:`unmount` removed."""
        parent, name = self._parent(path)
        parent.add(name, self._folder(UNMOUNTED).take(name))

    @property
    def unmounted(self) -> list[str]:
        """The paths of the file systems that are currently unmounted."""
        away = self._root.nodes.get(UNMOUNTED[1:])
        return sorted(f"/{name}" for name in away.nodes) if isinstance(away, Folder) else []

    def image(self) -> Folder:
        """Return a snapshot of all durable data, for :meth:`put_back`."""
        return self._root.copy()

    def put_back(self, image: Folder) -> None:
        """Roll the disk back to a snapshot."""
        self.crash()
        self._root = image.copy()

    @contextmanager
    def failures_suspended(self) -> Iterator[None]:
        """Suspend injected failures while an invariant checker reads the disk, so that they affect
        only the node.
        """
        failures, self._failures = self._failures, defaultdict(deque)
        try:
            yield
        finally:
            self._failures = failures

    # Internals

    def _enter(self, run: _Run, operation: str, path: str, *, changes: bool = False) -> None:
        if run.off:
            raise OSError(errno.EIO, "the machine is off", path)
        if run.operations_left is not None:
            run.operations_left -= 1
        if self.starved and operation in _OPENING:
            raise _error(errno.ENFILE, path)
        if self.read_only and changes:
            raise _error(errno.EROFS, path)
        self._fail(operation, path)

    def _fail(self, operation: str, path: str) -> None:
        if self._failures[operation]:
            raise _error(self._failures[operation].popleft(), path)

    def _take(self, growth_bytes: int, path: str) -> None:
        self._need(growth_bytes, path)
        if self._used is not None:
            self._used += growth_bytes

    def _need(self, growth_bytes: int, path: str) -> None:
        if growth_bytes <= 0:
            return
        used = self._used_bytes() + growth_bytes
        if used > self.quota_bytes:
            raise _error(errno.EDQUOT, path)
        if used > self.capacity_bytes:
            raise _error(errno.ENOSPC, path)

    def _used_bytes(self) -> int:
        if self._used is None:
            nodes = [*self._root.walk()]
            self._used = sum(node.used_bytes for node in nodes if isinstance(node, FileContent))
            self._databases = [node for node in nodes if isinstance(node, Database)]
        return self._used + sum(one.used_bytes for one in self._databases)

    def _name(self, *change: EntryChange) -> None:
        for naming in change:
            naming.apply()
        self._unsynced.append(change)

    def _node(self, path: str) -> Node:
        node: Node = self._root
        for name in _names(path):
            if not isinstance(node, Folder):
                raise _error(errno.ENOTDIR, path)
            if name not in node.nodes:
                raise _error(errno.ENOENT, path)
            node = node.nodes[name]
        return node

    def _folder(self, path: str) -> Folder:
        node = self._node(path)
        if not isinstance(node, Folder):
            raise _error(errno.ENOTDIR, path)
        return node

    def _content(self, path: str) -> FileContent:
        node = self._node(path)
        if not isinstance(node, FileContent):
            raise _error(errno.EISDIR if isinstance(node, Folder) else errno.EINVAL, path)
        return node

    def _parent(self, path: str) -> tuple[Folder, str]:
        folder, _, name = path.rpartition("/")
        return self._folder(folder), name


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)


def _names(path: str) -> list[str]:
    return [name for name in path.split("/") if name]
