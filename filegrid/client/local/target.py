"""Files of this machine as downloads write them, each whole or not at all. All of it blocks."""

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
    new_partial,
    old_partial,
    partial_name,
    remove_left,
    without_holes,
)
from filegrid.client.local.streams import STREAM_BYTES, local_errors
from filegrid.errors import TO_REPLACE, AlreadyExists, GridError, IsAFolder
from filegrid.hashing import ChunkHasher
from filegrid.model import Digest
from filegrid.runtime import Bytes
from filegrid.storage.disk import pwrite_all, start_writeback, sync_folder


class Like(NamedTuple):
    """What a downloaded file is to be like, beside its bytes.

    :ivar mode: permission bits; None for those of any new file.
    :ivar modified_ns: when it was changed; None for now.
    :ivar resumes: eight hexadecimal digits that stand for its bytes, where it may go on with what
        an earlier download of them left, and is to leave what it has itself.
    :ivar is_twin: just so, as part of a folder that is to be the same: with all of the bits and the
        time, and in place of a link, device or pipe that has the name. Otherwise the bits are those
        that the user lets new files have, and what is there is written to.
    """

    mode: int | None = None
    modified_ns: int | None = None
    is_twin: bool = False
    resumes: str = ""


PLAIN = Like()


@dataclass(frozen=True, slots=True)
class SmallFile:
    """A file to be made; the fields are those of :func:`open_target`."""

    path: Path
    data: Bytes
    overwrite: bool
    token: str
    like: Like = PLAIN


