"""Write downloaded files atomically. All functions block."""

from __future__ import annotations

import errno
import os
import stat
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO, Literal, NamedTuple

from filegrid.client.local.partial_file import (
    create_partial,
    open_abandoned_partial,
    partial_name,
    remove_abandoned_parts,
    without_holes,
)
from filegrid.client.local.streams import STREAM_BYTES, local_errors
from filegrid.errors import TO_REPLACE, AlreadyExists, GridError, IsAFolder
from filegrid.hashing import ChunkHasher
from filegrid.model import Digest
from filegrid.runtime import Bytes
from filegrid.storage.disk import pwrite_all, start_writeback, sync_folder


class TargetOptions(NamedTuple):
    """The attributes and options of a downloaded file.

    :ivar mode: the permission bits; None for the default of a new file.
    :ivar modified_ns: the modification time; None for now.
    :ivar resumes: eight hexadecimal digits that identify the content. If set, the download resumes
        from an earlier part file, and leaves its own if it is interrupted.
    :ivar is_exact: whether to make an exact copy, as sync does: set the mode and time as given, and
        replace a link, device or pipe at the path. Otherwise the umask applies, and the data is
        written through the link, device or pipe.
    """

    mode: int | None = None
    modified_ns: int | None = None
    is_exact: bool = False
    resumes: str = ""


DEFAULT_OPTIONS = TargetOptions()


@dataclass(frozen=True, slots=True)
class SmallFile:
    """A small downloaded file to write to the local disk: its data, and the arguments for
    :func:`open_target`.
    """

    path: Path
    data: Bytes
    overwrite: bool
    token: str
    options: TargetOptions = DEFAULT_OPTIONS


def write_small(files: Sequence[SmallFile]) -> list[bool | GridError]:
    """Write several files, each atomically.

    :returns: for each file its error, True if it was written, or False if the path is a device or
        pipe, which could block.
    """
    begun = [_begin_small(file) for file in files]
    targets = [one for one in begun if isinstance(one, LocalTarget)]
    try:
        failed = publish(targets)
    finally:
        for target in targets:
            target.discard()
    return [failed.get(one, True) if isinstance(one, LocalTarget) else one for one in begun]


def _begin_small(file: SmallFile) -> LocalTarget | GridError | Literal[False]:
    """Write a small downloaded file under its temporary name, and return the open file or the
    error. Return False if the destination is a device or pipe.
    """
    try:
        target = LocalTarget(
            file.path, overwrite=file.overwrite, token=file.token, options=file.options
        )
        try:
            target.write([file.data], 0)
        except GridError:
            target.discard()
            raise
    except _IsStreamError:
        return False
    except GridError as error:
        return error
    return target


def publish(targets: Sequence[LocalTarget]) -> dict[LocalTarget, GridError]:
    """Make files durable under their final names, and return the errors of those that failed.

    Writeback starts for all files before the first fsync, and each folder is synced once. Published
    one by one, each file would wait for the disk twice.
    """
    failed: dict[LocalTarget, GridError] = {}
    synced: set[Path] = set()

    def sync_name(target: LocalTarget) -> None:
        if target.folder not in synced:
            with local_errors(target.path):
                sync_folder(target.folder)
            synced.add(target.folder)

    for step in (
        LocalTarget.start_writeback,
        LocalTarget.sync,
        LocalTarget.move_into_place,
        sync_name,
    ):
        for target in targets:
            if target not in failed:
                try:
                    step(target)
                except GridError as error:
                    failed[target] = error
    return failed


def open_target(
    path: Path, *, overwrite: bool, token: str, options: TargetOptions = DEFAULT_OPTIONS
) -> LocalTarget | BinaryIO:
    """Open the destination of a download: a new file, or an existing device or pipe."""
    try:
        return LocalTarget(path, overwrite=overwrite, token=token, options=options)
    except _IsStreamError:
        with local_errors(path):
            return path.open("wb", buffering=0)


class _IsStreamError(Exception):
    """The path is a device or pipe, which is written to rather than replaced."""


def _existing(path: Path, *, follow: bool) -> tuple[Path, int | None]:
    """Return the path to write, following links as cp does, and its mode if it exists."""
    try:
        mode = path.lstat().st_mode
        if not stat.S_ISLNK(mode) or not follow:
            return path, mode
        path = _resolved(path)
        return path, path.lstat().st_mode
    except FileNotFoundError:
        return path, None


def _resolved(path: Path) -> Path:
    try:
        return path.resolve()
    except RuntimeError:  # a symbolic link loop, before Python 3.13
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path)) from None


