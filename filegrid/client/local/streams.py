"""Read and write local streams, and translate their errors."""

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
"""The read size for file objects."""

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
    """Translate an OSError about a local file into the matching GridError."""
    try:
        yield
    except GridError:
        raise
    except OSError as error:
        kind = _BY_ERRNO.get(error.errno or 0, DiskFailed)
        raise kind(f"local file: {error.strerror or error}", str(path)) from error


def read_piece(stream: BinaryIO) -> bytes:
    """Read the next piece of a file object; it is empty at the end."""
    data = stream.read(STREAM_BYTES)
    if data is None:
        raise InvalidRequest("a non-blocking stream cannot be uploaded")
    if not isinstance(data, bytes):
        raise TypeError(f"a binary stream is required, but this one returns {type(data).__name__}")
    return data


def write_all(stream: BinaryIO, pieces: Iterable[memoryview]) -> None:
    """Write all pieces to a file object, handling short writes."""
    for piece in pieces:
        left = piece
        while left:
            written = stream.write(left)
            if written is None and isinstance(stream, io.RawIOBase):
                raise BlockingIOError(errno.EAGAIN, "writing to the stream would block")
            left = left[written:] if written is not None else left[:0]  # None means all
