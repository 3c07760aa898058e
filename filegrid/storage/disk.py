"""The real file system, and helpers that work on any :class:`filegrid.runtime.Disk`.

:class:`RealDisk` implements the interface with system calls, and the module
    :mod:`filegrid.simulation.machine.disk` simulates it.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from filegrid.errors import DiskFailed, GridError, NoSpace
from filegrid.runtime import Bytes, Disk
from filegrid.storage.descriptors import descriptor_limit_error
from filegrid.storage.direct_io import Buffers, DirectFile

_MAX_PIECES: int = os.sysconf("SC_IOV_MAX")
"""The most buffers per pwritev call. More would fail with EINVAL."""

MIN_INODES = 64
"""The number of free inodes below which a file system counts as full. Logs, fence updates and
removals need inodes as well as space (R22).
"""

# Python builds for an old C library, such as conda-forge's, lack the flags of preadv2 and pwritev2.
_RWF_DSYNC: int | None = getattr(os, "RWF_DSYNC", None)
_RWF_NOWAIT: int | None = getattr(os, "RWF_NOWAIT", None)

_SYNC_FILE_RANGE_WRITE = 2  # from <fcntl.h>: start writeback without waiting


def _find_sync_file_range() -> Callable[[int, int, int, int], int] | None:
    try:
        call = ctypes.CDLL(None).sync_file_range
    except (AttributeError, OSError):
        return None  # not Linux; the final datasync does all the work
    call.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    found: Callable[[int, int, int, int], int] = call
    return found


_sync_file_range = _find_sync_file_range()


def start_writeback(fd: int, offset: int = 0, length: int = 0) -> None:
    """Start writing a range, by default the whole file, to disk without waiting."""
    if _sync_file_range is not None:
        # Ignore the result: the next sync reports any write error.
        _sync_file_range(fd, offset, length, _SYNC_FILE_RANGE_WRITE)


def pwrite_all(fd: int, pieces: Sequence[Bytes], offset: int, flags: int = 0) -> None:
    """Write all pieces consecutively at `offset`, in as few system calls as possible.

    :param flags: flags for pwritev2.
    """
    left = [memoryview(piece).cast("B") for piece in pieces if len(piece)]
    first = 0
    while first < len(left):
        count = os.pwritev(fd, left[first : first + _MAX_PIECES], offset, flags)
        offset += count
        while first < len(left) and count >= len(left[first]):
            count -= len(left[first])
            first += 1
        if count:  # a short write ended inside this piece
            left[first] = left[first][count:]


def sync_folder(path: str | Path) -> None:
    """Make the entries of a local folder durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