class LocalTarget:
    """A local file that is written under a temporary name and then appears atomically.

    :param overwrite: whether an existing file may be replaced.
    :param token: makes the temporary name unique.
    :ivar is_resumed: whether the file may contain data from an earlier download.
    """

    def __init__(
        self, path: Path, *, overwrite: bool, token: str, options: TargetOptions = DEFAULT_OPTIONS
    ) -> None:
        self.path = path
        self._overwrite = overwrite
        self._options = options
        self._size = 0
        self.is_resumed = False
        self._lock = threading.Lock()
        with local_errors(path):
            self._file, mode = _existing(path, follow=not options.is_exact)
            if mode is not None:
                self._refuse(mode)
            self._temporary = self._file.parent / partial_name(path.name, options.resumes or token)
            # The new file keeps the permissions of the one that it replaces.
            final = mode & 0o777 if mode is not None and stat.S_ISREG(mode) else None
            if options.is_exact and options.mode is not None:
                final = options.mode
            usual = 0o666 if options.mode is None else options.mode
            self._fd = self._open(token, usual if final is None else 0o600)
            if final is not None:
                try:
                    os.fchmod(self._fd, final)
                except OSError:
                    self.discard()
                    raise

    def _open(self, token: str, mode: int) -> int:
        if self._options.resumes:
            left = open_abandoned_partial(self._temporary)
            if left is not None:
                self.is_resumed = True
                return left
            remove_abandoned_parts(self._temporary)
            with suppress(FileExistsError):  # another download is writing to it
                return create_partial(self._temporary, mode)
            self._temporary = self._file.parent / partial_name(self.path.name, token)
        return create_partial(self._temporary, mode)

    def remove_abandoned(self) -> None:
        """Remove the temporary files that killed downloads to the same path left behind."""
        with suppress(OSError):  # a folder can be writable without being readable
            remove_abandoned_parts(self._temporary)

    def digest(self, start: int, length: int) -> Digest:
        """Hash a byte range of the partly downloaded file, and return the digest that it would have
        as a chunk.
        """
        hasher = ChunkHasher()
        with local_errors(self.path):
            for at in range(start, start + length, STREAM_BYTES):
                with self._lock:
                    if self._fd < 0:
                        break
                    hasher.update(os.pread(self._fd, min(STREAM_BYTES, start + length - at), at))
        return hasher.digest()

    def write(self, pieces: Sequence[Bytes], offset: int) -> None:
        """Write `pieces` to the temporary file at `offset`. Do nothing if the file has been
        discarded, as happens when the download is cancelled.
        """
        with self._lock, local_errors(self.path):
            if self._fd < 0:
                return
            self._size = max(self._size, offset + sum(map(len, pieces)))
            if self.is_resumed or not self._options.is_exact:
                pwrite_all(self._fd, pieces, offset)
                return
            for start, run in without_holes(pieces, offset):
                pwrite_all(self._fd, run, start)

    def publish(self) -> None:
        """Make the file durable under its final name."""
        for error in publish([self]).values():
            raise error

    @property
    def folder(self) -> Path:
        """The folder in which the file will appear."""
        return self._file.parent

    def start_writeback(self) -> None:
        with self._lock:
            start_writeback(self._fd)

    def sync(self) -> None:
        with self._lock, local_errors(self.path):
            if os.fstat(self._fd).st_size < self._size:  # it ends with a hole
                os.ftruncate(self._fd, self._size)
            if self._options.is_exact and self._options.modified_ns is not None:
                os.utime(self._fd, ns=(time.time_ns(), self._options.modified_ns))
            os.fsync(self._fd)

    def move_into_place(self) -> None:
        """Give the file its final name, which is durable once the folder is synced."""
        with self._lock, local_errors(self.path):
            if self._overwrite:
                self._temporary.replace(self._file)
            else:
                self._link()
            os.close(self._fd)
            self._fd = -1

    def discard(self, *, keeps: bool = False) -> None:
        """Close and remove the download's temporary file, unless it already has its final name.

        :param keeps: leave the file on disk if a later download can resume from it.
        """
        with self._lock:
            if self._fd >= 0:
                if not (keeps and self._options.resumes):
                    with suppress(OSError):
                        self._temporary.unlink()
                os.close(self._fd)
                self._fd = -1

    def _link(self) -> None:
        """Give the file its final name only if that name does not exist."""
        try:
            os.link(self._temporary, self._file)
        except OSError as error:
            if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS):
                raise
            if os.path.lexists(self._file):  # without hard links, this check is racy
                raise self._exists() from None
            self._temporary.replace(self._file)
        else:
            self._temporary.unlink()

    def _refuse(self, mode: int) -> None:
        """Raise an error if the download must not replace the existing destination, whose `st_mode`
        is `mode`.
        """
        if stat.S_ISDIR(mode):
            raise IsAFolder("the local path is a folder", str(self.path))
        if not stat.S_ISREG(mode) and not self._options.is_exact:
            raise _IsStreamError
        if not self._overwrite:
            raise self._exists()

    def _exists(self) -> AlreadyExists:
        return AlreadyExists("the local file already exists", str(self.path), advice=TO_REPLACE)
