"""The file system of the machine, and what every user of a disk needs on top of the seam.

:class:`RealDisk` is :class:`filegrid.runtime.Disk` over system calls;
:mod:`filegrid.simulation.machine.disk` is its twin.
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
from filegrid.storage.descriptors import no_descriptor
from filegrid.storage.direct_io import Buffers, DirectFile

_MAX_PIECES: int = os.sysconf("SC_IOV_MAX")
"""pwritev refuses more with EINVAL."""

MIN_INODES = 64
"""With fewer a file system takes no more files of ours: logs, fences and removals need some, too,
as they need bytes (R22)."""

# Python builds for an old C library, such as conda-forge's, lack the flags of preadv2 and pwritev2.
_RWF_DSYNC: int | None = getattr(os, "RWF_DSYNC", None)
_RWF_NOWAIT: int | None = getattr(os, "RWF_NOWAIT", None)

_SYNC_FILE_RANGE_WRITE = 2  # from <fcntl.h>: start writing out dirty pages, wait for nothing


def _find_sync_file_range() -> Callable[[int, int, int, int], int] | None:
    try:
        call = ctypes.CDLL(None).sync_file_range
    except (AttributeError, OSError):
        return None  # not Linux; the last datasync then has all the work
    call.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
    found: Callable[[int, int, int, int], int] = call
    return found


_sync_file_range = _find_sync_file_range()


def start_writeback(fd: int, offset: int = 0, length: int = 0) -> None:
    """Let the disk begin with these bytes, by default with all, and wait for nothing."""
    if _sync_file_range is not None:
        # The result does not matter: the next sync reports what could not be written.
        _sync_file_range(fd, offset, length, _SYNC_FILE_RANGE_WRITE)


def pwrite_all(fd: int, pieces: Sequence[Bytes], offset: int, flags: int = 0) -> None:
    """Write all pieces, one after the other, from `offset` on, in as few calls as that takes.

    :param flags: of pwritev2.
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
    """Make the names in a folder of this machine durable."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)


class RealFile:
    """An open file of the machine."""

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
        except OSError:  # it would wait, or this file system cannot tell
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
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))  # fdatasync: a ValueError
        os.fdatasync(self._fd)

    def close(self) -> None:
        fd, self._fd = self._fd, -1  # later calls fail with EBADF, never reach another file
        if fd >= 0:
            os.close(fd)

    def __del__(self) -> None:
        self.close()  # a thread opened it for somebody who did not wait for it


class RealDisk:
    """The file systems of the machine. What it makes is for its own user alone."""

    def __init__(self) -> None:
        self._buffers = Buffers()

    def create(self, path: str) -> RealFile:
        return RealFile(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600))

    def create_bulk(self, path: str) -> RealFile | DirectFile:
        plain = self.create(path)
        try:
            fd = os.open(path, os.O_WRONLY | os.O_DIRECT)
        except (OSError, AttributeError):
            return plain  # this file system, or this system, has no direct writing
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
                file.datasync()  # it may fail for what an earlier process wrote: that is lost
            try:
                file.datasync()  # nothing is left that is yet to be written, and would stay cached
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
            os.stat(path)  # noqa: PTH116  # asked for every chunk: pathlib takes five times as long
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
            file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)  # writable: NFS wants that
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
        # SQLite lets others read what it makes, and its other files are as private as this one.
        with suppress(OSError):  # which it tells of itself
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
            code = errno.ENOSPC if says_full(error) else errno.EIO
            raise OSError(code, str(error), path) from error


def copy_without(
    database: sqlite3.Connection, target: sqlite3.Connection, tables: Sequence[str]
) -> None:
    """Make `target` a copy, but with `tables` empty."""
    target.execute("PRAGMA journal_mode = OFF")  # it is whole, or of no use
    database.backup(target)
    target.execute("PRAGMA journal_mode = OFF")  # the copy brought its own
    target.execute("PRAGMA secure_delete = ON")  # or what is deleted stays in free space
    for table in tables:
        target.execute(f"DELETE FROM {table}")


def _has_inodes(status: os.statvfs_result) -> bool:
    """Some file systems, as btrfs, count none, and never run out of them."""
    return not status.f_files or status.f_favail >= MIN_INODES


_ADVICE = {
    errno.EROFS: "mount the file system writable; the kernel log says why it is not",
    errno.EIO: "look into the kernel log and replace the disk",
    errno.ENOENT: "see whether its disk is mounted",
    errno.EACCES: "give this user the right to read and write it",
    errno.EPERM: "give this user the right to read and write it",
}


@contextmanager
def grid_errors(subject: str) -> Iterator[None]:
    """The one place where an OSError, or what SQLite makes of one, becomes an error of the grid.

    :param subject: the chunk, file or folder that the work is about.
    :raises NoSpace: where the disk or the quota is full.
    :raises Busy: where this process, or the machine, has too many files open: the disk is well.
    :raises DiskFailed: for every other one.
    """
    try:
        yield
    except GridError:
        raise  # some of them are OSErrors too
    except OSError as error:
        if error.errno == errno.ENOSPC:
            raise NoSpace("the disk is full", subject, advice="free or add space") from error
        if error.errno == errno.EDQUOT:
            what = "the disk quota of this user is full"
            raise NoSpace(what, subject, advice="free space, or raise the quota") from error
        if error.errno in (errno.EMFILE, errno.ENFILE):
            raise no_descriptor(subject) from error
        code = error.errno or errno.EIO
        what = f"the disk failed ({os.strerror(code)})"
        raise DiskFailed(what, subject, advice=_ADVICE.get(code, "")) from error
    except sqlite3.OperationalError as error:
        if says_full(error):
            raise NoSpace("the disk is full", subject, advice="free or add space") from error
        raise DiskFailed(f"the disk failed ({error})", subject) from error


def says_full(error: sqlite3.Error) -> bool:
    """Whether SQLite found the disk full. Python 3.10 gives its words, and not its code."""
    return "full" in str(error)


def read_file(disk: Disk, path: str) -> bytes:
    """All of a small file. :raises OSError: where it is missing or cannot be read."""
    with closing(disk.open(path)) as file:
        return file.pread(file.size(), 0)


def read_settled(disk: Disk, path: str, is_good: Callable[[bytes], bool]) -> bytes:
    """All of a file, as the disk has it from now on: see :meth:`Disk.settle`.

    Of what a failed sync left unwritten some kernels give zeros then, and others an error. So where
    memory has all of the file, and the disk has not, it is written again.

    :param is_good: whether what memory shows is worth that.
    :raises OSError: where it cannot be read, and memory has nothing better.
    """
    with closing(disk.open(path)) as file:
        cached = file.pread_cached(file.size(), 0)
    disk.settle(path)
    if cached is None:
        return read_file(disk, path)
    shown = bytes(cached)
    try:
        data = read_file(disk, path)
        if data == shown or not is_good(shown):
            return data
    except OSError as error:
        if error.errno != errno.EIO or not is_good(shown):
            raise
    replace_file(disk, path, shown)
    return shown


def try_to_write(disk: Disk, folder: str, length: int = 1) -> None:
    """See whether a folder takes a file of so many bytes: a quota shows in nothing else.

    :raises OSError: where it does not.
    """
    path = f"{folder}/probe"
    with suppress(FileNotFoundError):
        disk.remove(path)  # of a crash
    with closing(disk.create(path)) as file:
        try:
            file.reserve(length)
            file.pwrite([b"?"], 0)
            file.datasync()
        finally:
            disk.remove(path)
    disk.sync_folder(folder)


@contextmanager
def whole_or_gone(disk: Disk, path: str) -> Iterator[None]:
    """Where a new file cannot be written, take away what there is of it: a full disk has no room
    for that."""
    try:
        yield
    except OSError:
        with suppress(OSError):
            disk.remove(path)
        raise


def replace_file(disk: Disk, path: str, content: bytes, *, beside: str = "") -> None:
    """Give a small file new contents, durably: after a crash it has the old or the new ones.

    :param beside: a name in the same folder without which that is another one: the empty folder
        under the mount point of a disk that went, and comes back with the old contents.
    :raises OSError: where that failed; the file then has the old or the new contents.
    """
    folder = path.rpartition("/")[0] or "/"
    temporary = f"{path}.tmp"
    with suppress(FileNotFoundError):
        disk.remove(temporary)  # of a crash
    with whole_or_gone(disk, temporary), closing(disk.create(temporary)) as file:
        file.pwrite([content], 0)
        file.datasync()
    disk.rename(temporary, path)
    disk.sync_folder(folder)
    if beside and not disk.exists(f"{folder}/{beside}"):
        disk.remove(path)
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), f"{folder}/{beside}")