class RealFile:
    """An open file on the real file system."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    def pwrite(self, pieces: Sequence[Bytes], offset: int) -> None:
        pwrite_all(self._fd, pieces, offset)

    def pwrite_synced(self, pieces: Sequence[Bytes], offset: int) -> None:
        if _RWF_DSYNC is not None:
            try:
                pwrite_all(self._fd, pieces, offset, _RWF_DSYNC)
                return
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.ENOSYS):  # a kernel without the flag
                    raise
        self.pwrite(pieces, offset)
        self.datasync()

    def pread(self, length: int, offset: int) -> bytes:
        data = os.pread(self._fd, length, offset)
        if len(data) == length or not data:
            return data
        pieces = [data]
        read = len(data)
        while read < length and (data := os.pread(self._fd, length - read, offset + read)):
            pieces.append(data)
            read += len(data)
        return b"".join(pieces)

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        if _RWF_NOWAIT is None:
            return None
        data = bytearray(length)
        try:
            count = os.preadv(self._fd, [data], offset, _RWF_NOWAIT)
        except OSError:  # not cached, or the file system does not support the flag
            return None
        return data if count == length else None

    def fileno(self) -> int:
        return self._fd

    def size(self) -> int:
        return os.fstat(self._fd).st_size

    def truncate(self, length: int) -> None:
        os.ftruncate(self._fd, length)

    def reserve(self, length: int) -> None:
        os.posix_fallocate(self._fd, 0, length)

    def start_writeback(self, offset: int, length: int) -> None:
        start_writeback(self._fd, offset, length)

    def uncache(self) -> None:
        os.posix_fadvise(self._fd, 0, 0, os.POSIX_FADV_DONTNEED)

    def read_no_further(self) -> None:
        os.posix_fadvise(self._fd, 0, 0, os.POSIX_FADV_RANDOM)

    def datasync(self) -> None:
        if self._fd < 0:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))  # fdatasync would raise ValueError
        os.fdatasync(self._fd)

    def close(self) -> None:
        fd, self._fd = self._fd, -1  # later calls get EBADF rather than another file
        if fd >= 0:
            os.close(fd)

    def __del__(self) -> None:
        self.close()  # in case a thread opened it for a caller that has cancelled


class RealDisk:
    """The real file system. Files and folders are created accessible only to their owner."""

    def __init__(self) -> None:
        self._buffers = Buffers()

    def create(self, path: str) -> RealFile:
        return RealFile(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600))

    def create_bulk(self, path: str) -> RealFile | DirectFile:
        plain = self.create(path)
        try:
            fd = os.open(path, os.O_WRONLY | os.O_DIRECT)
        except (OSError, AttributeError):
            return plain  # direct I/O is not supported here
        buffer = self._buffers.take()
        if buffer is None:
            os.close(fd)
            return plain
        return DirectFile(plain, fd, buffer, self._buffers)

    def open(self, path: str, *, writable: bool = False) -> RealFile:
        return RealFile(os.open(path, os.O_RDWR if writable else os.O_RDONLY))

    def settle(self, path: str) -> None:
        with closing(self.open(path)) as file:
            with suppress(OSError):
                file.datasync()  # may report a lost write of an earlier process
            try:
                file.datasync()  # no dirty pages remain, so all can be evicted
            finally:
                file.uncache()

    def rename(self, source: str, target: str) -> None:
        Path(source).rename(target)

    def remove(self, path: str) -> None:
        Path(path).unlink()

    def sync_folder(self, path: str) -> None:
        sync_folder(path)

    def make_folders(self, path: str) -> None:
        folder = Path(path)
        missing = []
        while not folder.is_dir():
            missing.append(folder)
            folder = folder.parent
        for folder in reversed(missing):
            folder.mkdir(mode=0o700, exist_ok=True)
            self.sync_folder(str(folder.parent))

    def names(self, path: str) -> list[str]:
        with os.scandir(path) as entries:
            return sorted(entry.name for entry in entries)

    def exists(self, path: str) -> bool:
        try:
            os.stat(path)  # noqa: PTH116  # called per chunk; pathlib is five times slower
        except (FileNotFoundError, NotADirectoryError):
            return False
        return True

    def space(self, path: str) -> tuple[int, int]:
        status = os.statvfs(path)
        free_blocks = status.f_bavail if _has_inodes(status) else 0
        return status.f_blocks * status.f_frsize, free_blocks * status.f_frsize

    def takes_files(self, path: str) -> bool:
        return _has_inodes(os.statvfs(path))

    def lock(self, path: str) -> RealFile:
        try:
            file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)  # NFS needs write access to lock
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
            file = os.open(path, os.O_RDONLY)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            os.close(file)
            raise
        return RealFile(file)

    def database(self, path: str) -> sqlite3.Connection:
        # SQLite creates world-readable files, but gives its side files the main file's mode.
        with suppress(OSError):  # SQLite reports any error itself
            if self.exists(path):
                Path(path).chmod(0o600)
            else:
                self.create(path).close()
        return sqlite3.connect(path, check_same_thread=False, isolation_level=None)

    def copy_database(
        self, database: sqlite3.Connection, path: str, *, without: Sequence[str] = ()
    ) -> None:
        self.create(path).close()
        try:
            with closing(sqlite3.connect(path, isolation_level=None)) as target:
                target.execute("PRAGMA synchronous = OFF")
                copy_without(database, target, without)
        except sqlite3.Error as error:
            code = errno.ENOSPC if is_disk_full(error) else errno.EIO
            raise OSError(code, str(error), path) from error


def copy_without(
    database: sqlite3.Connection, target: sqlite3.Connection, tables: Sequence[str]
) -> None:
    """Copy `database` to `target`, with `tables` emptied."""
    target.execute("PRAGMA journal_mode = OFF")  # a partial copy is useless anyway
    database.backup(target)
    target.execute("PRAGMA journal_mode = OFF")  # the backup copied the source's mode
    target.execute("PRAGMA secure_delete = ON")  # or deleted rows would remain in free pages
    for table in tables:
        target.execute(f"DELETE FROM {table}")


def _has_inodes(status: os.statvfs_result) -> bool:
    """Return whether enough inodes are free. File systems such as btrfs have no inode limit."""
    return not status.f_files or status.f_favail >= MIN_INODES


_ADVICE = {
    errno.EROFS: "remount the file system read-write; the kernel log shows why it is read-only",
    errno.EIO: "check the kernel log and replace the disk",
    errno.ENOENT: "check that the disk is mounted",
    errno.EACCES: "give this user read and write permission",
    errno.EPERM: "give this user read and write permission",
}


@contextmanager
def grid_errors(subject: str) -> Iterator[None]:
    """Convert OSError and SQLite I/O errors into grid errors. This is the only place that does so.

    :param subject: the chunk, file or folder to name in the error.
    :raises NoSpace: if the disk or the quota is full.
    :raises Busy: if the process or the machine has too many open files, which is no disk failure.
    :raises DiskFailed: for any other error.
    """
    try:
        yield
    except GridError:
        raise  # some grid errors are also OSErrors
    except OSError as error:
        if error.errno == errno.ENOSPC:
            raise NoSpace(
                "the disk is full", subject, advice="free some space or add a disk"
            ) from error
        if error.errno == errno.EDQUOT:
            what = "this user's disk quota is full"
            raise NoSpace(what, subject, advice="free some space or raise the quota") from error
        if error.errno in (errno.EMFILE, errno.ENFILE):
            raise descriptor_limit_error(subject) from error
        code = error.errno or errno.EIO
        what = f"the disk failed ({os.strerror(code)})"
        raise DiskFailed(what, subject, advice=_ADVICE.get(code, "")) from error
    except sqlite3.OperationalError as error:
        if is_disk_full(error):
            raise NoSpace(
                "the disk is full", subject, advice="free some space or add a disk"
            ) from error
        raise DiskFailed(f"the disk failed ({error})", subject) from error


def is_disk_full(error: sqlite3.Error) -> bool:
    """Return whether an SQLite error means a full disk. Python 3.10 exposes no error code."""
    return "full" in str(error)


def read_file(disk: Disk, path: str) -> bytes:
    """Return the contents of a small file.

    :raises OSError: if the file is missing or unreadable.
    """
    with closing(disk.open(path)) as file:
        return file.pread(file.size(), 0)


def read_durable(disk: Disk, path: str, is_good: Callable[[bytes], bool]) -> bytes:
    """Return a file's contents as they are on disk, bypassing the page cache (see
    :meth:`Disk.settle`).

    After a failed sync, some kernels return zeros for the unwritten data and others an error. If
    the page cache has the whole file but the disk does not, the file is therefore rewritten.

    :param is_good: returns whether the cached contents are valid and worth rewriting.
    :raises OSError: if the file is unreadable and the cache has no valid copy.
    """
    with closing(disk.open(path)) as file:
        cached = file.pread_cached(file.size(), 0)
    disk.settle(path)
    if cached is None:
        return read_file(disk, path)
    cached_bytes = bytes(cached)
    try:
        data = read_file(disk, path)
        if data == cached_bytes or not is_good(cached_bytes):
            return data
    except OSError as error:
        if error.errno != errno.EIO or not is_good(cached_bytes):
            raise
    replace_file(disk, path, cached_bytes)
    return cached_bytes


def check_writable(disk: Disk, folder: str, length: int = 1) -> None:
    """Check that a folder accepts a file of `length` bytes by writing one. Only a write reveals an
    exhausted disk quota.

    :raises OSError: if the write fails.
    """
    path = f"{folder}/probe"
    with suppress(FileNotFoundError):
        disk.remove(path)  # left by a crash
    with closing(disk.create(path)) as file:
        try:
            file.reserve(length)
            file.pwrite([b"?"], 0)
            file.datasync()
        finally:
            disk.remove(path)
    disk.sync_folder(folder)


@contextmanager
def remove_on_error(disk: Disk, path: str) -> Iterator[None]:
    """Remove a partly written file if the block fails, so that it does not occupy a full disk."""
    try:
        yield
    except OSError:
        with suppress(OSError):
            disk.remove(path)
        raise


def replace_file(disk: Disk, path: str, content: bytes, *, beside: str = "") -> None:
    """Replace a small file atomically and durably.

    :param beside: a file that must exist in the same folder. Its absence means that the disk was
        unmounted and the write went to the bare mount point, so the old contents would return.
    :raises OSError: if the replacement failed. The file then has the old or the new contents.
    """
    folder = path.rpartition("/")[0] or "/"
    temporary = f"{path}.tmp"
    with suppress(FileNotFoundError):
        disk.remove(temporary)  # left by a crash
    with remove_on_error(disk, temporary), closing(disk.create(temporary)) as file:
        file.pwrite([content], 0)
        file.datasync()
    disk.rename(temporary, path)
    disk.sync_folder(folder)
    if beside and not disk.exists(f"{folder}/{beside}"):
        disk.remove(path)
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), f"{folder}/{beside}")
