"""The manifest of a file version: its chunks and their locations, fetched page by page."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

from filegrid.client.core.lock import IterativeLock
from filegrid.client.core.retry import RetryBudget
from filegrid.client.rpc.session import Session
from filegrid.client.stat import Stat
from filegrid.errors import IntegrityError, MalformedFrame
from filegrid.lru import LruCache
from filegrid.model import BLOCK_BYTES, Chunk, ChunkId, ChunkLayout, Digest, digest_of, extent_ends
from filegrid.protocol.wire import head_pb2 as wire

PAGE_CHUNKS = 512
"""The number of chunks in one page, which is about 100 KiB with their replicas."""

MAX_PAGES = 8
"""The number of cached pages. A sequential reader needs one or two."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocatedChunk:
    """A chunk, or an extent (a separately stored piece of a chunk), with its replica locations as
    the leader knows them.
    """

    chunk: Chunk
    """The chunk's length and digest. Its id is empty unless the layout is STORED."""
    layout: ChunkLayout = ChunkLayout.STORED
    """INLINE whenever the head sent the data, even if chunk servers store it as well."""
    replicas: Sequence[wire.Replica]
    incomplete: bool
    """Whether a server has not reported its chunks yet, so that a replica may be unlisted."""
    lost_disks: Sequence[str]
    """The servers with unavailable disks, which may hold a replica."""
    index: int
    """The index in the file of this chunk, or of the chunk that contains this extent."""
    start: int = 0
    """The offset of an extent within its chunk."""
    ticket: bytes = b""
    """The ticket that authorizes reads for a few minutes; empty if none is required."""
    data: bytes = b""
    """The verified inline data, if the head sent it. No replicas are listed then."""
    parts: Sequence[LocatedChunk] = ()
    """The extents in order. Each is valid up to the start of the next."""

    @property
    def stored(self) -> Sequence[LocatedChunk]:
        """The objects on chunk servers that hold this chunk's bytes, in order: the chunk itself,
        its separately stored pieces (extents), or none if the head sent the data.
        """
        match self.layout:
            case ChunkLayout.STORED:
                return (self,)
            case ChunkLayout.EXTENTS:
                return self.parts
            case ChunkLayout.INLINE:
                return ()

    def ranges(self) -> Iterator[tuple[LocatedChunk, int]]:
        """Return each extent (separately stored piece) of this chunk, paired with the offset in the
        chunk at which its valid data ends.
        """
        ends = extent_ends([part.start for part in self.parts], self.chunk.length)
        return zip(self.parts, ends, strict=True)


class ExtentsMerged(Exception):
    """The extent (separately stored piece of a chunk) that was being read is no longer listed, as
    after a merge, so the chunk must be looked up again.
    """


