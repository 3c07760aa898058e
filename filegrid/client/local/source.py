"""Read local files for uploads and detect concurrent changes. All functions block."""

from __future__ import annotations

import os
import stat
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple, TypeVar

from filegrid.client.local.streams import STREAM_BYTES, local_errors
from filegrid.client.size_limits import (
    MAX_READ_GROUP_BYTES,
    MAX_READ_GROUP_FILES,
    MAX_SMALL_FILE_BYTES,
)
from filegrid.client.stat import NANOSECONDS
from filegrid.errors import GridError, IsAFolder, SourceChanged
from filegrid.hashing import ChunkHasher
from filegrid.model import Digest

TICK_NS = 10_000_000
"""The granularity of file timestamps: Linux updates its clock at least 100 times a second. A second
change within one tick may leave the modification time unchanged.
"""

WITH_R = "upload it with -r"

T = TypeVar("T")


class LoadedFile(NamedTuple):
    """The content and status of a small file that was read in one call."""

    data: bytes
    info: os.stat_result


def is_stream(path: Path) -> bool:
    """Return whether `path` is a device or pipe.

    Opening one can block until the other end is opened, so it must not be done in a thread that
    cannot be interrupted.
    """
    try:
        mode = path.stat().st_mode
    except OSError:
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def open_source(path: Path, *, is_file: bool = False) -> LoadedFile | LocalSource | BinaryIO:
    """Open a path for upload as a loaded small file, a larger file or a stream.

    :param is_file: whether the path was a regular file when its folder was listed. If so, a pipe or
        device raises SourceChanged.
    :raises IsAFolder: if the path is a folder.
    :raises GridError: for an OSError, as translated by :func:`local_errors`.
    """
    with local_errors(path):
        mode = path.stat().st_mode
        if stat.S_ISDIR(mode):
            raise IsAFolder("the local path is a folder", str(path), advice=WITH_R)
        if not (stat.S_ISREG(mode) or is_file):
            return path.open("rb", buffering=0)
    source = LocalSource(path)
    if source.size > MAX_SMALL_FILE_BYTES:
        return source
    if not source.size and source.has_grown_since_open():  # files in /proc report a size of 0
        source.close()
        return path.open("rb", buffering=0)
    try:
        data = source.read(0, source.size)
        if source.check_whole() and source.read(0, source.size) != data:
            raise source.changed("the file changed during the upload")
        return LoadedFile(data, source.info)
    finally:
        source.close()


