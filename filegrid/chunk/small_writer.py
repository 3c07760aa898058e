"""Write a small chunk: buffer it in memory, verify it, and commit it to a segment."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from filegrid.chunk.record import Content, describe, record_bytes
from filegrid.chunk.writer import ChunkWriter
from filegrid.errors import GridError, IntegrityError, InvalidRequest
from filegrid.hashing import ChunkHasher
from filegrid.model import Chunk, ChunkId, Digest, digest_over
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes


class SmallWriter:
    """The counterpart of :class:`~filegrid.chunk.writer.ChunkWriter` for a small chunk.

    :param commit: makes the chunk durable.
    :param ended: called once, when the chunk is sealed or discarded.
    """

    def __init__(
        self,
        chunk_id: ChunkId,
        *,
        grid_id: str,
        origin: wire.ChunkOrigin,
        most_bytes: int,
        commit: Callable[[Sequence[Content]], list[GridError | None]],
        ended: Callable[[], None],
    ) -> None:
        self._id = chunk_id
        self._subject = chunk_id.hex()
        self._grid_id = grid_id
        self._origin = origin
        self._most_bytes = most_bytes
        self._commit = commit
        self._ended: Callable[[], None] | None = ended
        self._pieces: list[bytes] = []
        self._hasher = ChunkHasher()
        self.length = 0
        """The number of bytes written so far."""

    @property
    def outstanding_bytes(self) -> int:
        """The disk space to reserve for this unfinished chunk: its declared maximum size plus the
        record overhead.
        """
        return record_bytes(self._origin.ByteSize() + 128, self._most_bytes)

    def open(self) -> None:
        """Check, before any data is written, that the chunk's header fits in a segment record.

        :raises InvalidRequest: if the chunk's origin (its file's path and other recovery metadata)
            is too long.
        """
        try:
            self._describe(self._hasher.digest())
        except BaseException:
            self.discard()
            raise

    def write(self, pieces: Sequence[Bytes]) -> None:
        """Append data to the chunk's in-memory buffer.

        :raises InvalidRequest: if the chunk would exceed its declared size.
        """
        self._require_open()
        if self.length + sum(len(piece) for piece in pieces) > self._most_bytes:
            self.discard()
            raise InvalidRequest(
                f"the chunk is longer than its declared size of {self._most_bytes} bytes",
                self._subject,
            )
        for piece in pieces:
            self._pieces.append(bytes(piece))  # a view would pin a whole network buffer
            self.length += len(piece)

    def hash(self, piece: Bytes) -> None:
        """Add a piece of the chunk's data to its running digest. This call does not block."""
        self._hasher.update(piece)

    def seal(self, expected: Digest | None = None) -> Chunk:
        """Finish the chunk. It is durable when this returns (R16).

        :param expected: the digest that the sender computed, if any.
        :raises IntegrityError: if the data does not match `expected`.
        :raises NoSpace: if the disk is full.
        :raises DiskFailed: if the disk failed. The chunk is discarded without a retry.
        """
        self._require_open()
        try:
            assert self._hasher.length == self.length, "each piece is hashed and written"
            digest = self._hasher.digest()
            if expected is not None and expected != digest:
                raise _digest_mismatch(self._id)
            chunk = Chunk(id=self._id, length=self.length, digest=digest)
            content = Content(
                description=self._describe(digest),
                chunk=chunk,
                pieces=self._pieces,
                block_digests=self._hasher.digests,
            )
            (error,) = self._commit([content])
            if error is not None:
                raise error
        finally:
            self.discard()
        return chunk

    def discard(self) -> None:
        """Discard the chunk. Do nothing if it is already sealed or discarded."""
        ended, self._ended = self._ended, None
        if ended is not None:
            ended()

    def _describe(self, digest: Digest) -> bytes:
        chunk = Chunk(id=self._id, length=self.length, digest=digest)
        return _description(self._grid_id, chunk, self._origin)

    def _require_open(self) -> None:
        if self._ended is None:
            raise InvalidRequest("the chunk has already been sealed or discarded", self._subject)


Writer: TypeAlias = ChunkWriter | SmallWriter


def whole_content(grid_id: str, chunk: Chunk, origin: wire.ChunkOrigin, data: Bytes) -> Content:
    """Verify a complete small chunk against its digest, and return the header, data and block
    digests to append to a segment file.

    :raises IntegrityError: if the data does not match the sender's digest.
    :raises InvalidRequest: if `origin` (the file's path and other recovery metadata) is too long.
    """
    hasher = ChunkHasher()
    hasher.update(data)
    block_digests = hasher.digests
    if hasher.length != chunk.length or digest_over([block_digests]) != chunk.digest:
        raise _digest_mismatch(chunk.id)
    return Content(
        description=_description(grid_id, chunk, origin),
        chunk=chunk,
        pieces=[data],
        block_digests=block_digests,
    )


def _description(grid_id: str, chunk: Chunk, origin: wire.ChunkOrigin) -> bytes:
    header = wire.ChunkHeader(grid_id=grid_id)
    header.origin.CopyFrom(origin)
    ref = header.chunk  # filling it in place is twice as fast as building and copying one
    ref.id, ref.length, ref.digest = chunk.id, chunk.length, chunk.digest
    return describe(header)


def _digest_mismatch(chunk_id: ChunkId) -> IntegrityError:
    return IntegrityError(
        "the received data does not match the sender's digest",
        chunk_id.hex(),
        advice="write the data again as a new chunk",
    )
