"""Read a chunk from its own file or from a segment. These calls block."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from filegrid.errors import IntegrityError
from filegrid.hashing import BlockVerifier
from filegrid.model import DIGEST_BYTES, Chunk, blocks_in
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes, File, Lending
from filegrid.storage.disk import grid_errors

_DAMAGE = (errno.EIO, errno.EUCLEAN, errno.EBADMSG)
"""Error numbers that indicate damage to one file rather than a failure of the whole disk."""


class ChunkReader:
    """A sealed chunk that is open for reading.

    :param reopen: for a chunk in a segment, returns its current file and offset after compaction
        has moved it and truncated the old file.
    """

    def __init__(
        self,
        file: File,
        chunk: Chunk,
        bytes_at: int,
        digests_at: int,
        reopen: Callable[[], tuple[File, int]] | None = None,
    ) -> None:
        self.chunk = chunk
        self._file = file
        self._bytes_at = bytes_at
        self._digests_after = digests_at - bytes_at
        self._reopen = reopen

    def pread(self, length: int, offset: int) -> bytes:
        """Read `length` bytes without verifying them, or fewer if the chunk ends first.

        :raises IntegrityError: if the file is truncated or partly unreadable.
        :raises DiskFailed: if the disk failed, which does not imply that the chunk is damaged.
        """
        return self._read(max(0, min(length, self.chunk.length - offset)), offset)

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        """Read from the page cache without blocking. Return None if the read would block."""
        if offset + length > self.chunk.length:
            return None
        return self._file.pread_cached(length, self._bytes_at + offset)

    def block_digests(self) -> bytes:
        """Return the block digests, verified against the chunk's digest.

        :raises IntegrityError: if they do not match or are unreadable.
        :raises DiskFailed: if the disk failed.
        """
        length = self.chunk.length
        digests = self._read(blocks_in(length) * DIGEST_BYTES, self._digests_after)
        BlockVerifier(self.chunk, digests)
        return digests

    def uncache(self) -> None:
        """Evict the file from the page cache so that the next read comes from the disk."""
        with grid_errors(self.chunk.id.hex()):
            self._file.uncache()

    def disable_read_ahead(self) -> None:
        """Disable read-ahead, because reading several MiB ahead delays other readers by
        milliseconds.
        """
        with grid_errors(self.chunk.id.hex()):
            self._file.read_no_further()

    @property
    def shares_file(self) -> bool:
        """Whether the chunk is stored in a segment, a file that many small chunks share."""
        return self._reopen is not None

    def lend(self, lending: Lending) -> wire.Lent:
        """Offer the chunk's open file descriptor to another process on this machine. Return the
        socket and token with which to collect it, and the file offsets of the data and block
        digests.
        """
        where, token = lending.lend(self._file)
        return wire.Lent(
            socket=where,
            token=token,
            offset=self._bytes_at,
            digests_offset=self._bytes_at + self._digests_after,
        )

    def close(self) -> None:
        self._file.close()

    def _read(self, length: int, offset: int) -> bytes:
        subject = self.chunk.id.hex()
        with grid_errors(subject):
            data = pread(self._file, length, self._bytes_at + offset, subject)
            if len(data) < length and self._reopen is not None:
                self._file.close()
                self._file, self._bytes_at = self._reopen()
                data = pread(self._file, length, self._bytes_at + offset, subject)
        if len(data) < length:
            raise IntegrityError("the chunk file is truncated", subject)
        return data


def pread(file: File, length: int, offset: int, subject: str) -> bytes:
    with damage(subject):
        return file.pread(length, offset)


@contextmanager
def damage(subject: str) -> Iterator[None]:
    """Convert I/O errors that indicate a damaged file into IntegrityError. Others propagate."""
    try:
        yield
    except OSError as error:
        if error.errno not in _DAMAGE:
            raise
        raise IntegrityError("part of the chunk is unreadable on disk", subject) from error
