"""The bytes of one chunk before they are in the grid, readable again for every try."""

from __future__ import annotations

import math
import shutil
import tempfile
import threading
from typing import IO, Protocol

from filegrid.client.local.source import LocalSource
from filegrid.errors import Busy, DiskFailed
from filegrid.hashing import ChunkHasher
from filegrid.runtime import Bytes

SPOOL_BYTES = 2 * 1024 * 1024
"""Of one chunk of a stream in memory; the rest waits in a temporary file. An upload holds a few
chunks at a time, and so some 8 MiB."""

PART_BYTES = 16 * 1024 * 1024
"""The same where uploads share a memory: the parts in which programs send large files mostly have 8
or 16 MiB. A longer chunk goes to a file in any case."""

WITHOUT_FOLDER_BYTES = 1024 * 1024 * 1024
"""What uploads of strangers take of memory where there is no folder for files: an upload holds up
to four chunks, mostly of 64 MiB."""

PIECE_BYTES = 256 * 1024
"""Of what is in memory. One buffer that grows would be copied again at each eighth of its size."""

HASHED_BYTES = 1024 * 1024
"""Read at once to make a digest."""


def flat(data: Bytes) -> memoryview:
    """The bytes of anything that has some, whatever its shape."""
    view = memoryview(data)
    # What is empty in more than one dimension cannot be cast.
    return view.cast("B") if view.nbytes else memoryview(b"")


class Payload(Protocol):
    """A chunk to be sent.

    :ivar in_memory: whether reading blocks for no longer than a copy takes.
    """

    @property
    def in_memory(self) -> bool: ...

    @property
    def length(self) -> int: ...

    def read(self, offset: int, length: int) -> Bytes:
        """Just these bytes; may block."""

    def release(self) -> None:
        """It is in the grid, or given up."""


def hash_payload(payload: Payload) -> ChunkHasher:
    """Blocks."""
    hasher = ChunkHasher()
    while hasher.length < payload.length:
        left = payload.length - hasher.length
        hasher.update(payload.read(hasher.length, min(HASHED_BYTES, left)))
    return hasher


class BytesPayload:
    """A part of what the caller has in memory."""

    in_memory = True

    def __init__(self, data: memoryview) -> None:
        self._data = data
        self.length = len(data)

    def read(self, offset: int, length: int) -> memoryview:
        return self._data[offset : offset + length]

    def release(self) -> None:
        pass


class FilePayload:
    """A part of a local file."""

    in_memory = False

    def __init__(self, source: LocalSource, start: int, length: int) -> None:
        self._source = source
        self._start = start
        self.length = length

    def read(self, offset: int, length: int) -> bytes:
        return self._source.read(self._start + offset, length)

    def release(self) -> None:
        pass


def has_folder() -> bool:
    """Whether there is one for temporary files: in a container all may be read-only."""
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        return False
    return True


class Spool:
    """What the uploads of a client share while their chunks wait: memory, and room for files."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._spare_bytes = self._reserved_bytes = math.inf
        self._file_bytes = 0
        self._is_bounded = False

    def bound(self, memory_bytes: int) -> None:
        """For uploads of strangers: all together have so much memory, half of it for chunks that
        are short or have just begun, and their files half of what is free for such."""
        self._spare_bytes, self._reserved_bytes = memory_bytes, memory_bytes / 2
        self._is_bounded = True

    def lend(self, held: int, count: int) -> bool:
        """Whether a chunk that has `held` bytes of memory gets `count` more."""
        is_short = held + count <= SPOOL_BYTES
        if not is_short and not (self._is_bounded and held + count <= PART_BYTES):
            return False
        with self._lock:
            if count > self._spare_bytes - (0 if is_short else self._reserved_bytes):
                return False
            self._spare_bytes -= count
            return True

    def give_back(self, memory_bytes: int, file_bytes: int = 0) -> None:
        with self._lock:
            self._spare_bytes += memory_bytes
            self._file_bytes -= file_bytes

    def add_to_files(self, count: int) -> None:
        """:raises Busy: where files have as much already as they may."""
        with self._lock:
            if self._is_bounded and count > self._file_room():
                place = tempfile.gettempdir() if has_folder() else "memory, as TMPDIR is read-only"
                raise Busy(
                    f"uploads that are under way have all that they may take of {place}",
                    advice="try again when some have ended, or make room there",
                )
            self._file_bytes += count

    def _file_room(self) -> float:
        if not has_folder():
            return WITHOUT_FOLDER_BYTES - self._file_bytes
        return (shutil.disk_usage(tempfile.gettempdir()).free - self._file_bytes) / 2


class SpooledPayload:
    """A part of a stream, kept until it is in the grid.

    :ivar in_memory: until more comes than fits there.
    """

    def __init__(self, spool: Spool | None = None) -> None:
        self._shared = spool or Spool()
        self._pieces: list[bytearray] = []  # in memory, of PIECE_BYTES but for the last
        self._spool: IO[bytes] | None = None
        self._reading = threading.Lock()  # each pipeline reads in a thread, and they share a place
        self._memory_bytes = 0
        self._file_bytes = 0
        self._is_released = False
        self.in_memory = True
        self.length = 0

    def fits(self, count: int) -> bool:
        """Whether so much more stays in memory; :meth:`append` blocks otherwise."""
        missing = self.length + count - self._memory_bytes
        if missing > 0 and self.in_memory:
            self.in_memory = self._shared.lend(self._memory_bytes, missing)
            self._memory_bytes += missing if self.in_memory else 0
        return self.in_memory

    def append(self, data: Bytes) -> None:
        """:raises Busy: where the files of all uploads have as much already as they may."""
        with self._reading:
            if self._is_released:
                return  # it was given up while a thread was on its way here
            if self.fits(len(data)):
                self._keep(memoryview(data))
            else:
                self._claim_file(len(data))
                if has_folder():
                    self._write(data)
                else:  # memory is all there is
                    self._keep(memoryview(data))
                self._shared.give_back(self._memory_bytes)
                self._memory_bytes = 0
            self.length += len(data)

    def read(self, offset: int, length: int) -> Bytes:
        with self._reading:
            if self._spool is not None:
                self._spool.seek(offset)
                return self._spool.read(length)
            first, skipped = divmod(offset, PIECE_BYTES)
            pieces = self._pieces[first : -(-(offset + length) // PIECE_BYTES)]
            return memoryview(b"".join(pieces))[skipped : skipped + length]

    def release(self) -> None:
        with self._reading:
            self._is_released = True
            self._pieces.clear()
            if self._spool is not None:
                self._spool.close()
            self._shared.give_back(self._memory_bytes, self._file_bytes)
            self._memory_bytes = self._file_bytes = 0

    def _keep(self, view: memoryview) -> None:
        while view:
            if not self._pieces or len(self._pieces[-1]) == PIECE_BYTES:
                self._pieces.append(bytearray())
            room = PIECE_BYTES - len(self._pieces[-1])
            self._pieces[-1] += view[:room]
            view = view[room:]

    def _claim_file(self, count: int) -> None:
        count += 0 if self._file_bytes else self.length
        self._shared.add_to_files(count)
        self._file_bytes += count

    def _write(self, data: Bytes) -> None:
        try:
            if self._spool is None:
                self._spool = tempfile.TemporaryFile()  # noqa: SIM115
                self._spool.writelines(self._pieces)
                self._pieces.clear()
            self._spool.write(data)
        except OSError as error:
            raise DiskFailed(f"cannot keep a chunk until it is sent: {error.strerror}",
                             tempfile.gettempdir(), advice="make room there, or set TMPDIR",
                             ) from error  # fmt: skip