def read_groups(files: Sequence[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Split files into groups, limited in count and total size, so that a worker thread can read
    each group in one call.
    """
    group: list[T] = []
    group_bytes = 0
    for file in files:
        size = size_of(file)
        if group and (
            len(group) == MAX_READ_GROUP_FILES or group_bytes + size > MAX_READ_GROUP_BYTES
        ):
            yield group
            group, group_bytes = [], 0
        group.append(file)
        group_bytes += size
    if group:
        yield group


def read_small(paths: Sequence[Path]) -> list[LoadedFile | GridError | None]:
    """Read several local files, and return the content or error of each.

    The result is None for a file that is larger than `MAX_SMALL_FILE_BYTES` or must be read as a
    stream.
    """
    found: list[LoadedFile | GridError | None] = []
    for path in paths:
        if (whole := _read_unchanged(path)) is not None:
            found.append(whole)
            continue
        try:
            source = open_source(path, is_file=True)
        except GridError as error:
            found.append(error)
            continue
        if isinstance(source, LoadedFile):
            found.append(source)
        else:
            source.close()
            found.append(None)
    return found


def _read_unchanged(path: Path) -> LoadedFile | None:
    """Read a small, unchanging file with few system calls.

    Return None in every other case, which :func:`open_source` then handles.
    """
    try:
        fd = _open_file(path)
        try:
            before = _stable_stat(fd)
            if not stat.S_ISREG(before.st_mode) or not 0 < before.st_size <= MAX_SMALL_FILE_BYTES:
                return None
            data = os.read(fd, before.st_size + 1)
            info = os.fstat(fd)
        finally:
            os.close(fd)
    except OSError:
        return None
    is_still = info.st_mtime_ns == before.st_mtime_ns
    return LoadedFile(data, info) if is_still and len(data) == info.st_size else None


def _stable_stat(fd: int) -> os.stat_result:
    """Return a file's status, waiting if needed so that any later write changes its mtime.

    Git instead compares the content of such "racily clean" files later. Waiting for the end of the
    tick is cheaper, and also helps tools that know only the modification time.
    """
    info = os.fstat(fd)
    left_ns = info.st_mtime_ns + TICK_NS - time.time_ns()
    if 0 < left_ns <= TICK_NS:
        time.sleep(left_ns / NANOSECONDS)
        info = os.fstat(fd)
    return info


def _open_file(path: Path) -> int:
    """Open a file for reading, without blocking if it has been replaced by a pipe."""
    flags = os.O_RDONLY | os.O_CLOEXEC
    try:
        return os.open(path, flags | os.O_NONBLOCK)
    except BlockingIOError:  # wait for another program to release its lease
        return os.open(path, flags)


class LocalSource:
    """An open regular file that detects changes made after it was opened.

    :ivar info: the status of the file when it was opened.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        with local_errors(path):
            self._fd = _open_file(path)
        self._lock = threading.Lock()
        self.info = _stable_stat(self._fd)
        self.size = self.info.st_size
        if not stat.S_ISREG(self.info.st_mode):
            self.close()
            raise self.changed("the path is no longer a regular file")

    def read(self, offset: int, length: int) -> bytes:
        """Read exactly `length` bytes of the file at `offset`.

        :raises SourceChanged: if the file has changed other than by growing.
        """
        with self._lock, local_errors(self.path):
            data = os.pread(self._fd, length, offset)
            while len(data) < length:
                more = os.pread(self._fd, length - len(data), offset + len(data))
                if not more:
                    raise self.changed("the file was truncated during the upload")
                data += more
            self._check(os.fstat(self._fd))
        return data

    def check_whole(self) -> bool:
        """Check that the local file has not changed since it was opened, other than by growing.
        Return whether it has grown, in which case earlier bytes may also have changed.

        :raises SourceChanged: if the file was replaced or otherwise changed.
        """
        with self._lock, local_errors(self.path):
            self._check(self.path.stat())
        return self.has_grown_since_open()

    def digest(self, start: int, length: int) -> Digest:
        """Hash `length` bytes of the local file at `start`, and return the digest that they would
        have as a chunk.
        """
        hasher = ChunkHasher()
        for offset in range(start, start + length, STREAM_BYTES):
            hasher.update(self.read(offset, min(STREAM_BYTES, start + length - offset)))
        return hasher.digest()

    def has_grown_since_open(self) -> bool:
        """Return whether the file has data beyond the size that it had when it was opened."""
        with self._lock, local_errors(self.path):
            return bool(os.pread(self._fd, 1, self.size))

    def close(self) -> None:
        # The lock keeps a cancelled read from using the descriptor after it has been reused.
        with self._lock:
            if self._fd >= 0:
                os.close(self._fd)
                self._fd = -1

    def _check(self, now: os.stat_result) -> None:
        then = self.info
        is_same = (now.st_ino, now.st_dev) == (then.st_ino, then.st_dev)
        has_grown = now.st_size > then.st_size  # like a log file
        is_untouched = (now.st_size, now.st_mtime_ns) == (then.st_size, then.st_mtime_ns)
        if not is_same or not (has_grown or is_untouched):
            raise self.changed("the file changed during the upload")

    def changed(self, what: str) -> SourceChanged:
        return SourceChanged(what, str(self.path), advice="nothing was published; upload it again")
