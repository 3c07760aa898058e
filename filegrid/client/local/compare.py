"""Compare a local file with a grid file by digest, without transferring data."""

from __future__ import annotations

from io import BytesIO
from pathlib import Path

from filegrid.client.local.source import LocalSource
from filegrid.client.stat import Stat
from filegrid.hashing import file_digest
from filegrid.model import Digest, digest_over
from filegrid.net.tasks import release_if_cancelled
from filegrid.runtime import Runtime


async def is_same(runtime: Runtime, local: Path | bytes, stat: Stat) -> bool:
    """Return whether local content has the same size and digest as a grid file.

    :param local: the path of a local file, or its content.
    :raises GridError: if the local file cannot be read or changes during the comparison.
    """
    if isinstance(local, bytes):
        if len(local) != stat.size:
            return False
        return file_digest(BytesIO(local), stat.chunk_bytes)[1].hex() == stat.digest
    source = await release_if_cancelled(runtime.threads.run(LocalSource, local), LocalSource.close)
    try:
        if source.size != stat.size:
            return False
        digests = await local_digests(runtime, source, stat.chunk_bytes)
        return digest_over(digests).hex() == stat.digest
    finally:
        source.close()


async def local_digests(
    runtime: Runtime, source: LocalSource, chunk_bytes: int, end: int | None = None
) -> list[Digest]:
    """Return the digest of each chunk of a local file, or of its first `end` bytes."""
    size = source.size if end is None else min(end, source.size)
    return [  # one call per chunk, so that cancelling waits for at most one chunk
        await runtime.threads.run(source.digest, start, min(chunk_bytes, size - start))
        for start in range(0, size, chunk_bytes)
    ]
