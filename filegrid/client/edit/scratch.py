"""Local scratch space for changes that have not been uploaded yet."""

from __future__ import annotations

import ctypes
import errno
import os
import tempfile

from filegrid.client.local.payload import SPOOL_BYTES, has_temp_folder
from filegrid.errors import DiskFailed, NoSpace
from filegrid.runtime import Bytes

_KEEP_SIZE, _PUNCH_HOLE = 1, 2
"""Flags of fallocate(2), which Python does not expose."""

_MFD_CLOEXEC = 1

_libc = ctypes.CDLL(None, use_errno=True)


class Scratch:
    """An anonymous temporary file in TMPDIR, or in memory if no folder is writable.

    Nothing is left behind if the process is killed. Methods normally block no longer than a memory
    copy takes.
    """

    def __init__(self) -> None:
        try:
            if has_temp_folder():
                self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115
            else:
                self._file = open(_memory_file(), "r+b", buffering=0)  # noqa: SIM115
        except OSError as error:
            raise _failed(error) from error

    def write(self, data: Bytes, offset: int) -> None:
        """Write `data` at `offset`.

        :raises NoSpace, DiskFailed: if the write fails.
        """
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
        """Free the space of a range by punching a hole, if the file system supports it."""
        mode, length = _KEEP_SIZE | _PUNCH_HOLE, end - start
        offsets = ctypes.c_int64(start), ctypes.c_int64(length)
        _libc.fallocate(self._file.fileno(), mode, *offsets)

    def close(self) -> None:
        self._file.close()


class ScratchPayload:
    """A :class:`~filegrid.client.local.payload.Payload` that is a range of a scratch file."""

    def __init__(self, scratch: Scratch, start: int, length: int) -> None:
        self._scratch = scratch
        self._start = start
        self.length = length
        self.is_over = False
        """Whether the chunk has been stored or abandoned."""

    @property
    def in_memory(self) -> bool:
        return self.length <= SPOOL_BYTES  # recent writes are in the page cache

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
        f"cannot buffer the changes in a temporary file: {error.strerror}",
        tempfile.gettempdir() if has_temp_folder() else "memory",
        advice="free up space there, or set TMPDIR",
    )
