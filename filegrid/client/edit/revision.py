"""What a change in the middle of a file keeps of it: all chunks but those that it touches."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from filegrid.client.read.content import Content
from filegrid.client.write.append import MAX_TOLD, Base
from filegrid.model import Chunk, ChunkLayout, Digest
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin
from filegrid.protocol.wire.values_pb2 import Publish


@dataclass(frozen=True, slots=True, kw_only=True)
class Revised(Base):
    """The version that is changed, as far as the new one has chunks at the same places.

    :ivar places: which chunks of the file are written anew, in order; they are added in this order.
    :ivar new_size: of the file then.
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

    def tell(self, origin: ChunkOrigin) -> None:
        origin.kept.extend(self.told)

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


async def look_at_revised(content: Content, touched: Collection[int], new_size: int) -> Revised:
    """Choose what is kept of `content`.

    :param touched: chunks that have other bytes, or another length, in the new version; all of
        those that `content` does not have.
    """
    stat = content.stat
    count = -(-new_size // stat.chunk_bytes)
    shared = min(count, stat.chunk_count)
    places = {*touched}
    digests, ids = [], []
    async for placed in content.manifest.all_placed(shared):
        if (
            placed.layout is ChunkLayout.EXTENTS
        ):  # which could not be told of, and are made whole soon anyway
            places.add(placed.index)
        digests.append(placed.chunk.digest)
        ids.append(placed.chunk.id)
    if shared > MAX_TOLD:
        places.add(shared - 1)
    return Revised(
        chunk_bytes=stat.chunk_bytes,
        replication=stat.replication,
        digests=digests,
        told=()
        if shared > MAX_TOLD
        else [b"" if place in places else one for place, one in enumerate(ids)],
        places=sorted(places),
        new_size=new_size,
    )
