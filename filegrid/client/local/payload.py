"""Payloads: the data of one chunk during an upload, which can be reread for each retry."""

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
"""The most bytes of a streamed chunk that are kept in memory before it spills to a temporary file.
An upload holds a few chunks at a time, so about 8 MiB.
"""

PART_BYTES = 16 * 1024 * 1024
"""The most bytes of a streamed chunk that are kept in memory when uploads share a memory budget. S3
clients usually send parts of 8 or 16 MiB. A larger chunk always spills to a temporary file.
"""

MEMORY_FALLBACK_BYTES = 1024 * 1024 * 1024
"""The memory that uploads with a bounded buffer may use in place of temporary files, if no
temporary folder is writable. An upload holds up to four chunks, usually of 64 MiB.
"""

PIECE_BYTES = 256 * 1024
"""The size of each memory buffer. A single growing buffer would be copied whenever it grew by an
eighth.
"""

HASHED_BYTES = 1024 * 1024
"""The read size for computing a digest."""


def flat(data: Bytes) -> memoryview:
    """Return a one-dimensional byte view of any buffer."""
    view = memoryview(data)
    # An empty multidimensional view cannot be cast.
    return view.cast("B") if view.nbytes else memoryview(b"")


class Payload(Protocol):
    """The data of a chunk to be sent.

    :ivar in_memory: whether a read takes no longer than a memory copy.
    """

    @property
    def in_memory(self) -> bool: ...

    @property
    def length(self) -> int: ...

    def read(self, offset: int, length: int) -> Bytes:
        """Return exactly `length` bytes of the chunk's data at `offset`. The call may block."""

    def release(self) -> None:
        """Free the data once the chunk is stored or abandoned."""


def hash_payload(payload: Payload) -> ChunkHasher:
    """Feed all data of a chunk to be uploaded into a hasher, and return the hasher. The call
    blocks.
    """
    hasher = ChunkHasher()
    while hasher.length < payload.length:
        left = payload.length - hasher.length
        hasher.update(payload.read(hasher.length, min(HASHED_BYTES, left)))
    return hasher


class BytesPayload:
    """The data of a chunk to be uploaded, as a slice of the caller's buffer."""

    in_memory = True

    def __init__(self, data: memoryview) -> None:
        self._data = data
        self.length = len(data)

    def read(self, offset: int, length: int) -> memoryview:
        return self._data[offset : offset + length]

    def release(self) -> None:
        pass


class FilePayload:
    """The data of a chunk to be uploaded, as a byte range of a local file."""

    in_memory = False

    def __init__(self, source: LocalSource, start: int, length: int) -> None:
        self._source = source
        self._start = start
        self.length = length

    def read(self, offset: int, length: int) -> bytes:
        return self._source.read(self._start + offset, length)

    def release(self) -> None:
        pass


def has_temp_folder() -> bool:
    """Return whether a temporary folder is writable. In a read-only container none may be."""
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        return False
    return True


class Spool:
    """The memory and temporary file budget that the streamed uploads of a client share."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._spare_bytes = self._reserved_bytes = math.inf
        self._file_bytes = 0
        self._is_bounded = False

    def bound(self, memory_bytes: int) -> None:
        """Limit the buffer space of uploads, for a server that uploads on behalf of untrusted
        clients.

        All uploads share `memory_bytes`, half of which is reserved for chunks that are small or
        have just started. Their files may use half of the free temporary space.
        """
        self._spare_bytes, self._reserved_bytes = memory_bytes, memory_bytes / 2
        self._is_bounded = True

    def reserve_memory(self, held: int, count: int) -> bool:
        """Try to reserve `count` more bytes of memory for a chunk that holds `held` bytes."""
        is_short = held + count <= SPOOL_BYTES
        if not is_short and not (self._is_bounded and held + count <= PART_BYTES):
            return False
        with self._lock:
            if count > self._spare_bytes - (0 if is_short else self._reserved_bytes):
                return False
            self._spare_bytes -= count
            return True

    def unreserve(self, memory_bytes: int, file_bytes: int = 0) -> None:
        with self._lock:
            self._spare_bytes += memory_bytes
            self._file_bytes -= file_bytes

    def reserve_file_space(self, count: int) -> None:
        """Reserve `count` bytes of temporary file space.

        :raises Busy: if the limit would be exceeded.
        """
        with self._lock:
            if self._is_bounded and count > self._free_file_bytes():
                place = (
                    tempfile.gettempdir() if has_temp_folder() else "memory, as TMPDIR is read-only"
                )
                raise Busy(
                    f"uploads in progress have reached their limit of buffer space in {place}",
                    advice="try again when some have finished, or free up space there",
                )
            self._file_bytes += count

    def _free_file_bytes(self) -> float:
        if not has_temp_folder():
            return MEMORY_FALLBACK_BYTES - self._file_bytes
        return (shutil.disk_usage(tempfile.gettempdir()).free - self._file_bytes) / 2


class SpooledPayload:
    """The data of one chunk of a streamed upload, buffered in memory or a temporary file until the
    chunk is stored.

    :ivar in_memory: true until the data spills to a file.
    """

    def __init__(self, spool: Spool | None = None) -> None:
        self._shared = spool or Spool()
        self._pieces: list[bytearray] = []  # each of PIECE_BYTES, except the last
        self._spool: IO[bytes] | None = None
        self._reading = threading.Lock()  # pipeline threads share the file position
        self._memory_bytes = 0
        self._file_bytes = 0
        self._is_released = False
        self.in_memory = True
        self.length = 0

    def fits(self, count: int) -> bool:
        """Try to reserve memory for `count` more bytes, and return whether that succeeded.

        If it did not, :meth:`append` writes to a temporary file and therefore blocks.
        """
        missing = self.length + count - self._memory_bytes
        if missing > 0 and self.in_memory:
            self.in_memory = self._shared.reserve_memory(self._memory_bytes, missing)
            self._memory_bytes += missing if self.in_memory else 0
        return self.in_memory

    def append(self, data: Bytes) -> None:
        """Add `data` to the end of the buffered chunk.

        :raises Busy: if the limit on temporary file space would be exceeded.
        """
        with self._reading:
            if self._is_released:
                return  # the upload was aborted before this thread ran
            if self.fits(len(data)):
                self._keep(memoryview(data))
            else:
                self._claim_file(len(data))
                if has_temp_folder():
                    self._write(data)
                else:  # no temporary folder is writable
                    self._keep(memoryview(data))
                self._shared.unreserve(self._memory_bytes)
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
            self._shared.unreserve(self._memory_bytes, self._file_bytes)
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
        self._shared.reserve_file_space(count)
        self._file_bytes += count

    def _write(self, data: Bytes) -> None:
        try:
            if self._spool is None:
                self._spool = tempfile.TemporaryFile()  # noqa: SIM115
                self._spool.writelines(self._pieces)
                self._pieces.clear()
            self._spool.write(data)
        except OSError as error:
            raise DiskFailed(f"cannot buffer the upload in a temporary file: {error.strerror}",
                             tempfile.gettempdir(), advice="free up space there, or set TMPDIR",
                             ) from error  # fmt: skip
