"""Reconstruct file versions from chunk headers: the I/O-free part of a rebuild.

Each chunk on disk records the file version (content id) that it was written for, its index, and the
file's path at that time. The last chunk shows whether a version is complete: it records the chunk
count, or is shorter than the others. No chunk records whether its version was published or later
removed, so the result is a best effort.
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
class SalvagedVersion:
    """A file version, with those of its chunks that were found.

    :ivar path: empty if no chunk records it.
    :ivar runs: the runs of consecutive chunks, by first index. A complete version has a single run
        that starts at 0.
    :ivar chunk_bytes: the length of every chunk but the last.
    :ivar attributes: the attributes set by the writer, if a chunk records them.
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
    """What the chunk headers reveal about one file version. `chunks` is keyed by chunk index."""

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
    """The extent written for this version, for each chunk that consists of extents."""


class Salvage:
    """Reconstructs file versions from the headers of stored chunks, to rebuild lost metadata.

    Differing headers from replicas of one chunk are all used. Everything is kept in memory, at
    about 500 bytes per chunk.

    :ivar chunk_ids: every chunk found, with the id of the file version that it was written for.
    :ivar highest_lineage: the highest lineage number, which each restore raises, among the chunks.
    """

    def __init__(self) -> None:
        self._contents: dict[bytes, _Content] = {}
        self._chunks: dict[bytes, Chunk] = {}
        self._replaced: dict[bytes, bytes] = {}  # extent id to merged chunk id
        self._merged: dict[bytes, tuple[list[bytes], int]] = {}  # merged chunk to extents, index
        self.chunk_ids: dict[ChunkId, bytes] = {}
        self.highest_lineage = 0

    def add(self, header: ChunkHeader) -> None:
        origin, chunk = header.origin, Chunk.from_wire(header.chunk)
        self.chunk_ids[chunk.id] = origin.content_id
        self._chunks[chunk.id] = chunk
        if len(origin.content_id) != CHUNK_ID_BYTES or not chunk.length:
            return  # the chunk has no usable origin, so leave it alone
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
        # Of several attempts to write a chunk, the last one was published.
        if origin.HasField("whole"):
            other = content.parts.get(origin.index)
            if other is None or other.chunk.id < chunk.id:
                content.parts[origin.index] = header
            return
        if parts := [part.chunk_id for part in origin.before]:
            self._replaced.update(dict.fromkeys(parts, chunk.id))
            self._merged[chunk.id] = parts, origin.index
        known = content.chunks.get(origin.index)
        if known is None or known.id < chunk.id:
            content.chunks[origin.index] = chunk

    def take(self, path: str) -> list[SalvagedVersion]:
        """Remove and return the reconstructed file versions whose chunk headers record `path`."""
        ids = [one for one, content in self._contents.items() if content.path == path]
        taken = [self._version(one) for one in ids]
        for one in ids:
            del self._contents[one]
        return taken

    def merged_chunks(self) -> Iterator[tuple[bytes, int, Chunk]]:
        """Yield (last extent id, index in the file, chunk) for each chunk that was merged from
        extents (separately stored appends), of which at least one no longer exists.
        """
        for chunk_id, (parts, index) in self._merged.items():
            if not self._chunks.keys() >= set(parts):
                yield parts[-1], index, self._chunks[chunk_id]

    def versions(self) -> Iterator[SalvagedVersion]:
        """Yield all file versions reconstructed from chunk headers, sorted by their ids."""
        for content_id in sorted(self._contents):
            yield self._version(content_id)

    def _version(self, content_id: bytes) -> SalvagedVersion:
        content = self._contents[content_id]
        chunks, attributes = self._with_inherited(content)
        alone = {
            place: Chunk.from_wire(header.chunk)
            for place, header in content.parts.items()
            if place not in chunks  # some earlier extents are missing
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
        return SalvagedVersion(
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
        """Return a file version's chunks and attributes, including those that it kept from the
        earlier versions that it appended to.

        An intermediate version can leave no trace, if the next append rewrote its only partial
        chunk. The search therefore follows each kept chunk to the version that wrote it.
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
        """Return, by index, the chunks that a file version wrote or appended to, or that its chunk
        headers list by id.
        """
        assembled = {place: self._assemble(header) for place, header in content.parts.items()}
        chunks = {place: chunk for place, chunk in assembled.items() if chunk is not None}
        chunks |= content.chunks
        for place, chunk_id in enumerate(content.kept):
            if (present := self._present(chunk_id)) in self._chunks:
                chunks.setdefault(place, self._chunks[present])
        return chunks

    def _present(self, chunk_id: bytes) -> bytes:
        """Return `chunk_id`, or, if that piece was merged into a whole chunk and deleted, that
        chunk's id.
        """
        return chunk_id if chunk_id in self._chunks else self._replaced.get(chunk_id, chunk_id)

    def _assemble(self, last: ChunkHeader) -> Chunk | None:
        """Describe a chunk made of extents (separately stored appends), given the header of the
        last one. Return None if any extent is missing.
        """
        origin = last.origin
        parts = []
        for one in origin.before:
            found = self._present(one.chunk_id)
            if found not in self._chunks:
                return None
            if found == one.chunk_id:
                parts.append(Extent(one.start, self._chunks[found]))
            else:  # a merged chunk starts at offset 0 and covers all earlier extents
                parts = [Extent(0, self._chunks[found])]
        parts.append(Extent(origin.start, Chunk.from_wire(last.chunk)))
        return Chunk(ChunkId(b""), origin.whole.length, Digest(origin.whole.digest), tuple(parts))


def _chunk_bytes(chunks: Sequence[Chunk]) -> int:
    """Infer a file's chunk size, which earlier releases did not record in chunk headers: the length
    of its longest chunk, rounded up to whole blocks.
    """
    longest = max(chunk.length for chunk in chunks)
    return -(-longest // BLOCK_BYTES) * BLOCK_BYTES


def _runs(chunks: dict[int, Chunk], chunk_bytes: int) -> Iterator[tuple[int, list[Chunk]]]:
    """Yield the runs of consecutive chunks. A chunk shorter than `chunk_bytes` ends its run."""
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
