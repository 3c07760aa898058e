"""What an append keeps of the file that it continues.

Whole chunks stay as they are. Of the last, short one as much stays as is worth it, and what is
added becomes a part behind that: five bytes at the end of 60 MB cost a block or two. Where an
append finds parts that are no longer than what came after them, it writes those anew, together, so
that their number grows with the logarithm of the chunk's length: nobody has to tidy up later.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from filegrid.client.read.content import Content
from filegrid.client.read.manifest import Placed
from filegrid.client.servers.context import Context
from filegrid.hashing import ChunkHasher
from filegrid.model import BLOCK_BYTES, Chunk, Digest, digest_over, extent_ends
from filegrid.net.tasks import gather
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin, OriginPart
from filegrid.protocol.wire.values_pb2 import ChunkRef, Publish

MIN_KEPT_BYTES = 4 * BLOCK_BYTES
"""Below this, or a quarter of a chunk, a chunk is sooner written anew than its parts are found by
every reader."""

MAX_REWRITTEN_BYTES = 8 * 1024 * 1024
MAX_REWRITTEN_SHARE = 16
"""No append waits for more than that, or than this part of a chunk, to be written anew; longer
parts stay as they are, and so there are some forty at most."""


MAX_TOLD = 64
"""Chunks of which each new one tells, with 1 KiB on its disks. Of longer files the last chunk is
written anew with each change in the middle, and tells by its own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Base:
    """The version that an append continues.

    :ivar digests: of the chunks that are kept whole.
    :ivar last_id: of the last stored chunk among them.
    :ivar kept_bytes: of the chunk after those; 0 where it is written anew.
    :ivar blocks: digests of the blocks in them.
    :ivar before: the parts that they are in.
    :ivar told: of those chunks that are kept whole the ids, where the last does not tell of all.
    """

    chunk_bytes: int
    replication: int
    digests: Sequence[Digest] = ()
    last_id: bytes = b""
    kept_bytes: int = 0
    blocks: bytes = b""
    before: Sequence[OriginPart] = ()
    takes_parts: bool = False
    told: Sequence[bytes] = ()

    @property
    def kept_chunks(self) -> int:
        """Whole ones."""
        return len(self.digests)

    def place(self, number: int) -> int:
        """Which chunk of the file it is that is added as this one."""
        return self.kept_chunks + number

    @property
    def size(self) -> int:
        """Of all that is kept."""
        return len(self.digests) * self.chunk_bytes + self.kept_bytes

    def tell(self, origin: ChunkOrigin) -> None:
        """What every chunk that is added says of those before it."""
        if self.digests:
            origin.inherited_chunk_id, origin.inherited_chunks = self.last_id, len(self.digests)
        origin.kept.extend(self.told)

    def describe(self, added: ChunkHasher) -> ChunkOrigin:
        """What the part that is added says of itself."""
        digest = digest_over([self.blocks, added.digests])
        whole = ChunkRef(length=self.kept_bytes + added.length, digest=digest)
        return ChunkOrigin(start=self.kept_bytes, whole=whole, before=self.before)

    def continue_in(self, request: Publish, chunks: list[Chunk], whole: Digest) -> list[Digest]:
        """Say in `request` what is kept; returns the digests of all chunks of the new version.

        :param chunks: that were added. The first is taken out where it is a part.
        :param whole: the digest of the chunk that it is a part of.
        """
        request.inherited_chunks = len(self.digests)
        request.continues = self.takes_parts
        digests = [*self.digests]
        if self.kept_bytes and chunks:
            request.kept_bytes, request.whole_digest = self.kept_bytes, whole
            request.added.MergeFrom(chunks.pop(0).to_wire())
            digests.append(whole)
        elif self.kept_bytes:  # all of it, as nothing was added
            request.inherited_chunks += 1
            digests.append(digest_over([self.blocks]))
        return digests + [chunk.digest for chunk in chunks]


async def look_at_base(context: Context, content: Content, *, takes_parts: bool) -> Base:
    """Choose what is kept of `content`.

    :param takes_parts: whether a chunk may be made of parts; else its last chunk is written anew.
    """
    stat = content.stat
    whole, length = divmod(stat.size, stat.chunk_bytes)
    digests, ids = [], []
    async for placed in content.manifest.all_placed(whole):
        digests.append(placed.chunk.digest)
        ids.append(placed.stored[-1].chunk.id if placed.stored else b"")
    kept, blocks, before = 0, b"", []
    if takes_parts and length >= _least_kept(stat.chunk_bytes):
        placed = await content.manifest.placed(whole)
        parts = placed.parts or [placed]
        kept = worth_keeping([part.start for part in parts], length, stat.chunk_bytes)
        parts = [part for part in parts if part.start < kept]
        ends = extent_ends([part.start for part in parts], kept)
        found: dict[int, bytes] = {}

        async def look(part: Placed, end: int) -> None:
            found[part.start] = await _block_digests(context, content, whole, part, end)

        await gather(look(part, end) for part, end in zip(parts, ends, strict=True))
        blocks = b"".join(found[part.start] for part in parts)
        before = [OriginPart(start=part.start, chunk_id=part.chunk.id) for part in parts]
    return Base(
        chunk_bytes=stat.chunk_bytes,
        replication=stat.replication,
        digests=digests,
        last_id=ids[-1] if ids else b"",
        kept_bytes=kept,
        blocks=blocks,
        before=before,
        takes_parts=takes_parts,
        told=ids if was_changed(ids) else (),
    )


def was_changed(ids: Sequence[bytes]) -> bool:
    """Whether some of these chunks were written later than those behind them: the ids grow with
    time. Whoever follows the last of them back to its writer would find older ones then."""
    return len(ids) <= MAX_TOLD and any(one > other for one, other in pairwise(ids))


def worth_keeping(starts: Sequence[int], length: int, chunk_bytes: int) -> int:
    """How much to keep of a chunk of `length` bytes, whose parts begin at `starts`.

    Always whole blocks. A part that is not half as long as the one before it is kept, any other is
    written anew with that one.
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
    return kept if kept >= _least_kept(chunk_bytes) else 0


def _least_kept(chunk_bytes: int) -> int:
    return min(MIN_KEPT_BYTES, max(BLOCK_BYTES, chunk_bytes // 4))


async def _block_digests(
    context: Context, content: Content, index: int, part: Placed, end: int
) -> bytes:
    """Of the blocks of a part that count up to `end`, a multiple of 64 KiB in the file's chunk."""
    first = max(0, part.start)
    verifier = context.digests.get(part.chunk.id)
    if verifier is None:  # reading a block brings the digests of all, unless the part is small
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
