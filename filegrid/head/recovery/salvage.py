"""Files out of what chunks say of themselves: the pure part of a rebuild.

A chunk on disk names the version of a file that it was written for (its content id), its place
there and the file's path at the time. That a version is whole shows in its last chunk: it says how
many there are, or is shorter than the others. That the version was ever published, or was removed
since, no chunk says: what comes out is the best that can be made of what is there.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from filegrid.head.state.sessions import lineage_of
from filegrid.model import (
    BLOCK_BYTES,
    CHUNK_ID_BYTES,
    Chunk,
    ChunkId,
    ContentId,
    Digest,
    Extent,
    session_of,
)
from filegrid.protocol.wire.chunk_pb2 import ChunkHeader
from filegrid.protocol.wire.values_pb2 import Attributes


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """A version of a file, as far as its chunks were found.

    :ivar path: empty where no chunk says it.
    :ivar runs: chunks next to each other, by the place of the first; one run from 0 on where the
        version is whole.
    :ivar chunk_bytes: length of all its chunks but the last.
    :ivar attributes: as the writer of the file gave them, where a chunk says it.
    """

    content_id: ContentId
    path: str
    written_ms: int
    replication: int
    chunk_bytes: int
    runs: dict[int, Sequence[Chunk]]
    whole: bool
    attributes: Attributes | None = None


@dataclass(slots=True)
class _Content:
    """What was found of one version; `chunks` by their places."""

    path: str = ""
    written_ms: int = 0
    replication: int = 0
    chunk_bytes: int = 0
    chunk_count: int = 0
    base: bytes = b""
    inherited: int = 0
    inherited_chunk: bytes = b""
    kept: Sequence[bytes] = ()
    attributes: Attributes | None = None
    chunks: dict[int, Chunk] = field(default_factory=dict)
    parts: dict[int, ChunkHeader] = field(default_factory=dict)
    """Of chunks that are made of several, the one that was written for this version."""


class Salvage:
    """Gathers headers of chunks; replicas may say different things of one chunk, all are taken.

    All is kept in memory: some 500 bytes a chunk.

    :ivar chunk_ids: of all chunks that are there, with the version that each was written for.
    :ivar highest_lineage: in which one of them was written.
    """

    def __init__(self) -> None:
        self._contents: dict[bytes, _Content] = {}
        self._chunks: dict[bytes, Chunk] = {}
        self._replaced: dict[bytes, bytes] = {}  # parts, by the chunks that were made of them
        self._wholes: dict[bytes, tuple[list[bytes], int]] = {}  # their parts, and their places
        self.chunk_ids: dict[ChunkId, bytes] = {}
        self.highest_lineage = 0

    def add(self, header: ChunkHeader) -> None:
        origin, chunk = header.origin, Chunk.from_wire(header.chunk)
        self.chunk_ids[chunk.id] = origin.content_id
        self._chunks[chunk.id] = chunk
        if len(origin.content_id) != CHUNK_ID_BYTES or not chunk.length:
            return  # it does not say what it is of, and stays where it is
        self.highest_lineage = max(self.highest_lineage, lineage_of(session_of(origin.content_id)))
        content = self._contents.setdefault(origin.content_id, _Content())
        content.path = content.path or origin.path
        content.written_ms = max(content.written_ms, origin.written_ms)
        content.replication = max(content.replication, origin.replication)
        content.chunk_bytes = content.chunk_bytes or origin.chunk_bytes
        content.chunk_count = max(content.chunk_count, origin.chunk_count)
        if origin.HasField("attributes"):
            content.attributes = origin.attributes
        if origin.inherited_chunks:
            content.base, content.inherited = origin.base_content_id, origin.inherited_chunks
            content.inherited_chunk = origin.inherited_chunk_id
        content.kept = content.kept or origin.kept
        # Of several tries the last one counted.
        if origin.HasField("whole"):
            other = content.parts.get(origin.index)
            if other is None or other.chunk.id < chunk.id:
                content.parts[origin.index] = header
            return
        if parts := [part.chunk_id for part in origin.before]:
            self._replaced.update(dict.fromkeys(parts, chunk.id))
            self._wholes[chunk.id] = parts, origin.index
        known = content.chunks.get(origin.index)
        if known is None or known.id < chunk.id:
            content.chunks[origin.index] = chunk

    def take(self, path: str) -> list[Version]:
        """The versions that were written as `path`, and leave them out of :meth:`versions`."""
        ids = [one for one, content in self._contents.items() if content.path == path]
        taken = [self._version(one) for one in ids]
        for one in ids:
            del self._contents[one]
        return taken

    def made_whole(self) -> Iterator[tuple[bytes, int, Chunk]]:
        """Chunks that were put together of parts that are gone: the last part, their place, and
        they themselves."""
        for chunk_id, (parts, index) in self._wholes.items():
            if not self._chunks.keys() >= set(parts):
                yield parts[-1], index, self._chunks[chunk_id]

    def versions(self) -> Iterator[Version]:
        """All of them, in the order of their ids."""
        for content_id in sorted(self._contents):
            yield self._version(content_id)

    def _version(self, content_id: bytes) -> Version:
        content = self._contents[content_id]
        chunks, attributes = self._with_inherited(content)
        alone = {
            place: Chunk.from_wire(header.chunk)
            for place, header in content.parts.items()
            if place not in chunks  # the parts before it are not all there
        }
        chunks |= alone
        places = sorted(chunks)
        chunk_bytes = content.chunk_bytes or _chunk_bytes(list(chunks.values()))
        last = chunks[places[-1]]
        ends = (
            content.chunk_count == places[-1] + 1
            if content.chunk_count
            else last.length < chunk_bytes or bool(last.length % BLOCK_BYTES)
        )
        whole = (
            ends
            and not alone
            and places == list(range(len(places)))
            and all(chunks[place].length == chunk_bytes for place in places[:-1])
        )
        return Version(
            content_id=ContentId(content_id),
            path=content.path,
            written_ms=content.written_ms,
            replication=content.replication,
            chunk_bytes=chunk_bytes,
            runs=dict(_runs(chunks, chunk_bytes)),
            whole=whole,
            attributes=attributes,
        )

    def _with_inherited(self, content: _Content) -> tuple[dict[int, Chunk], Attributes | None]:
        """Its chunks, and those that an append kept of the versions before it; so its attributes.

        Of a version between two others nothing may be left: it had one short chunk, which the next
        append wrote anew. So the way goes by the kept chunks, each to the version that wrote it.
        """
        chunks = self._own(content)
        attributes = content.attributes
        if content.kept and attributes is None and 0 in chunks:
            first = self._contents.get(self.chunk_ids.get(chunks[0].id, b""))
            attributes = first.attributes if first else None
        seen, kept = {id(content)}, content.inherited
        while content.inherited and not content.kept:
            last = self._present(content.inherited_chunk)
            writer = self.chunk_ids.get(ChunkId(last), content.base)
            base = self._contents.get(writer)
            if base is None or id(base) in seen:
                break
            seen.add(id(base))
            for place, chunk in self._own(base).items():
                if place < kept:
                    chunks.setdefault(place, chunk)
            attributes = attributes or base.attributes
            content, kept = base, min(kept, base.inherited)
        return chunks, attributes

    def _own(self, content: _Content) -> dict[int, Chunk]:
        """The chunks that were written for a version, those that it has added a part to, and those
        that it tells of by their ids."""
        together = {place: self._together(header) for place, header in content.parts.items()}
        chunks = {place: chunk for place, chunk in together.items() if chunk is not None}
        chunks |= content.chunks
        for place, chunk_id in enumerate(content.kept):
            if (present := self._present(chunk_id)) in self._chunks:
                chunks.setdefault(place, self._chunks[present])
        return chunks

    def _present(self, chunk_id: bytes) -> bytes:
        """The chunk itself, or the one that was made of it and others since, where it is gone."""
        return chunk_id if chunk_id in self._chunks else self._replaced.get(chunk_id, chunk_id)

    def _together(self, last: ChunkHeader) -> Chunk | None:
        """A chunk that is made of parts; None where some are missing."""
        origin = last.origin
        parts = []
        for one in origin.before:
            found = self._present(one.chunk_id)
            if found not in self._chunks:
                return None
            if found == one.chunk_id:
                parts.append(Extent(one.start, self._chunks[found]))
            else:  # it begins where the file's chunk does, and has all that was before this part
                parts = [Extent(0, self._chunks[found])]
        parts.append(Extent(origin.start, Chunk.from_wire(last.chunk)))
        return Chunk(ChunkId(b""), origin.whole.length, Digest(origin.whole.digest), tuple(parts))


def _chunk_bytes(chunks: Sequence[Chunk]) -> int:
    """For chunks that an earlier release wrote: of the longest, in whole blocks."""
    longest = max(chunk.length for chunk in chunks)
    return -(-longest // BLOCK_BYTES) * BLOCK_BYTES


def _runs(chunks: dict[int, Chunk], chunk_bytes: int) -> Iterator[tuple[int, list[Chunk]]]:
    """Chunks next to each other. A short one ends its run: nothing can follow it in a file."""
    run: list[Chunk] = []
    first = 0
    for place in sorted(chunks):
        if run and (place != first + len(run) or run[-1].length != chunk_bytes):
            yield first, run
            run = []
        if not run:
            first = place
        run.append(chunks[place])
    if run:
        yield first, run
