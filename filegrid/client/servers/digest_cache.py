"""Cache the block digests of recently read chunks."""

from __future__ import annotations

from filegrid.hashing import BlockVerifier
from filegrid.lru import LruCache
from filegrid.model import ChunkId

MAX_CHUNKS = 64
"""The cache size. A 64 MiB chunk has 32 KiB of block digests, so the cache holds 2 MiB."""


class DigestCache(LruCache[ChunkId, BlockVerifier]):
    """An LRU cache of each chunk's block digests, so that random reads can verify data without
    fetching the digests again.
    """

    def __init__(self) -> None:
        super().__init__(MAX_CHUNKS)
