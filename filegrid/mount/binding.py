"""What libfuse calls, by mfusepy: each question becomes one of
:class:`~filegrid.mount.tree.FolderTree`.

libfuse has threads of its own for this; they wait while the reactor does the work. Every answer
comes within the time that the client waits for a grid in which nothing moves.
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
from filegrid.mount.kernel_cache import KernelCache, asking_process
from filegrid.mount.listing import Listing
from filegrid.mount.open_file import OpenFile
from filegrid.mount.replies import READ_BYTES, attributes, number_of
from filegrid.mount.tree import Tree
from filegrid.runtime import Bytes

T = TypeVar("T")

CACHE_SECONDS = 10.0
"""For which the kernel does not ask again what a name stands for. It is told at once of what others
change; only what is in a folder that others move away it may know for so long."""

KERNEL_READS_AHEAD_KIB = 4096
"""With the usual 128 KiB it asks for so little at a time that the asking costs more than the
bytes."""

THREADS = 16
"""Questions that are answered at the same time; more wait."""

KNOWS_MAX_THREADS = 12
"""The release 3.x of libfuse from which on it can be told how many there are."""

ENDED = (7, 8)
"""What libfuse returns, by its release, where a signal such as SIGTERM has ended a mount. The same
stands for a kernel that cannot be read from, which libfuse tells nobody apart."""

_MANY = 2**32
"""Files, where no quota says how many there may be."""

_NOW, _OMIT = (1 << 30) - 1, (1 << 30) - 2
"""Instead of nanoseconds, as of utimensat(2)."""

_PLUS = 1
"""The kernel wants attributes with the names of a listing."""
_WITH_ATTRIBUTES = 2
"""They are there."""

_ONLY_AT_FIRST = 1 << 14
"""The kernel's way to ask for attributes with names: only where it needed them just before. Most
programs read all names first, and then would have to ask for each."""

_NO_REPLACE = 1
"""Of renameat2(2), which has other flags too."""

_log = Logger()


def serve(
    tree: Tree,
    runner: Runner,
    mount_point: str,
    *,
    name: str,
    for_all: bool,
    read_only: bool,
    ready: Callable[[], None],
) -> None:
    """Mount a tree there, and return once it is unmounted.

    :param name: of what is mounted, for mount(8) and df(1).
    :param for_all: whether other users of this machine may come in.
    :param ready: called when it is mounted.
    :raises RuntimeError: where it cannot be; libfuse has said why on standard error. With one of
        `ENDED` where it was, until a signal came.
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
    """The methods have the names that mfusepy wants; what is not here libfuse refuses."""

    use_ns = True

    def __init__(
        self, tree: Tree, runner: Runner, kernel: KernelCache, ready: Callable[[], None]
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
        connection.want &= ~_ONLY_AT_FIRST
        self.kernel.begin()
        self._ready()

    def destroy(self, path: str) -> None:
        self.kernel.end()

    # Looking

    def getattr(self, path: str | None, info: Any = None) -> dict[str, int]:
        self.kernel.asks(path or "")
        return self._attributes(self._run(path, lambda: self._tree.look(path or "")), path or "")

    def readlink(self, path: str) -> str:
        return self._run(path, lambda: self._tree.look(path)).target

    def statfs(self, path: str) -> dict[str, int]:
        room = self._run(path, self._tree.room)
        files = _MANY if room.files is None else room.files
        free_files = _MANY if room.free_files is None else room.free_files
        return {
            "f_bsize": READ_BYTES,
            "f_frsize": 4096,
            "f_blocks": room.bytes // 4096,
            "f_bfree": room.free_bytes // 4096,
            "f_bavail": room.free_bytes // 4096,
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
        """What is in a folder: see :meth:`_Calls.readdir_fuse_3`."""

    def releasedir(self, path: str | None, number: int) -> int:
        del self._listings[number]
        return 0

    def entries(self, path: str, number: int, first: int) -> Iterator[tuple[str, dict[str, int]]]:
        """Of a folder that is open, from the entry `first` on."""
        listing, folder = self._listings[number], path.rstrip("/")
        number = first
        while self._run(path, partial(listing.load, number)):
            for one in listing.at_hand(number):
                yield one.name, self._attributes(one, f"{folder}/{one.name}")
                number += 1

    # Contents

    def open(self, path: str, info: Any) -> int:
        truncate = bool(info.flags & os.O_TRUNC)
        try:
            file, info.keep_cache = self._run(
                path, lambda: self._tree.open(path, truncate=truncate)
            )
        except FileNotFoundError as error:  # which the kernel did not know: it looks again then
            raise _refusal(errno.ESTALE, path) from error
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
            raise _refusal(errno.ESTALE, path) from error
        _note_change(file)
        return self._opened(file, info)

    def mknod(self, path: str, mode: int, device: int) -> int:
        if not stat.S_ISREG(mode):
            raise _refusal(errno.EPERM, path)  # as file systems say that have no such thing
        file = self._run(path, lambda: self._tree.create(path, mode, is_exclusive=True))
        self._run(path, lambda: self._tree.release(file))
        return 0

    def read(self, path: str, size: int, offset: int, info: Any) -> Sequence[Bytes]:
        file = self._files[info.fh]
        return self._run(path, lambda: file.pieces(offset, size))

    def write(self, path: str, data: Bytes, offset: int, info: Any) -> int:
        file = self._files[info.fh]
        _note_change(file)
        # Where a file ends the kernel may know a moment too late, as others append to it.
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
        """At each close(2), which is the last call that can tell a program of an error.

        Whoever starts another program has it close all files that it got with its life: that says
        nothing of a file which its parent is still writing.
        """
        file = self._files[info.fh]
        if not file.changed_by or asking_process() in file.changed_by:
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
        raise _refusal(errno.EPERM, path)  # as file systems say that have no hard links

    def unlink(self, path: str) -> int:
        if self.kernel.asks():
            return 0  # it was closed meanwhile
        self._run(path, lambda: self._tree.remove(path))
        return 0

    def rmdir(self, path: str) -> int:
        return self.unlink(path)

    def rename(self, path: str, target: str, flags: int) -> int:
        if self.kernel.asks():
            self._run(path, lambda: self._tree.set_aside(path, target))
            return 0
        if flags & ~_NO_REPLACE:
            raise _refusal(errno.EINVAL, path)
        self._run(path, lambda: self._tree.rename(path, target, replace=not flags))
        return 0

    def fsyncdir(self, path: str, only_data: int, number: int) -> int:
        self._run(path, lambda: self._tree.sync(path))
        return 0

    # Attributes

    def chmod(self, path: str, mode: int) -> int:
        if stat.S_IMODE(mode) & ~0o777:
            raise _refusal(errno.EPERM, path)
        self._run(path, lambda: self._tree.say(path, mode=stat.S_IMODE(mode)))
        return 0

    def chown(self, path: str, uid: int, gid: int) -> int:
        """All belongs to who has mounted it."""
        if uid not in (-1, self._owner[0]) or gid not in (-1, self._owner[1]):
            raise _refusal(errno.EPERM, path)
        return 0

    def utimens(self, path: str, modified_ns: int) -> int:
        self._run(path, lambda: self._tree.say(path, modified_ns=modified_ns))
        return 0

    # Inside

    def _opened(self, file: OpenFile, info: Any) -> int:
        info.fh = next(self._numbers)
        self._files[info.fh] = file
        return 0

    def _attributes(self, found: Stat, path: str) -> dict[str, int]:
        return attributes(found, path, *self._owner)

    def _run(self, path: str | None, work: Callable[[], Coroutine[Deferred[Any], Any, T]]) -> T:
        """Do this on the reactor; errors become those that the kernel knows."""
        try:
            return self._runner.run(work)
        except (GridError, OSError) as error:
            number = number_of(error, path)
            if number in (errno.EIO, errno.ESTALE):  # of which the program learns no more
                _log.warn("{path}: {error}", path=path, error=error)
            raise OSError(number, os.strerror(number), path) from error


def _note_change(file: OpenFile) -> None:
    """By whoever asks; what was written by a mapping the kernel brings by itself."""
    if process := asking_process():
        file.changed_by.add(process)


def _fill_in(found: Any, values: dict[str, int]) -> None:
    """What mfusepy does for any attributes, in a third of the time: there may be many files."""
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
    """What is at libfuse's pointer, as long as its question is not answered."""
    return memoryview((ctypes.c_char * size).from_address(ctypes.addressof(buffer.contents))).cast(
        "B"
    )


def _refusal(number: int, path: str) -> OSError:
    return OSError(number, os.strerror(number), path)


class _Calls(mfusepy.FUSE):  # type: ignore[misc]  # which has no types
    """Those of mfusepy, but for what it leaves out of libfuse's questions and answers."""

    operations: Operations

    def read(self, path: bytes, buffer: Any, size: int, offset: int, info: Any) -> int:
        """Without a copy on the way."""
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
        """With attributes, which `ls -l` would ask for one by one."""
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
                break  # it is full: the kernel asks again
        return 0


def read_further_ahead(mount_point: str) -> None:
    """Let the kernel ask for more at a time; only root may say so."""
    device = Path(mount_point).stat().st_dev
    setting = Path(f"/sys/class/bdi/{os.major(device)}:{os.minor(device)}/read_ahead_kb")
    with suppress(OSError):
        setting.write_text(str(KERNEL_READS_AHEAD_KIB))


__all__ = ["ENDED", "Operations", "read_further_ahead", "serve"]