def write_small(files: Sequence[SmallFile]) -> list[bool | GridError]:
    """Make these files, each whole or not at all.

    :returns: for each why it could not be made, or whether it was: a device or pipe that is there
        is left alone, since it takes bytes when it likes.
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
    """False for a device or pipe."""
    try:
        target = LocalTarget(file.path, overwrite=file.overwrite, token=file.token, like=file.like)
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
    """Make the bytes of files durable and give them their names; which failed, and why.

    All bytes are on their way to the disk before the first are waited for, and each folder is
    synced once: one after the other, each file would wait for the disk twice.
    """
    failed: dict[LocalTarget, GridError] = {}
    synced: set[Path] = set()

    def sync_name(target: LocalTarget) -> None:
        if target.folder not in synced:
            with local_errors(target.path):
                sync_folder(target.folder)
            synced.add(target.folder)

    for step in (LocalTarget.start_writeback, LocalTarget.sync, LocalTarget.appear, sync_name):
        for target in targets:
            if target not in failed:
                try:
                    step(target)
                except GridError as error:
                    failed[target] = error
    return failed


def open_target(
    path: Path, *, overwrite: bool, token: str, like: Like = PLAIN
) -> LocalTarget | BinaryIO:
    """Where a download goes: a file that is to appear, or a device or pipe that is there."""
    try:
        return LocalTarget(path, overwrite=overwrite, token=token, like=like)
    except _IsStreamError:
        with local_errors(path):
            return path.open("wb", buffering=0)


class _IsStreamError(Exception):
    """A device or pipe is there: it is written to, and not replaced."""


def _existing(path: Path, *, follow: bool) -> tuple[Path, int | None]:
    """As cp: what a symbolic link leads to; and its mode, where anything is there."""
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
    except RuntimeError:  # a link that leads to itself, before Python 3.13
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(path)) from None


class LocalTarget:
    """A file that appears whole under its name, or not at all; the old one stays until then.

    :param overwrite: whether a file of that name may be replaced.
    :param token: makes the temporary name unique.
    :ivar is_resumed: whether it may have some of its bytes already.
    """

    def __init__(self, path: Path, *, overwrite: bool, token: str, like: Like = PLAIN) -> None:
        self.path = path
        self._overwrite = overwrite
        self._like = like
        self._size = 0
        self.is_resumed = False
        self._lock = threading.Lock()
        with local_errors(path):
            self._file, mode = _existing(path, follow=not like.is_twin)
            if mode is not None:
                self._refuse(mode)
            self._temporary = self._file.parent / partial_name(path.name, like.resumes or token)
            # Who may read the old file may read the new one, and nobody else.
            final = mode & 0o777 if mode is not None and stat.S_ISREG(mode) else None
            if like.is_twin and like.mode is not None:
                final = like.mode
            usual = 0o666 if like.mode is None else like.mode
            self._fd = self._open(token, usual if final is None else 0o600)
            if final is not None:
                try:
                    os.fchmod(self._fd, final)
                except OSError:
                    self.discard()
                    raise

    def _open(self, token: str, mode: int) -> int:
        if self._like.resumes:
            left = old_partial(self._temporary)
            if left is not None:
                self.is_resumed = True
                return left
            remove_left(self._temporary)
            with suppress(FileExistsError):  # somebody else is writing to it
                return new_partial(self._temporary, mode)
            self._temporary = self._file.parent / partial_name(self.path.name, token)
        return new_partial(self._temporary, mode)

    def remove_abandoned(self) -> None:
        """Remove the part files that killed downloads to the same path left behind."""
        with suppress(OSError):  # a folder can be writable without being readable
            remove_left(self._temporary)

    def digest(self, start: int, length: int) -> Digest:
        """Of the chunk that is there so far."""
        hasher = ChunkHasher()
        with local_errors(self.path):
            for at in range(start, start + length, STREAM_BYTES):
                with self._lock:
                    if self._fd < 0:
                        break
                    hasher.update(os.pread(self._fd, min(STREAM_BYTES, start + length - at), at))
        return hasher.digest()

    def write(self, pieces: Sequence[Bytes], offset: int) -> None:
        """Nothing happens after :meth:`discard`: its caller may have been cancelled."""
        with self._lock, local_errors(self.path):
            if self._fd < 0:
                return
            self._size = max(self._size, offset + sum(map(len, pieces)))
            if self.is_resumed or not self._like.is_twin:
                pwrite_all(self._fd, pieces, offset)
                return
            for start, run in without_holes(pieces, offset):
                pwrite_all(self._fd, run, start)

    def publish(self) -> None:
        """Make the bytes durable and give them their name."""
        for error in publish([self]).values():
            raise error

    @property
    def folder(self) -> Path:
        """Where the name appears."""
        return self._file.parent

    def start_writeback(self) -> None:
        with self._lock:
            start_writeback(self._fd)

    def sync(self) -> None:
        with self._lock, local_errors(self.path):
            if os.fstat(self._fd).st_size < self._size:  # it ends with a hole
                os.ftruncate(self._fd, self._size)
            if self._like.is_twin and self._like.modified_ns is not None:
                os.utime(self._fd, ns=(time.time_ns(), self._like.modified_ns))
            os.fsync(self._fd)

    def appear(self) -> None:
        """Give the bytes their name, which is durable once the folder is synced."""
        with self._lock, local_errors(self.path):
            if self._overwrite:
                self._temporary.replace(self._file)
            else:
                self._link()
            os.close(self._fd)
            self._fd = -1

    def discard(self, *, keeps: bool = False) -> None:
        """Leave nothing behind; nothing happens after :meth:`publish`.

        :param keeps: leave what another download can go on with.
        """
        with self._lock:
            if self._fd >= 0:
                if not (keeps and self._like.resumes):
                    with suppress(OSError):
                        self._temporary.unlink()
                os.close(self._fd)
                self._fd = -1

    def _link(self) -> None:
        """Take the name only where it is free."""
        try:
            os.link(self._temporary, self._file)
        except OSError as error:
            if error.errno not in (errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS):
                raise
            if os.path.lexists(self._file):  # a file system without links: the best that it can do
                raise self._exists() from None
            self._temporary.replace(self._file)
        else:
            self._temporary.unlink()

    def _refuse(self, mode: int) -> None:
        """:param mode: of what is there, where that must not be replaced."""
        if stat.S_ISDIR(mode):
            raise IsAFolder("local file: this is a folder", str(self.path))
        if not stat.S_ISREG(mode) and not self._like.is_twin:
            raise _IsStreamError
        if not self._overwrite:
            raise self._exists()

    def _exists(self) -> AlreadyExists:
        return AlreadyExists("local file: it exists already", str(self.path), advice=TO_REPLACE)
