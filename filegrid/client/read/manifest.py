"""The chunks of one version of a file, and where they are, fetched as they are needed."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

from filegrid.client.core.lock import Turns
from filegrid.client.core.retry import Patience
from filegrid.client.rpc.session import Session
from filegrid.client.stat import Stat
from filegrid.errors import IntegrityError, MalformedFrame
from filegrid.lru import LruCache
from filegrid.model import BLOCK_BYTES, Chunk, ChunkId, ChunkLayout, Digest, digest_of, extent_ends
from filegrid.protocol.wire import head_pb2 as wire

PAGE_CHUNKS = 512
"""Chunks in one answer, with their replicas some 100 KiB."""

MAX_PAGES = 8
"""Pages kept: a sequential reader needs one or two."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Placed:
    """A chunk, and its replicas as far as the head knows them."""

    chunk: Chunk
    """Without an id where it is made of parts."""
    layout: ChunkLayout = ChunkLayout.STORED
    """INLINE whenever the head sent the data, even if chunk servers store it as well."""
    replicas: Sequence[wire.Replica]
    incomplete: bool
    """Some server has not said yet what it holds: a replica may be missing here."""
    lost_disks: Sequence[str]
    """Servers with disks that are away, and may have a replica there."""
    index: int
    """Which chunk of the file it is, or is a part of."""
    start: int = 0
    """Where a part begins in that chunk."""
    ticket: bytes = b""
    """Opens it at the chunk servers, for some minutes; empty where none is needed."""
    data: bytes = b""
    """All of it, checked, where the head has it at hand; nothing else is known of it then."""
    parts: Sequence[Placed] = ()
    """In order; each counts up to where the next one begins."""

    @property
    def stored(self) -> Sequence[Placed]:
        """The stored chunks that hold this chunk's bytes, in order."""
        match self.layout:
            case ChunkLayout.STORED:
                return (self,)
            case ChunkLayout.EXTENTS:
                return self.parts
            case ChunkLayout.INLINE:
                return ()

    def ranges(self) -> Iterator[tuple[Placed, int]]:
        """Each part, and where in this chunk it ends to count."""
        ends = extent_ends([part.start for part in self.parts], self.chunk.length)
        return zip(self.parts, ends, strict=True)


class MadeWhole(Exception):
    """The chunk is not made of parts any more: look at it again."""


