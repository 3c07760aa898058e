"""The libfuse callbacks, bound through mfusepy. Each calls :class:`~filegrid.mount.tree.MountTree`.

The callbacks run in libfuse's threads and block while the reactor does the work. The client's
timeout for operations without progress bounds each of them.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
import time
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, TypeVar

import mfusepy
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from filegrid.client import NANOSECONDS, Runner, Stat
from filegrid.errors import GridError
from filegrid.mount.kernel_cache import KernelCache, calling_process
from filegrid.mount.listing import Listing
from filegrid.mount.open_file import OpenFile
from filegrid.mount.replies import READ_BYTES, attributes, errno_of
from filegrid.mount.tree import MountTree
from filegrid.runtime import Bytes

T = TypeVar("T")

CACHE_SECONDS = 10.0
"""How long the kernel caches names and attributes. Changes by other clients invalidate them at
once, except for the contents of a folder that another client has moved.
"""

KERNEL_READS_AHEAD_KIB = 4096
"""The kernel's read-ahead. With the default of 128 KiB, the overhead per request exceeds the
transfer time.
"""

THREADS = 16
"""The number of kernel requests handled concurrently. Further requests wait."""

KNOWS_MAX_THREADS = 12
"""The first minor version of libfuse 3 that has the option ``max_threads``."""

ENDED = (7, 8)
"""The codes that libfuse returns, depending on its version, when a signal such as SIGTERM ends a
mount. It returns the same codes if reading from the kernel fails.
"""

_UNLIMITED_FILES = 2**32
"""The file count that statfs reports if there is no quota."""

_NOW, _OMIT = (1 << 30) - 1, (1 << 30) - 2
"""UTIME_NOW and UTIME_OMIT of utimensat(2)."""

_PLUS = 1
"""FUSE_READDIR_PLUS: the kernel wants attributes with a listing."""
_WITH_ATTRIBUTES = 2
"""FUSE_FILL_DIR_PLUS: the entry includes attributes."""

_READDIRPLUS_AUTO = 1 << 14
"""FUSE_CAP_READDIRPLUS_AUTO: request attributes with a listing only after recent lookups. It is
turned off, because most programs read all names first and would then look up each one.
"""

_NO_REPLACE = 1
"""RENAME_NOREPLACE, the only supported flag of renameat2(2)."""

_log = Logger()


def serve(
    tree: MountTree,
    runner: Runner,
    mount_point: str,
    *,
    name: str,
    for_all: bool,
    read_only: bool,
    ready: Callable[[], None],
) -> None:
    """Mount `tree`, a folder of the grid, through FUSE, and block until it is unmounted.

    :param name: the file system name that mount(8) and df(1) show.
    :param for_all: whether other users of this machine may access the mount.
    :param ready: called once the tree is mounted.
    :raises RuntimeError: if mounting fails; libfuse prints the reason on standard error. Also
        raised with a code in `ENDED` if a signal ends the mount.
    """
    threads = {"max_idle_threads": THREADS}
    if mfusepy.fuse_version_minor >= KNOWS_MAX_THREADS:
        threads["max_threads"] = THREADS
    operations = Operations(tree, runner, KernelCache(mount_point), ready)
    tree.changed = operations.kernel.forget
    _Calls(
        operations,
        mount_point,
        raw_fi=True,
        foreground=True,
        fsname=_option_value(name),
        subtype="filegrid",
        use_ino=True,
        default_permissions=True,
        allow_other=for_all,
        ro=read_only,
        noatime=True,
        attr_timeout=CACHE_SECONDS,
        entry_timeout=CACHE_SECONDS,
        **threads,
    )


def _option_value(text: str) -> str:
    """Escape text for libfuse's comma-separated list of mount options."""
    return text.replace("\\", "\\\\").replace(",", "\\,")


