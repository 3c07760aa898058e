"""Decide how much of the existing file an append reuses.

Full chunks are reused unchanged. As much of the last chunk as is worthwhile is kept, and the new
data follows it as an extent (a separately stored byte range of the chunk), so appending five bytes
to 60 MB writes a block or two. An append also rewrites trailing extents of similar size as one. The
number of extents therefore grows logarithmically with the chunk's length, without separate
compaction.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from filegrid.client.read.content import Content
from filegrid.client.read.manifest import LocatedChunk
from filegrid.client.servers.context import ClientContext
from filegrid.hashing import ChunkHasher
from filegrid.model import BLOCK_BYTES, Chunk, Digest, digest_over, extent_ends
from filegrid.net.tasks import gather
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin, OriginPart
from filegrid.protocol.wire.values_pb2 import ChunkRef, Publish

MIN_KEPT_BYTES = 4 * BLOCK_BYTES
"""The shortest last chunk that an append reuses, or a quarter of the chunk size if that is less.
Rewriting a shorter one is cheaper than making every reader locate its extents.
"""

MAX_REWRITTEN_BYTES = 8 * 1024 * 1024
MAX_REWRITTEN_SHARE = 16
"""An append rewrites at most the larger of `MAX_REWRITTEN_BYTES` and this fraction of a chunk.
Longer extents are kept, so a chunk has at most about forty.
"""


MAX_LISTED_IDS = 64
"""The most reused chunk ids that a new chunk's header lists, which takes 1 KiB on disk. In a longer
file, each edit in the middle rewrites the last chunk, whose own header then serves recovery.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class AppendBase:
    """The data of an existing file version that an append reuses without uploading it again.

    :ivar digests: the digests of the chunks that are reused whole.
    :ivar last_id: the id of the last stored chunk among them.
    :ivar kept_bytes: the bytes reused from the following chunk; 0 if it is rewritten.
    :ivar blocks: the block digests of those bytes.
    :ivar before: the extents (separately stored byte ranges of the chunk) that hold those bytes.
    :ivar kept_ids: the ids of the reused chunks, if they cannot be derived from `last_id`.
    """

    chunk_bytes: int
    replication: int
    digests: Sequence[Digest] = ()
    last_id: bytes = b""
    kept_bytes: int = 0
    blocks: bytes = b""
    before: Sequence[OriginPart] = ()
    takes_parts: bool = False
    kept_ids: Sequence[bytes] = ()

    @property
    def kept_chunks(self) -> int:
        """The number of the file's existing chunks that the append reuses whole."""
        return len(self.digests)

    def place(self, number: int) -> int:
        """Return the index within the file of the append's `number`-th new chunk, counting from
        0.
        """
        return self.kept_chunks + number

    @property
    def size(self) -> int:
        """The number of bytes of the existing file that the append reuses."""
        return len(self.digests) * self.chunk_bytes + self.kept_bytes

    def record_in(self, origin: ChunkOrigin) -> None:
        """Record which existing chunks the append reuses in `origin`, the header of its new chunks.

        Recovery reads these headers to rebuild the file if the metadata is lost.
        """
        if self.digests:
            origin.inherited_chunk_id, origin.inherited_chunks = self.last_id, len(self.digests)
        origin.kept.extend(self.kept_ids)

    def describe(self, added: ChunkHasher) -> ChunkOrigin:
        """Return the header fields for appended data that extends the file's partly filled last
        chunk.

        They give the data's offset in that chunk, the stored pieces before it, and the chunk's new
        length and digest.

        :param added: the length and block digests of the appended data.
        """
        digest = digest_over([self.blocks, added.digests])
        whole = ChunkRef(length=self.kept_bytes + added.length, digest=digest)
        return ChunkOrigin(start=self.kept_bytes, whole=whole, before=self.before)

    def continue_in(self, request: Publish, chunks: list[Chunk], whole: Digest) -> list[Digest]:
        """Record in a publish request which existing data the append reuses, and return the digests
        of all chunks of the new file version.

        :param chunks: the newly written chunks. If the first only extends the file's old last
            chunk, it is moved from this list into `request`.
        :param whole: the digest of that old last chunk together with its extension.
        """
        request.inherited_chunks = len(self.digests)
        request.continues = self.takes_parts
        digests = [*self.digests]
        if self.kept_bytes and chunks:
            request.kept_bytes, request.whole_digest = self.kept_bytes, whole
            request.added.MergeFrom(chunks.pop(0).to_wire())
            digests.append(whole)
        elif self.kept_bytes:  # nothing was appended, so the last chunk is reused whole
            request.inherited_chunks += 1
            digests.append(digest_over([self.blocks]))
        return digests + [chunk.digest for chunk in chunks]


