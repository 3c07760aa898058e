"""Files and streams of this machine: their errors, and their bytes in pieces."""

from __future__ import annotations

import errno
import io
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from filegrid.errors import (
    AlreadyExists,
    DiskFailed,
    GridError,
    InvalidRequest,
    IsAFolder,
    NoSpace,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
)

STREAM_BYTES = 1024 * 1024
"""Taken at once from a file object."""

_BY_ERRNO: dict[int, type[GridError]] = {
    errno.ENOENT: NoSuchPath,
    errno.EEXIST: AlreadyExists,
    errno.EACCES: NotPermitted,
    errno.EPERM: NotPermitted,
    errno.EISDIR: IsAFolder,
    errno.ENOTDIR: NotAFolder,
    errno.ENOSPC: NoSpace,
    errno.EDQUOT: NoSpace,
}


@contextmanager
def local_errors(path: Path | str) -> Iterator[None]:
    """Turn what the operating system says of a local file into errors of ours."""
    try:
        yield
    except GridError:
        raise
    except OSError as error:
        kind = _BY_ERRNO.get(error.errno or 0, DiskFailed)
        raise kind(f"local file: {error.strerror or error}", str(path)) from error


def read_piece(stream: BinaryIO) -> bytes:
    """Some of a file object; nothing at its end."""
    data = stream.read(STREAM_BYTES)
    if data is None:
        raise InvalidRequest("a stream that does not block cannot be uploaded")
    if not isinstance(data, bytes):
        raise TypeError(f"a binary stream is needed, and this one gives {type(data).__name__}")
    return data


def write_all(stream: BinaryIO, pieces: Iterable[memoryview]) -> None:
    """All of these into a file object, which may take less at a time."""
    for piece in pieces:
        left = piece
        while left:
            written = stream.write(left)
            if written is None and isinstance(stream, io.RawIOBase):
                raise BlockingIOError(errno.EAGAIN, "it takes nothing now")
            left = left[written:] if written is not None else left[:0]  # who does not say takes all
