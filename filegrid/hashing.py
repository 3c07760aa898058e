"""Compute and verify the digests of chunks and files.

A chunk's digest is BLAKE3 over the BLAKE3 digests of its 64 KiB blocks, the last of which may be
short. A file's digest is BLAKE3 over the digests of its chunks. All of them can therefore be
computed in one streaming pass, and a range read can be verified block by block.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import BinaryIO

from blake3 import blake3

from filegrid.errors import IntegrityError
from filegrid.model import (
    BLOCK_BYTES,
    DIGEST_BYTES,
    Chunk,
    Digest,
    blocks_in,
    digest_over,
    hash_into,
)
from filegrid.runtime import Bytes

_READ_BYTES = 1 << 20


class ChunkHasher:
    """An incremental hasher for one chunk. It accepts data in pieces of any size."""

    def __init__(self) -> None:
        self.length = 0
        self._completed: list[bytes] = []  # digests of the completed blocks
        self._block = blake3()
        self._block_bytes = 0

    def update(self, piece: Bytes) -> None:
        view = memoryview(piece)
        start = 0
        if self._block_bytes:
            start = min(BLOCK_BYTES - self._block_bytes, len(view))
            self._add(view[:start])
        while len(view) - start >= BLOCK_BYTES:
            self._completed.append(blake3(view[start : start + BLOCK_BYTES]).digest())
            start += BLOCK_BYTES
        if start < len(view):
            self._add(view[start:])
        self.length += len(view)

    @property
    def digests(self) -> bytes:
        """The concatenated block digests of the data so far."""
        last = [self._block.digest()] if self._block_bytes else []
        return b"".join(self._completed + last)

    def digest(self) -> Digest:
        """Return the chunk digest of the data so far."""
        return digest_over([self.digests])

    def _add(self, part: memoryview) -> None:
        hash_into(self._block, part)
        self._block_bytes += len(part)
        if self._block_bytes == BLOCK_BYTES:
            self._completed.append(self._block.digest())
            self._block = blake3()
            self._block_bytes = 0


class BlockVerifier:
    """A verifier for the blocks of one chunk.

    :param block_digests: the concatenated digests of the chunk's blocks.
    :raises IntegrityError: if the block digests do not match the chunk's digest.
    """

    def __init__(self, chunk: Chunk, block_digests: bytes) -> None:
        if (
            len(block_digests) != blocks_in(chunk.length) * DIGEST_BYTES
            or digest_over([block_digests]) != chunk.digest
        ):
            raise IntegrityError("the block digests do not match the chunk digest", chunk.id.hex())
        self._chunk = chunk
        self._digests = block_digests

    def digests(self, start: int, end: int) -> bytes:
        """Return the block digests between two byte offsets, which are multiples of 64 KiB."""
        first, after = start // BLOCK_BYTES, end // BLOCK_BYTES
        return self._digests[first * DIGEST_BYTES : after * DIGEST_BYTES]

    def check(self, first_block: int, *pieces: Bytes) -> None:
        """Verify consecutive blocks against their digests. Each must be a full 64 KiB, except the
        last block of the chunk.

        :param pieces: the data of the blocks, split at any positions.
        :raises IntegrityError: for the first block that does not match.
        """
        hasher = ChunkHasher()
        for piece in pieces:
            hasher.update(piece)
        found = hasher.digests
        wanted = self._digests[first_block * DIGEST_BYTES :][: len(found)]
        if found == wanted:
            return
        for start in range(0, len(found), DIGEST_BYTES):
            end = start + DIGEST_BYTES
            if found[start:end] != wanted[start:end]:
                raise IntegrityError(
                    f"block {first_block + start // DIGEST_BYTES} does not match its digest",
                    self._chunk.id.hex(),
                )


def file_digest(stream: BinaryIO, chunk_bytes: int) -> tuple[int, Digest]:
    """Return the size and digest that the rest of `stream` would have as a file in the grid.

    :param chunk_bytes: the grid's chunk size.
    """
    size = 0
    digests = []
    for hasher in _chunks(stream, chunk_bytes):
        digests.append(hasher.digest())
        size += hasher.length
    return size, digest_over(digests)


def _chunks(stream: BinaryIO, chunk_bytes: int) -> Iterator[ChunkHasher]:
    hasher = ChunkHasher()
    while piece := stream.read(min(_READ_BYTES, chunk_bytes - hasher.length)):
        hasher.update(piece)
        if hasher.length == chunk_bytes:
            yield hasher
            hasher = ChunkHasher()
    if hasher.length:
        yield hasher
