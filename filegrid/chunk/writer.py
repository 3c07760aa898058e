"""Write a chunk to its own file: write a temporary file, sync it, and rename it into place."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress

from filegrid.chunk.format import HEADER_BYTES, digests_offset, encode_header, file_bytes
from filegrid.errors import IntegrityError, InvalidRequest
from filegrid.hashing import ChunkHasher
from filegrid.model import Chunk, ChunkId, Digest
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes, Disk, File
from filegrid.storage.disk import grid_errors

_WRITEBACK_BYTES = 8 * 1024 * 1024
"""Writeback starts after this many bytes, so that the final sync does not take long."""


class ChunkWriter:
    """A chunk being written. Pass every piece, in order, to both :meth:`hash` and :meth:`write`.

    Finish with :meth:`seal` or :meth:`discard`. An error discards the chunk automatically. The
    blocking methods take a lock, because a cancelled caller may have left one running.

    :param temporary: the file's path until the chunk is sealed.
    :param sealed: the file's final path.
    :param make_folder: creates the parent folder of `sealed`.
    :param remove: removes `sealed`, retrying later if that fails.
    :param ended: called once, when the chunk is sealed or discarded.
    """

    def __init__(
        self,
        disk: Disk,
        chunk_id: ChunkId,
        *,
        grid_id: str,
        origin: wire.ChunkOrigin,
        most_bytes: int,
        temporary: str,
        sealed: str,
        make_folder: Callable[[], None],
        remove: Callable[[], None],
        ended: Callable[[], None],
    ) -> None:
        self._disk = disk
        self._id = chunk_id
        self._subject = chunk_id.hex()
        self._grid_id = grid_id
        self._origin = origin
        self._most_bytes = most_bytes
        self._temporary = temporary
        self._sealed = sealed
        self._make_folder = make_folder
        self._remove = remove
        self._ended: Callable[[], None] | None = ended
        self._file: File | None = None
        self._hasher = ChunkHasher()
        self._lock = threading.RLock()
        self.length = 0
        """The number of bytes written so far."""
        self._started_bytes = 0  # bytes for which writeback has started

    @property
    def outstanding_bytes(self) -> int:
        """The disk space still to reserve for this unfinished chunk: its maximum file size minus
        the bytes already written.
        """
        return file_bytes(self._most_bytes) - self.length

    def open(self) -> None:
        """Create the temporary file that holds the chunk until it is complete.

        :raises InvalidRequest: if the chunk's origin (its file's path and other recovery metadata)
            is too long for the header.
        :raises DiskFailed: if the disk cannot be written.
        """
        try:
            self._header_page(self._hasher.digest())
            with grid_errors(self._subject):
                with suppress(FileNotFoundError):
                    self._disk.remove(self._temporary)  # left over from a failed cleanup
                self._file = self._disk.create_bulk(self._temporary)
        except BaseException:
            self.discard()
            raise

    def hash(self, piece: Bytes) -> None:
        """Add a piece of the chunk's data to its running digest. This call does not block.

        Call it as the data arrives, while the data is still in the CPU cache. Hashing in a separate
        thread would pass the GIL back and forth for every block.
        """
        self._hasher.update(piece)

    def write(self, pieces: Sequence[Bytes]) -> None:
        """Append data to the chunk's temporary file.

        :raises InvalidRequest: if the chunk would exceed its declared size.
        :raises NoSpace: if the disk is full.
        :raises DiskFailed: if the disk failed.
        """
        with self._lock:
            self._write(self._require_open(), pieces)

    def _write(self, file: File, pieces: Sequence[Bytes]) -> None:
        try:
            start = self.length
            end = start + sum(len(piece) for piece in pieces)
            if end > self._most_bytes:
                raise InvalidRequest(
                    f"the chunk is longer than its declared size of {self._most_bytes} bytes",
                    self._subject,
                )
            with grid_errors(self._subject):
                file.pwrite(pieces, HEADER_BYTES + start)
                self.length = end
                behind = self.length - self._started_bytes
                if behind >= _WRITEBACK_BYTES:
                    file.start_writeback(HEADER_BYTES + self._started_bytes, behind)
                    self._started_bytes = self.length
        except BaseException:
            self.discard()
            raise

    def seal(self, expected: Digest | None = None) -> Chunk:
        """Finish the chunk. It is durable when this returns (R16).

        :param expected: the digest that the sender computed, if any.
        :raises IntegrityError: if the data does not match `expected`.
        :raises NoSpace: if the disk is full.
        :raises DiskFailed: if the disk failed. The chunk is discarded without a retry.
        """
        with self._lock:
            return self._seal(self._require_open(), expected)

    def _seal(self, file: File, expected: Digest | None) -> Chunk:
        try:
            assert self._hasher.length == self.length, "each piece is hashed and written"
            digest = self._hasher.digest()
            if expected is not None and expected != digest:
                raise IntegrityError(
                    "the received data does not match the sender's digest",
                    self._subject,
                    advice="write the data again as a new chunk",
                )
            with grid_errors(self._subject):
                file.pwrite([self._hasher.digests], digests_offset(self.length))
                file.pwrite([self._header_page(digest)], 0)
                file.datasync()
                file.close()
                self._publish()
        except BaseException:
            self.discard()
            raise
        self._end()
        return self._chunk(digest)

    def discard(self) -> None:
        """Discard the chunk. Do nothing if it is already sealed or discarded."""
        with self._lock:
            self._discard()

    def _discard(self) -> None:
        if self._ended is None:
            return
        if self._file is not None:
            with suppress(OSError):
                self._file.close()
        with suppress(OSError):  # a leftover file is removed later
            self._disk.remove(self._temporary)
        self._end()

    def _publish(self) -> None:
        self._make_folder()
        self._disk.rename(self._temporary, self._sealed)
        try:
            self._disk.sync_folder(self._sealed.rpartition("/")[0])
        except OSError:
            self._remove()
            raise

    def _header_page(self, digest: Digest) -> bytes:
        return encode_header(
            wire.ChunkHeader(
                grid_id=self._grid_id, chunk=self._chunk(digest).to_wire(), origin=self._origin
            )
        )

    def _chunk(self, digest: Digest) -> Chunk:
        return Chunk(id=self._id, length=self.length, digest=digest)

    def _require_open(self) -> File:
        if self._ended is None or self._file is None:
            raise InvalidRequest("the chunk has already been sealed or discarded", self._subject)
        return self._file

    def _end(self) -> None:
        if self._ended is not None:
            ended, self._ended = self._ended, None
            ended()
