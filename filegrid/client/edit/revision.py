"""Decide which chunks an edit in the middle of a file reuses: all that it does not touch."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from filegrid.client.read.content import Content
from filegrid.client.write.append import MAX_LISTED_IDS, AppendBase
from filegrid.model import Chunk, ChunkLayout, Digest
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin
from filegrid.protocol.wire.values_pb2 import Publish


@dataclass(frozen=True, slots=True, kw_only=True)
class RevisionBase(AppendBase):
    """The chunks of the previous version that an edited version reuses at the same indexes.

    :ivar places: the indexes of the rewritten chunks, in the order in which they are added.
    :ivar new_size: the size of the edited file.
    """

    places: Sequence[int]
    new_size: int

    @property
    def kept_chunks(self) -> int:
        return -(-self.new_size // self.chunk_bytes) - len(self.places)

    def place(self, number: int) -> int:
        return self.places[number]

    @property
    def size(self) -> int:
        ends = (min(self.new_size, (place + 1) * self.chunk_bytes) for place in self.places)
        new = sum(
            end - place * self.chunk_bytes for place, end in zip(self.places, ends, strict=True)
        )
        return self.new_size - new

    def record_in(self, origin: ChunkOrigin) -> None:
        origin.kept.extend(self.kept_ids)

    def continue_in(self, request: Publish, chunks: list[Chunk], whole: Digest) -> list[Digest]:
        request.inherited_chunks = len(self.digests)
        digests = [*self.digests]
        for place in self.places:
            if place >= len(digests):
                break
            chunk = chunks.pop(0)
            request.changed.add(index=place, chunk=chunk.to_wire())
            digests[place] = chunk.digest
        return digests + [chunk.digest for chunk in chunks]


async def plan_revision(content: Content, touched: Collection[int], new_size: int) -> RevisionBase:
    """Choose which chunks of `content` an edit reuses.

    :param touched: the indexes of the chunks whose data or length changes, including all chunks
        beyond the end of `content`.
    """
    stat = content.stat
    count = -(-new_size // stat.chunk_bytes)
    shared = min(count, stat.chunk_count)
    places = {*touched}
    digests, ids = [], []
    async for placed in content.manifest.all_placed(shared):
        if placed.layout is ChunkLayout.EXTENTS:  # no single id to list, and due for merging anyway
            places.add(placed.index)
        digests.append(placed.chunk.digest)
        ids.append(placed.chunk.id)
    if shared > MAX_LISTED_IDS:
        places.add(shared - 1)
    return RevisionBase(
        chunk_bytes=stat.chunk_bytes,
        replication=stat.replication,
        digests=digests,
        kept_ids=()
        if shared > MAX_LISTED_IDS
        else [b"" if place in places else one for place, one in enumerate(ids)],
        places=sorted(places),
        new_size=new_size,
    )