class Manifest:
    """The chunks of one content. They never change; where they are does (R19).

    :param first_page: where it is known already.
    :param takes_data: whether contents may come along that are on no chunk server yet: who wants
        to know of replicas waits until they are.
    :param patience: for that; None for the client's usual one.
    """

    def __init__(
        self,
        session: Session,
        stat: Stat,
        first_page: wire.ManifestPage | None = None,
        *,
        takes_data: bool = False,
        patience: Patience | None = None,
    ) -> None:
        self._session = session
        self._stat = stat
        self._takes_data = takes_data
        self._patience = patience
        self._pages: LruCache[int, wire.ManifestPage] = LruCache(MAX_PAGES)
        if first_page is not None and not first_page.more:
            with suppress(IntegrityError):  # it is asked for anew, and whoever reads is told
                self._pages.put(0, self._checked(0, first_page))

    @cached_property
    def _fetching(self) -> Turns:
        return Turns()  # nobody needs it for a short file

    async def placed(self, index: int) -> Placed:
        """Chunk `index` and its replicas.

        :raises ContentCollected: where this version has been removed for good.
        """
        number, place = divmod(index, PAGE_CHUNKS)
        page = await self._page(number)
        entry = page.chunks[place]
        layout = _layout_of(entry)
        if layout is ChunkLayout.STORED:
            return _placed(page, index, entry)
        return Placed(
            chunk=Chunk(ChunkId(b""), entry.chunk.length, Digest(entry.chunk.digest)),
            layout=layout,
            replicas=(),
            incomplete=False,
            lost_disks=(),
            index=index,
            data=entry.data,
            parts=[_placed(page, index, one, one.start) for one in entry.parts],
        )

    async def part(self, index: int, chunk_id: ChunkId) -> Placed:
        """A part of chunk `index`.

        :raises MadeWhole: where that is not made of it any more.
        """
        for part in (await self.placed(index)).parts:
            if part.chunk.id == chunk_id:
                return part
        raise MadeWhole

    def forget(self, index: int) -> None:
        """Ask the head anew where this chunk is."""
        self._pages.pop(index // PAGE_CHUNKS)

    def renew(self, placed: Placed) -> None:
        """Its ticket has ended: ask the head for another one, unless somebody has done so."""
        page = self._pages.peek(placed.index // PAGE_CHUNKS)
        if page is None:
            return
        entry = page.chunks[placed.index % PAGE_CHUNKS]
        if placed.ticket in (entry.ticket, *(part.ticket for part in entry.parts)):
            self.forget(placed.index)

    async def all_placed(self, end: int | None = None) -> AsyncIterator[Placed]:
        """Every chunk in order, or those before `end`."""
        for index in range(self._stat.chunk_count if end is None else end):
            yield await self.placed(index)

    async def all_stored(self) -> AsyncIterator[Placed]:
        """What lies on chunk servers, in order: chunks, and the parts of those that have some."""
        async for placed in self.all_placed():
            for one in placed.stored:
                yield one

    async def digests(self, end: int) -> list[Digest]:
        """Of the chunks before `end`."""
        return [placed.chunk.digest async for placed in self.all_placed(end)]

    async def _page(self, number: int) -> wire.ManifestPage:
        page = self._pages.get(number)
        if page is not None:
            return page
        async with self._fetching:  # readers of neighbouring chunks want the same page
            page = self._pages.get(number)
            if page is None:
                page = await self._fetch(number)
                self._pages.put(number, page)
            return page

    async def _fetch(self, number: int) -> wire.ManifestPage:
        first = number * PAGE_CHUNKS
        request = wire.Manifest(
            content_id=self._stat.content_id,
            first_index=first,
            limit=PAGE_CHUNKS,
            knows_parts=True,
            takes_data=self._takes_data,
        )
        return self._checked(
            first, await self._session.call(request, wire.ManifestPage, self._patience)
        )

    def _checked(self, first: int, page: wire.ManifestPage) -> wire.ManifestPage:
        lengths = [entry.chunk.length for entry in page.chunks]
        if lengths != self._lengths(first) or not all(map(_add_up, page.chunks)):
            raise MalformedFrame("the head's manifest does not add up to the file", self._stat.path)
        for entry in page.chunks:
            if entry.data and digest_of(entry.data) != entry.chunk.digest:
                raise IntegrityError("the head gave other bytes than were written", self._stat.path)
        return page

    def _lengths(self, first: int) -> list[int]:
        """What the chunks of the page that begins at `first` must have."""
        chunk_bytes, size = self._stat.chunk_bytes, self._stat.size
        end = min(first + PAGE_CHUNKS, self._stat.chunk_count)
        return [min(chunk_bytes, size - index * chunk_bytes) for index in range(first, end)]


def _layout_of(entry: wire.PlacedChunk) -> ChunkLayout:
    """Decode the layout of a manifest entry."""
    if entry.data:
        return ChunkLayout.INLINE
    return ChunkLayout.EXTENTS if entry.parts else ChunkLayout.STORED


def _placed(
    page: wire.ManifestPage,
    index: int,
    stored: wire.PlacedChunk | wire.PlacedPart,
    start: int = 0,
) -> Placed:
    return Placed(
        chunk=Chunk.from_wire(stored.chunk),
        replicas=stored.replicas,
        ticket=stored.ticket,
        incomplete=page.locations_incomplete,
        lost_disks=page.lost_disks,
        index=index,
        start=start,
    )


def _add_up(entry: wire.PlacedChunk) -> bool:
    """The parts of a chunk leave no gap, and begin and end with blocks."""
    layout = _layout_of(entry)
    if layout is ChunkLayout.INLINE:
        return len(entry.data) == entry.chunk.length
    if layout is ChunkLayout.STORED:
        return bool(entry.chunk.id)
    starts = [part.start for part in entry.parts]
    ends = extent_ends(starts, entry.chunk.length)
    return starts[0] <= 0 and all(
        part.start < end <= part.start + part.chunk.length and part.start % BLOCK_BYTES == 0
        for part, end in zip(entry.parts, ends, strict=True)
    )
