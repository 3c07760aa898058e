"""Block digests of chunks that were read lately."""

from __future__ import annotations

from filegrid.hashing import BlockVerifier
from filegrid.lru import LruCache
from filegrid.model import ChunkId

MAX_CHUNKS = 64
"""A chunk of 64 MiB has 32 KiB of block digests: 2 MiB in all."""


class DigestCache(LruCache[ChunkId, BlockVerifier]):
    """Keeps the verifiers of chunks, so that random reads need not fetch the digests again."""

    def __init__(self) -> None:
        super().__init__(MAX_CHUNKS)
