"""Bytes that wait on this machine until they are in the grid."""

from __future__ import annotations

import ctypes
import errno
import os
import tempfile

from filegrid.client.local.payload import SPOOL_BYTES, has_temp_folder
from filegrid.errors import DiskFailed, NoSpace
from filegrid.runtime import Bytes

_KEEP_SIZE, _PUNCH_HOLE = 1, 2
"""Of fallocate(2), which Python does not have."""

_MFD_CLOEXEC = 1

_libc = ctypes.CDLL(None, use_errno=True)


class Scratch:
    """A temporary file without a name, in TMPDIR, or in memory where all is read-only: nothing is
    left of it where this process is killed. Methods block for no longer than a copy takes, as a
    rule."""

    def __init__(self) -> None:
        try:
            if has_temp_folder():
                self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115
            else:
                self._file = open(_memory_file(), "r+b", buffering=0)  # noqa: SIM115
        except OSError as error:
            raise _failed(error) from error

    def write(self, data: Bytes, offset: int) -> None:
        """:raises NoSpace, DiskFailed: where it cannot be kept."""
        with memoryview(data) as view:
            at = 0
            while at < len(view):
                try:
                    at += os.pwrite(self._file.fileno(), view[at:], offset + at)
                except OSError as error:
                    raise _failed(error) from error

    def read(self, offset: int, length: int) -> bytes:
        try:
            return os.pread(self._file.fileno(), length, offset)
        except OSError as error:
            raise _failed(error) from error

    def drop(self, start: int, end: int) -> None:
        """The room of these is free again, where the file system can do that."""
        mode, length = _KEEP_SIZE | _PUNCH_HOLE, end - start
        offsets = ctypes.c_int64(start), ctypes.c_int64(length)
        _libc.fallocate(self._file.fileno(), mode, *offsets)

    def close(self) -> None:
        self._file.close()


class ScratchPayload:
    """A chunk that lies there: a :class:`~filegrid.client.local.payload.Payload`."""

    def __init__(self, scratch: Scratch, start: int, length: int) -> None:
        self._scratch = scratch
        self._start = start
        self.length = length
        self.is_over = False
        """Whether it is in the grid, or given up."""

    @property
    def in_memory(self) -> bool:
        return self.length <= SPOOL_BYTES  # the kernel has what was just written

    def read(self, offset: int, length: int) -> bytes:
        return self._scratch.read(self._start + offset, min(length, self.length - offset))

    def release(self) -> None:
        self.is_over = True


def _memory_file() -> int:
    """Call memfd_create(2), which conda-forge's Python builds do not expose."""
    if not hasattr(_libc, "memfd_create"):  # glibc before 2.27
        raise OSError(errno.EROFS, "no temporary folder is writable")
    fd: int = _libc.memfd_create(b"filegrid", _MFD_CLOEXEC)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return fd


def _failed(error: OSError) -> NoSpace | DiskFailed:
    kind = NoSpace if error.errno in (errno.ENOSPC, errno.EDQUOT) else DiskFailed
    return kind(
        f"cannot keep what was written until it is in the grid: {error.strerror}",
        tempfile.gettempdir() if has_temp_folder() else "memory",
        advice="make room there, or set TMPDIR",
    )