async def plan_append(context: ClientContext, content: Content, *, takes_parts: bool) -> AppendBase:
    """Choose how much of the existing file `content` an append reuses without uploading it again.

    :param takes_parts: whether a chunk may be stored as several extents (byte ranges). If not, a
        partly filled last chunk is rewritten.
    """
    stat = content.stat
    whole, length = divmod(stat.size, stat.chunk_bytes)
    digests, ids = [], []
    async for placed in content.manifest.all_placed(whole):
        digests.append(placed.chunk.digest)
        ids.append(placed.stored[-1].chunk.id if placed.stored else b"")
    kept, blocks, before = 0, b"", []
    if takes_parts and length >= _min_kept_bytes(stat.chunk_bytes):
        placed = await content.manifest.placed(whole)
        parts = placed.parts or [placed]
        kept = bytes_to_keep([part.start for part in parts], length, stat.chunk_bytes)
        parts = [part for part in parts if part.start < kept]
        ends = extent_ends([part.start for part in parts], kept)
        found: dict[int, bytes] = {}

        async def fetch_digests(part: LocatedChunk, end: int) -> None:
            found[part.start] = await _block_digests(context, content, whole, part, end)

        await gather(fetch_digests(part, end) for part, end in zip(parts, ends, strict=True))
        blocks = b"".join(found[part.start] for part in parts)
        before = [OriginPart(start=part.start, chunk_id=part.chunk.id) for part in parts]
    return AppendBase(
        chunk_bytes=stat.chunk_bytes,
        replication=stat.replication,
        digests=digests,
        last_id=ids[-1] if ids else b"",
        kept_bytes=kept,
        blocks=blocks,
        before=before,
        takes_parts=takes_parts,
        kept_ids=ids if has_rewritten_chunks(ids) else (),
    )


def has_rewritten_chunks(ids: Sequence[bytes]) -> bool:
    """Return whether a file's chunk ids, which increase over time, show that a chunk was rewritten
    after the one that follows it.

    If so, new chunk headers must list the ids: recovery that inferred them from the last chunk
    would find outdated chunks. The result is False for more than `MAX_LISTED_IDS` ids.
    """
    return len(ids) <= MAX_LISTED_IDS and any(one > other for one, other in pairwise(ids))


def bytes_to_keep(starts: Sequence[int], length: int, chunk_bytes: int) -> int:
    """Return how many leading bytes of a file's last chunk an append keeps instead of rewriting.

    The chunk has `length` bytes, stored as extents (separate byte ranges) that begin at `starts`.
    The result is a whole number of blocks. An extent that is at most half as long as its
    predecessor is kept; any other is rewritten together with the predecessor.
    """
    end = length - length % BLOCK_BYTES
    most = max(MAX_REWRITTEN_BYTES, chunk_bytes // MAX_REWRITTEN_SHARE)
    starts = [max(0, start) for start in starts if start < end]
    first = last = len(starts) - 1
    while (
        first > 0
        and 2 * (end - starts[first]) > starts[first] - starts[first - 1]
        and end - starts[first - 1] <= most
    ):
        first -= 1
    kept = end if first == last else starts[first]
    return kept if kept >= _min_kept_bytes(chunk_bytes) else 0


def _min_kept_bytes(chunk_bytes: int) -> int:
    return min(MIN_KEPT_BYTES, max(BLOCK_BYTES, chunk_bytes // 4))


async def _block_digests(
    context: ClientContext, content: Content, index: int, part: LocatedChunk, end: int
) -> bytes:
    """Return the block digests of `part`, a separately stored byte range of the file's chunk
    `index`, up to the block-aligned offset `end` in that chunk.
    """
    first = max(0, part.start)
    verifier = context.digests.get(part.chunk.id)
    if verifier is None:  # reading one block fetches all digests, unless the extent is small
        await _read(content, index, first, first + BLOCK_BYTES)
        verifier = context.digests.get(part.chunk.id)
    if verifier is not None:
        return verifier.digests(first - part.start, end - part.start)
    return (await _read(content, index, first, end)).digests


async def _read(content: Content, index: int, start: int, end: int) -> ChunkHasher:
    hasher = ChunkHasher()
    reader = content.chunk_reader(index, start, end)
    try:
        while pieces := await reader.batch():
            for piece in pieces:
                hasher.update(piece)
    except Exception:
        reader.close()
        raise
    return hasher