class Operations:
    """The FUSE operations, named as mfusepy requires. libfuse rejects those that are missing."""

    use_ns = True

    def __init__(
        self, tree: MountTree, runner: Runner, kernel: KernelCache, ready: Callable[[], None]
    ) -> None:
        self.kernel = kernel
        self._tree = tree
        self._runner = runner
        self._ready = ready
        self._owner = os.getuid(), os.getgid()
        self._numbers = count(1)
        self._files: dict[int, OpenFile] = {}
        self._listings: dict[int, Listing] = {}

    def init_with_config(self, connection: Any, config: Any) -> None:
        connection.want &= ~_READDIRPLUS_AUTO
        self.kernel.begin()
        self._ready()

    def destroy(self, path: str) -> None:
        self.kernel.end()

    # Lookups

    def getattr(self, path: str | None, info: Any = None) -> dict[str, int]:
        self.kernel.is_own_request(path or "")
        return self._attributes(self._run(path, lambda: self._tree.stat(path or "")), path or "")

    def readlink(self, path: str) -> str:
        return self._run(path, lambda: self._tree.stat(path)).target

    def statfs(self, path: str) -> dict[str, int]:
        capacity = self._run(path, self._tree.capacity)
        files = _UNLIMITED_FILES if capacity.files is None else capacity.files
        free_files = _UNLIMITED_FILES if capacity.free_files is None else capacity.free_files
        return {
            "f_bsize": READ_BYTES,
            "f_frsize": 4096,
            "f_blocks": capacity.bytes // 4096,
            "f_bfree": capacity.free_bytes // 4096,
            "f_bavail": capacity.free_bytes // 4096,
            "f_files": files,
            "f_ffree": free_files,
            "f_favail": free_files,
            "f_namemax": 255,
        }

    def opendir(self, path: str) -> int:
        number = next(self._numbers)
        self._listings[number] = self._tree.listing(path)
        return number

    def readdir(self, path: str, number: int) -> None:
        """Declare support for listings, which :meth:`_Calls.readdir_fuse_3` implements."""

    def releasedir(self, path: str | None, number: int) -> int:
        del self._listings[number]
        return 0

    def entries(self, path: str, number: int, first: int) -> Iterator[tuple[str, dict[str, int]]]:
        """Yield the names and attributes of an open folder, starting at index `first`."""
        listing, folder = self._listings[number], path.rstrip("/")
        number = first
        while self._run(path, partial(listing.load, number)):
            for one in listing.cached(number):
                yield one.name, self._attributes(one, f"{folder}/{one.name}")
                number += 1

    # Contents

    def open(self, path: str, info: Any) -> int:
        truncate = bool(info.flags & os.O_TRUNC)
        try:
            file, info.keep_cache = self._run(
                path, lambda: self._tree.open(path, truncate=truncate)
            )
        except FileNotFoundError as error:  # ESTALE makes the kernel look the name up again
            raise _os_error(errno.ESTALE, path) from error
        if info.flags & os.O_TRUNC:
            _note_change(file)
        return self._opened(file, info)

    def create(self, path: str, mode: int, info: Any) -> int:
        is_exclusive = bool(info.flags & os.O_EXCL)
        truncate = bool(info.flags & os.O_TRUNC)
        work = partial(self._tree.create, path, mode, is_exclusive=is_exclusive, truncate=truncate)
        try:
            file = self._run(path, work)
        except FileExistsError as error:
            # The kernel looks the name up again, checks the permissions and opens the file.
            raise _os_error(errno.ESTALE, path) from error
        _note_change(file)
        return self._opened(file, info)

    def mknod(self, path: str, mode: int, device: int) -> int:
        if not stat.S_ISREG(mode):
            raise _os_error(errno.EPERM, path)  # as on file systems without special files
        file = self._run(path, lambda: self._tree.create(path, mode, is_exclusive=True))
        self._run(path, lambda: self._tree.release(file))
        return 0

    def read(self, path: str, size: int, offset: int, info: Any) -> Sequence[Bytes]:
        file = self._files[info.fh]
        return self._run(path, lambda: file.pieces(offset, size))

    def write(self, path: str, data: Bytes, offset: int, info: Any) -> int:
        file = self._files[info.fh]
        _note_change(file)
        # With O_APPEND the kernel's offset may be stale, because other clients may append too.
        at = None if info.flags & os.O_APPEND and not info.writepage else offset
        self._run(path, lambda: file.write(data, at))
        return len(data)

    def truncate(self, path: str, size: int, info: Any) -> int:
        file = self._files[info.fh] if info is not None else None
        if file is not None:
            _note_change(file)
        self._run(path, lambda: self._tree.truncate(path, size, file))
        return 0

    def flush(self, path: str | None, info: Any) -> int:
        """Commit a file's changes to the grid on close(2), the last call that can report an error
        to the program.

        A child process closes the descriptors that it inherited, possibly while its parent is still
        writing. A changed file is therefore only committed by a process that has written to it.
        """
        file = self._files[info.fh]
        if not file.changed_by or calling_process() in file.changed_by:
            self._run(path, file.publish)
        return 0

    def fsync(self, path: str | None, only_data: int, info: Any) -> int:
        self._run(path, self._files[info.fh].publish)
        return 0

    def release(self, path: str | None, info: Any) -> int:
        file = self._files.pop(info.fh)
        self._run(path, lambda: self._tree.release(file))
        return 0

    # Names

    def mkdir(self, path: str, mode: int) -> int:
        self._run(path, lambda: self._tree.make_folder(path, mode))
        return 0

    def symlink(self, path: str, target: str) -> int:
        self._run(path, lambda: self._tree.make_link(path, target))
        return 0

    def link(self, path: str, target: str) -> int:
        raise _os_error(errno.EPERM, path)  # as on file systems without hard links

    def unlink(self, path: str) -> int:
        if self.kernel.is_own_request():
            return 0  # a cache invalidation of a file that is closed by now
        self._run(path, lambda: self._tree.remove(path))
        return 0

    def rmdir(self, path: str) -> int:
        return self.unlink(path)

    def rename(self, path: str, target: str, flags: int) -> int:
        if self.kernel.is_own_request():
            self._run(path, lambda: self._tree.hide_replaced(path, target))
            return 0
        if flags & ~_NO_REPLACE:
            raise _os_error(errno.EINVAL, path)
        self._run(path, lambda: self._tree.rename(path, target, replace=not flags))
        return 0

    def fsyncdir(self, path: str, only_data: int, number: int) -> int:
        self._run(path, lambda: self._tree.sync(path))
        return 0

    # Attributes

    def chmod(self, path: str, mode: int) -> int:
        if stat.S_IMODE(mode) & ~0o777:
            raise _os_error(errno.EPERM, path)
        self._run(path, lambda: self._tree.set_attributes(path, mode=stat.S_IMODE(mode)))
        return 0

    def chown(self, path: str, uid: int, gid: int) -> int:
        """Accept only the user and group that mounted the file system, who own every file."""
        if uid not in (-1, self._owner[0]) or gid not in (-1, self._owner[1]):
            raise _os_error(errno.EPERM, path)
        return 0

    def utimens(self, path: str, modified_ns: int) -> int:
        self._run(path, lambda: self._tree.set_attributes(path, modified_ns=modified_ns))
        return 0

    # Helpers

    def _opened(self, file: OpenFile, info: Any) -> int:
        info.fh = next(self._numbers)
        self._files[info.fh] = file
        return 0

    def _attributes(self, found: Stat, path: str) -> dict[str, int]:
        return attributes(found, path, *self._owner)

    def _run(self, path: str | None, work: Callable[[], Coroutine[Deferred[Any], Any, T]]) -> T:
        """Run `work` on the reactor, and convert its errors to OSError with an errno."""
        try:
            return self._runner.run(work)
        except (GridError, OSError) as error:
            number = errno_of(error, path)
            if number in (errno.EIO, errno.ESTALE):  # the program only sees the errno
                _log.warn("{path}: {error}", path=path, error=error)
            raise OSError(number, os.strerror(number), path) from error


