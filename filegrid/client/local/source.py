"""Files of this machine as uploads read them. All of it blocks."""

from __future__ import annotations

import os
import stat
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, NamedTuple, TypeVar

from filegrid.client.local.streams import STREAM_BYTES, local_errors
from filegrid.client.stat import NANOSECONDS
from filegrid.client.write.policy import (
    MAX_READ_GROUP_BYTES,
    MAX_READ_GROUP_FILES,
    MAX_SMALL_FILE_BYTES,
)
from filegrid.errors import GridError, IsAFolder, SourceChanged
from filegrid.hashing import ChunkHasher
from filegrid.model import Digest

TICK_NS = 10_000_000
"""For which a file that is changed again may keep its time: Linux looks at the clock 100 times a
second at least."""

WITH_R = "upload it with -r"

T = TypeVar("T")


class Whole(NamedTuple):
    """A small file, read at once."""

    data: bytes
    info: os.stat_result


def is_stream(path: Path) -> bool:
    """Whether a device or pipe is there. Whoever opens one may have to wait for its other end: so
    that is nothing for a thread that nobody can interrupt."""
    try:
        mode = path.stat().st_mode
    except OSError:
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


def open_source(path: Path, *, is_file: bool = False) -> Whole | LocalSource | BinaryIO:
    """What there is to upload: all of a small file, a larger file, or a stream.

    :param is_file: whether it was one when its folder was listed: a pipe or device that has its
        name by now is refused, as SourceChanged.
    :raises IsAFolder: where it is one; and what :func:`local_errors` makes of OSErrors.
    """
    with local_errors(path):
        mode = path.stat().st_mode
        if stat.S_ISDIR(mode):
            raise IsAFolder("local file: this is a folder", str(path), advice=WITH_R)
        if not (stat.S_ISREG(mode) or is_file):
            return path.open("rb", buffering=0)
    source = LocalSource(path)
    if source.size > MAX_SMALL_FILE_BYTES:
        return source
    if not source.size and source.is_longer():  # as in /proc: it does not say how long it is
        source.close()
        return path.open("rb", buffering=0)
    try:
        data = source.read(0, source.size)
        if source.check_whole() and source.read(0, source.size) != data:
            raise source.changed("it was changed during the upload")
        return Whole(data, source.info)
    finally:
        source.close()


def read_groups(files: Sequence[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Split files into groups that one call to a worker thread reads."""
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


def read_small(paths: Sequence[Path]) -> list[Whole | GridError | None]:
    """All of each file, or why it cannot be had; None for what is no small file."""
    found: list[Whole | GridError | None] = []
    for path in paths:
        if (whole := _read_still(path)) is not None:
            found.append(whole)
            continue
        try:
            source = open_source(path, is_file=True)
        except GridError as error:
            found.append(error)
            continue
        if isinstance(source, Whole):
            found.append(source)
        else:
            source.close()
            found.append(None)
    return found


def _read_still(path: Path) -> Whole | None:
    """All of a small file that nobody touches meanwhile, in few steps; None where there is more to
    it, or something is wrong: :func:`open_source` looks closely."""
    try:
        fd = _open_file(path)
        try:
            before = _look(fd)
            if not stat.S_ISREG(before.st_mode) or not 0 < before.st_size <= MAX_SMALL_FILE_BYTES:
                return None
            data = os.read(fd, before.st_size + 1)
            info = os.fstat(fd)
        finally:
            os.close(fd)
    except OSError:
        return None
    is_still = info.st_mtime_ns == before.st_mtime_ns
    return Whole(data, info) if is_still and len(data) == info.st_size else None


def _look(fd: int) -> os.stat_result:
    """What the system says of a file, such that whatever is done to it later changes that.

    Git compares the contents of such files (its "racily clean" ones) later on; to wait for the end
    of the tick costs less, and serves those as well who only know the time that the file had.
    """
    info = os.fstat(fd)
    left_ns = info.st_mtime_ns + TICK_NS - time.time_ns()
    if 0 < left_ns <= TICK_NS:
        time.sleep(left_ns / NANOSECONDS)
        info = os.fstat(fd)
    return info


def _open_file(path: Path) -> int:
    """A descriptor to read a file; of a pipe that has its name by now, without waiting for whoever
    writes to that."""
    flags = os.O_RDONLY | os.O_CLOEXEC
    try:
        return os.open(path, flags | os.O_NONBLOCK)
    except BlockingIOError:  # another program has a lease on the file, and now it has to end it
        return os.open(path, flags)


class LocalSource:
    """A regular file, as it was when it was opened.

    :ivar info: what the system said of it then.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        with local_errors(path):
            self._fd = _open_file(path)
        self._lock = threading.Lock()
        self.info = _look(self._fd)
        self.size = self.info.st_size
        if not stat.S_ISREG(self.info.st_mode):
            self.close()
            raise self.changed("it is no file any more")

    def read(self, offset: int, length: int) -> bytes:
        """Just these bytes.

        :raises SourceChanged: once the file was changed other than by adding to it.
        """
        with self._lock, local_errors(self.path):
            data = os.pread(self._fd, length, offset)
            while len(data) < length:
                more = os.pread(self._fd, length - len(data), offset + len(data))
                if not more:
                    raise self.changed("it is shorter than it was")
                data += more
            self._check(os.fstat(self._fd))
        return data

    def check_whole(self) -> bool:
        """Whether it has grown: what it held before may have changed as well then.

        :raises SourceChanged: where the path names another file now, or one that was changed.
        """
        with self._lock, local_errors(self.path):
            self._check(self.path.stat())
        return self.is_longer()

    def digest(self, start: int, length: int) -> Digest:
        """Of the chunk that these bytes are."""
        hasher = ChunkHasher()
        for offset in range(start, start + length, STREAM_BYTES):
            hasher.update(self.read(offset, min(STREAM_BYTES, start + length - offset)))
        return hasher.digest()

    def is_longer(self) -> bool:
        """Than it said when it was opened."""
        with self._lock, local_errors(self.path):
            return bool(os.pread(self._fd, 1, self.size))

    def close(self) -> None:
        # The lock keeps a read whose caller was cancelled from meeting another file's descriptor.
        with self._lock:
            if self._fd >= 0:
                os.close(self._fd)
                self._fd = -1

    def _check(self, now: os.stat_result) -> None:
        then = self.info
        is_same = (now.st_ino, now.st_dev) == (then.st_ino, then.st_dev)
        has_grown = now.st_size > then.st_size  # as logs do
        is_untouched = (now.st_size, now.st_mtime_ns) == (then.st_size, then.st_mtime_ns)
        if not is_same or not (has_grown or is_untouched):
            raise self.changed("it was changed during the upload")

    def changed(self, what: str) -> SourceChanged:
        return SourceChanged(what, str(self.path), advice="nothing was published; upload it again")