class Manifest:
    """The chunks of one file version. The chunks never change, but their locations do (R19).

    :param first_page: the first page, if it is already known.
    :param takes_data: whether to accept inline data. If false, the head replies only once the data
        has been flushed and has replicas.
    :param retry_budget: the budget for fetching pages; None for the client's default.
    """

    def __init__(
        self,
        session: Session,
        stat: Stat,
        first_page: wire.ManifestPage | None = None,
        *,
        takes_data: bool = False,
        retry_budget: RetryBudget | None = None,
    ) -> None:
        self._session = session
        self._stat = stat
        self._takes_data = takes_data
        self._retry_budget = retry_budget
        self._pages: LruCache[int, wire.ManifestPage] = LruCache(MAX_PAGES)
        if first_page is not None and not first_page.more:
            with suppress(IntegrityError):  # refetch the page, so that the reader gets the error
                self._pages.put(0, self._checked(0, first_page))

    @cached_property
    def _fetching(self) -> IterativeLock:
        return IterativeLock()  # created lazily, because inline files rarely need it

    async def placed(self, index: int) -> LocatedChunk:
        """Return chunk `index` and its replicas.

        :raises ContentCollected: if this version has been purged.
        """
        number, place = divmod(index, PAGE_CHUNKS)
        page = await self._page(number)
        entry = page.chunks[place]
        layout = _layout_of(entry)
        if layout is ChunkLayout.STORED:
            return _placed(page, index, entry)
        return LocatedChunk(
            chunk=Chunk(ChunkId(b""), entry.chunk.length, Digest(entry.chunk.digest)),
            layout=layout,
            replicas=(),
            incomplete=False,
            lost_disks=(),
            index=index,
            data=entry.data,
            parts=[_placed(page, index, one, one.start) for one in entry.parts],
        )

    async def part(self, index: int, chunk_id: ChunkId) -> LocatedChunk:
        """Return the extent (separately stored piece) of chunk `index` that has the id `chunk_id`,
        with its replicas.

        :raises ExtentsMerged: if the chunk no longer has this extent.
        """
        for part in (await self.placed(index)).parts:
            if part.chunk.id == chunk_id:
                return part
        raise ExtentsMerged

    def forget(self, index: int) -> None:
        """Drop the cached manifest page that lists chunk `index`, so that its replica locations are
        fetched from the leader again.
        """
        self._pages.pop(index // PAGE_CHUNKS)

    def renew(self, placed: LocatedChunk) -> None:
        """Drop the cached manifest page that holds this chunk's expired access ticket, unless the
        page has already been fetched again.
        """
        page = self._pages.peek(placed.index // PAGE_CHUNKS)
        if page is None:
            return
        entry = page.chunks[placed.index % PAGE_CHUNKS]
        if placed.ticket in (entry.ticket, *(part.ticket for part in entry.parts)):
            self.forget(placed.index)

    async def all_placed(self, end: int | None = None) -> AsyncIterator[LocatedChunk]:
        """Yield all chunks in order, or those before index `end`."""
        for index in range(self._stat.chunk_count if end is None else end):
            yield await self.placed(index)

    async def all_stored(self) -> AsyncIterator[LocatedChunk]:
        """Yield, in file order, each chunk or separately stored piece of a chunk (extent) that is
        on chunk servers. Inline data is skipped.
        """
        async for placed in self.all_placed():
            for one in placed.stored:
                yield one

    async def digests(self, end: int) -> list[Digest]:
        """Return the digests of the chunks before index `end`."""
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
            first, await self._session.call(request, wire.ManifestPage, self._retry_budget)
        )

    def _checked(self, first: int, page: wire.ManifestPage) -> wire.ManifestPage:
        lengths = [entry.chunk.length for entry in page.chunks]
        if lengths != self._lengths(first) or not all(map(_is_consistent, page.chunks)):
            raise MalformedFrame(
                "the manifest from the head does not match the file's size", self._stat.path
            )
        for entry in page.chunks:
            if entry.data and digest_of(entry.data) != entry.chunk.digest:
                raise IntegrityError(
                    "the inline data from the head does not match its digest", self._stat.path
                )
        return page

    def _lengths(self, first: int) -> list[int]:
        """Return the chunk lengths that the file's size implies for the manifest page that starts
        at chunk `first`.
        """
        chunk_bytes, size = self._stat.chunk_bytes, self._stat.size
        end = min(first + PAGE_CHUNKS, self._stat.chunk_count)
        return [min(chunk_bytes, size - index * chunk_bytes) for index in range(first, end)]


def _layout_of(entry: wire.PlacedChunk) -> ChunkLayout:
    """Return how a manifest entry's chunk is held: as data inside the entry, as several separately
    stored pieces (extents), or as one stored chunk.
    """
    if entry.data:
        return ChunkLayout.INLINE
    return ChunkLayout.EXTENTS if entry.parts else ChunkLayout.STORED


def _placed(
    page: wire.ManifestPage,
    index: int,
    stored: wire.PlacedChunk | wire.PlacedPart,
    start: int = 0,
) -> LocatedChunk:
    return LocatedChunk(
        chunk=Chunk.from_wire(stored.chunk),
        replicas=stored.replicas,
        ticket=stored.ticket,
        incomplete=page.locations_incomplete,
        lost_disks=page.lost_disks,
        index=index,
        start=start,
    )


def _is_consistent(entry: wire.PlacedChunk) -> bool:
    """Return whether a manifest entry describes all of its chunk: by inline data of the right
    length, by a chunk id, or by block-aligned pieces (extents) that leave no gap.
    """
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