def _note_change(file: OpenFile) -> None:
    """Record that the process behind this FUSE request wrote to a file, so that its close(2)
    commits the file. Writeback of mapped pages has no such process.
    """
    if process := calling_process():
        file.changed_by.add(process)


def _fill_in(found: Any, values: dict[str, int]) -> None:
    """Fill in a C stat structure, in a third of the time that mfusepy's generic code takes."""
    found.st_ino, found.st_mode = values["st_ino"], values["st_mode"]
    found.st_nlink, found.st_uid = values["st_nlink"], values["st_uid"]
    found.st_gid, found.st_size = values["st_gid"], values["st_size"]
    found.st_blocks, found.st_blksize = values["st_blocks"], values["st_blksize"]
    for time_, name in (
        (found.st_atimespec, "st_atime"),
        (found.st_mtimespec, "st_mtime"),
        (found.st_ctimespec, "st_ctime"),
    ):
        time_.tv_sec, time_.tv_nsec = divmod(values[name], NANOSECONDS)


def _memory(buffer: Any, size: int) -> memoryview:
    """Return a view of a libfuse buffer. It is valid only until the callback returns."""
    return memoryview((ctypes.c_char * size).from_address(ctypes.addressof(buffer.contents))).cast(
        "B"
    )


def _os_error(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


class _Calls(mfusepy.FUSE):  # type: ignore[misc]  # mfusepy has no types
    """The mfusepy callbacks, extended with the libfuse arguments and results that mfusepy omits."""

    operations: Operations

    def read(self, path: bytes, buffer: Any, size: int, offset: int, info: Any) -> int:
        """Read directly into libfuse's buffer, without an intermediate copy."""
        target, at = _memory(buffer, size), 0
        for piece in self.operations.read(os.fsdecode(path or b""), size, offset, info.contents):
            target[at : at + len(piece)] = piece
            at += len(piece)
        return at

    def write(self, path: bytes, buffer: Any, size: int, offset: int, info: Any) -> int:
        data = _memory(buffer, size)
        return self.operations.write(os.fsdecode(path or b""), data, offset, info.contents)

    def rename_fuse_3(self, path: bytes, target: bytes, flags: int) -> int:
        return self.operations.rename(os.fsdecode(path), os.fsdecode(target), flags)

    def truncate_fuse_3(self, path: bytes, size: int, info: Any) -> int:
        return self.operations.truncate(os.fsdecode(path), size, info.contents if info else None)

    def utimens_fuse_3(self, path: bytes, times: Any, info: Any) -> int:
        modified = times.contents.modtime
        if modified.tv_nsec == _OMIT:
            return 0
        modified_ns = modified.tv_sec * NANOSECONDS + modified.tv_nsec
        if modified.tv_nsec == _NOW:
            modified_ns = time.time_ns()
        return self.operations.utimens(os.fsdecode(path), modified_ns)

    def readdir_fuse_3(
        self, path: bytes, buffer: Any, fill: Any, first: int, info: Any, flags: int
    ) -> int:
        """List a folder with attributes, which saves `ls -l` one request per entry."""
        name = os.fsdecode(path)
        found = mfusepy.c_stat()
        number = first
        for dots in (b".", b"..")[first:]:
            number += 1
            fill(buffer, dots, None, number, 0)
        with_attributes = _WITH_ATTRIBUTES if flags & _PLUS else 0
        for entry, values in self.operations.entries(name, info.contents.fh, number - 2):
            _fill_in(found, values)
            number += 1
            if fill(buffer, os.fsencode(entry), found, number, with_attributes):
                break  # the buffer is full; the kernel asks for the rest
        return 0


def read_further_ahead(mount_point: str) -> None:
    """Increase the kernel's read-ahead for a mount. This has no effect unless run as root."""
    device = Path(mount_point).stat().st_dev
    setting = Path(f"/sys/class/bdi/{os.major(device)}:{os.minor(device)}/read_ahead_kb")
    with suppress(OSError):
        setting.write_text(str(KERNEL_READS_AHEAD_KIB))


__all__ = ["ENDED", "Operations", "read_further_ahead", "serve"]
