"""Reading a chunk, wherever on the disk it lies. All of it blocks."""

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
"""What a disk or its file system says of a file that it cannot read, whatever else it can."""


class ChunkReader:
    """A sealed chunk, open to read.

    :param reopen: where the chunk lies by now, if it can move: its old place is cut off then.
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
        """Up to `length` of the chunk's bytes, unchecked; fewer only at its end.

        :raises IntegrityError: where the file ends too early, or a part of it cannot be read.
        :raises DiskFailed: where the disk failed, which says nothing about the chunk.
        """
        return self._read(max(0, min(length, self.chunk.length - offset)), offset)

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        """As :meth:`pread`, without a thread, where nothing has to be waited for; else None."""
        if offset + length > self.chunk.length:
            return None
        return self._file.pread_cached(length, self._bytes_at + offset)

    def block_digests(self) -> bytes:
        """The digests of all its blocks, checked against its own.

        :raises IntegrityError: where they do not match it, or cannot be read.
        :raises DiskFailed: as :meth:`pread`.
        """
        length = self.chunk.length
        digests = self._read(blocks_in(length) * DIGEST_BYTES, self._digests_after)
        BlockVerifier(self.chunk, digests)
        return digests

    def uncache(self) -> None:
        """Let what is read next come from the disk itself."""
        with grid_errors(self.chunk.id.hex()):
            self._file.uncache()

    def give_way(self) -> None:
        """Read as is good for others: behind a read-ahead of MiB they wait for milliseconds."""
        with grid_errors(self.chunk.id.hex()):
            self._file.read_no_further()

    @property
    def shares_file(self) -> bool:
        """Whether other chunks are in the same file."""
        return self._reopen is not None

    def lend(self, lending: Lending) -> wire.Lent:
        """Let another process of this machine have the file instead of us."""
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
            raise IntegrityError("the file of the chunk ends too early", subject)
        return data


def pread(file: File, length: int, offset: int, subject: str) -> bytes:
    with damage(subject):
        return file.pread(length, offset)


@contextmanager
def damage(subject: str) -> Iterator[None]:
    """What cannot be read is damage of this chunk; other errors say nothing about it."""
    try:
        yield
    except OSError as error:
        if error.errno not in _DAMAGE:
            raise
        raise IntegrityError("the disk cannot read all of the chunk", subject) from error
