"""Merge extents, the separately stored pieces that appends add to a chunk, into whole chunks.

There are two reasons to merge. Once an append has moved past a chunk, that chunk never changes
again, and one chunk is cheaper to locate, read and repair than a dozen extents. Also, 0.1.0 clients
cannot read extents, so they are asked to retry while the file is merged. That file is then kept
free of extents for an hour, so that continuous appends cannot starve them.

All of this is soft state of one leader. Chunks that a new leader does not know about simply stay in
extents until a client needs them merged.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from twisted.logger import Logger

from filegrid.errors import Cancelled, ContentCollected, GridError, Unavailable
from filegrid.head.servers.chunk_writer import ChunkWriter
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.internal_session import InternalSession
from filegrid.head.servers.server import ServerRecord
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.levels import Level, supported_level
from filegrid.lru import LruCache
from filegrid.model import Chunk, ChunkId, ChunkLayout, ContentId, Digest, extent_ends
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import FatalCheck, Tasks
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.chunk_pb2 import Assemble, Hop, WriteChunk, Written
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime

MAX_QUEUED = 1000
"""The maximum number of queued merges. If one is dropped, the waiting client asks again."""

PAGE_CHUNKS = 1000

KEEP_MERGED_SECONDS = 3600.0
"""How long a file is kept free of extents after a 0.1.0 client, which cannot read them, has opened
it.
"""

MAX_KEPT_MERGED = 10_000

ASSEMBLE_SECONDS = 120.0
"""The timeout for a server to merge one chunk."""

_log = Logger()


class ExtentMerger(Worker):
    """The leader's worker that merges extents (separately stored appends) into whole chunks.

    :param ends: called with the error of a failed task, to stop the head if the metadata database
        is corrupt.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: NamespaceView,
        fleet: Fleet,
        writer: ChunkWriter,
        *,
        ends: FatalCheck,
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._roster = fleet.roster
        self._locations = fleet.locations
        self._writer = writer
        self._queue: OrderedDict[_Range, None] = OrderedDict()
        self._kept_merged: LruCache[str, float] = LruCache(MAX_KEPT_MERGED)
        self._capable_link: Link | None = None  # cached link to a server that can merge
        self._tasks = Tasks("merging extents", ends)

    async def stop(self) -> None:
        self._queue.clear()
        await self._tasks.stop()

    def need(self, content_id: bytes) -> None:
        """Merge a file's extents (separately stored appends) into whole chunks first, because an
        old client that cannot read extents is waiting for the file.
        """
        path = self._namespace.path_of(content_id)
        self._kept_merged.put(path, self._runtime.clock.seconds() + KEEP_MERGED_SECONDS)
        self._add(_Range(content_id, 0, None))

    def allows_extents(self, path: str) -> bool:
        """Return whether an append to this file may now be stored as an extent, a separate piece of
        the last chunk. It may not if an old client opened the file recently, or no server can merge
        extents.
        """
        until = self._kept_merged.peek(path)
        if until is not None and until > self._runtime.clock.seconds():
            return False
        if self._capable_link is None or not self._capable_link.alive:
            self._capable_link = next((server.link for server in self._capable_servers()), None)
        return self._capable_link is not None

    def _capable_servers(self) -> Iterator[ServerRecord]:
        """Yield the connected chunk servers that can merge extents (separately stored appends) into
        a whole chunk. Servers of release 0.1.0 cannot.
        """
        for server in self._roster:
            if server.link is not None and supported_level(server.link.peer_hello) >= Level.PARTS:
                yield server

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """Queue for merging each chunk that an append has just filled, since it no longer
        changes.
        """
        for entry, outcome in zip(entries, outcomes, strict=True):
            publish = entry.command.publish
            if not publish.kept_bytes or not outcome.HasField("node"):
                continue
            index = publish.inherited_chunks
            if publish.size >= (index + 1) * publish.chunk_bytes:
                self._add(_Range(publish.content_id, index, index + 1, publish.added.id))

    def _add(self, chunks: _Range) -> None:
        self._queue[chunks] = None
        if chunks.end is None:  # a client is waiting
            self._queue.move_to_end(chunks, last=False)
        if len(self._queue) > MAX_QUEUED:
            self._queue.popitem()
        if not len(self._tasks):
            self._tasks.begin(self._work())

    async def _work(self) -> None:
        try:
            session = await self._writer.open_session()
            while self._queue:
                chunks, _ = self._queue.popitem(last=False)
                await self._merge(session, self._locate(chunks))
            await session.close()
        except Cancelled:
            return  # the term has ended
        except GridError as error:  # a waiting client will ask again
            _log.warn("could not merge extents: {error}", error=error)

    def _locate(self, chunks: _Range) -> _Range:
        """Find a chunk that awaits merging in its file's current version, since later appends may
        have replaced the version for which it was queued.
        """
        if not chunks.last_part:
            return chunks
        found = self._namespace.records([chunks.last_part]).get(ChunkId(chunks.last_part))
        if found is None or not found.content_id:
            return chunks
        index = found.chunk_index
        return chunks._replace(content_id=found.content_id, first=index, end=index + 1)

    async def _merge(self, session: InternalSession, chunks: _Range) -> None:
        first, more = chunks.first, True
        while more and (chunks.end is None or first < chunks.end):
            limit = PAGE_CHUNKS if chunks.end is None else chunks.end - first
            try:
                page, more = self._namespace.manifest(chunks.content_id, first, limit)
            except ContentCollected:
                return
            for index, chunk in enumerate(page, first):
                if chunk.layout is ChunkLayout.EXTENTS:
                    await self._replace(session, chunks.content_id, index, chunk)
            first += len(page)

    async def _replace(
        self, session: InternalSession, content_id: bytes, index: int, chunk: Chunk
    ) -> None:
        """Copy a chunk's extents (separately stored appends) into one new chunk, and commit that
        chunk in their place.

        :raises GridError: if either step fails.
        """
        last = chunk.parts[-1].chunk.id
        found = self._namespace.records([last]).get(last)
        if found is None:
            return
        whole = found._replace(chunk=chunk, content_id=ContentId(content_id), position=index)
        origin = self._namespace.origin(whole)
        for part in chunk.parts:  # later versions may refer to these extents while they exist
            origin.before.add(start=part.start, chunk_id=part.chunk.id)
        send = partial(self._assemble, chunk)
        merged = await self._writer.write(session, whole.scheme, origin, chunk.length, send)
        change = journal.MakeWhole(last_part=last, index=index, chunk=merged.to_wire())
        await session.change(journal.Command(make_whole=change))

    async def _assemble(
        self, chunk: Chunk, first: Hop, write: WriteChunk
    ) -> tuple[Written, Digest]:
        """Have a chunk server read a chunk's extents (separately stored appends) and write them as
        one chunk. Prefer a server that will store the result.
        """
        capable = [*self._capable_servers()]
        if not capable:
            raise Unavailable("no chunk server supports merging extents")
        names = [one.server for one in (first, *write.next)]
        server = min(
            capable, key=lambda one: names.index(one.name) if one.name in names else len(names)
        )
        order = Assemble(
            order=self._roster.order(server), first=first, write=write, pieces=self._pieces(chunk)
        )
        assert server.link is not None
        written = await server.link.call(order, Written, timeout_seconds=ASSEMBLE_SECONDS)
        return written, chunk.digest

    def _pieces(self, chunk: Chunk) -> list[Assemble.Piece]:
        pieces = []
        ends = extent_ends([part.start for part in chunk.parts], chunk.length)
        for part, end in zip(chunk.parts, ends, strict=True):
            begin = max(0, part.start)
            sources = [self._writer.hop(name) for name in self._locations.holders(part.chunk)]
            self._runtime.random.shuffle(sources)
            pieces.append(
                Assemble.Piece(
                    chunk_id=part.chunk.id,
                    offset=begin - part.start,
                    length=end - begin,
                    sources=sources,
                )
            )
        return pieces


class _Range(NamedTuple):
    """The chunks of one file version to merge, from index `first` up to `end`, or to the last if
    `end` is None.

    :ivar last_part: for a single chunk, the id of the last piece appended to it, which locates the
        chunk in later versions.
    """

    content_id: bytes
    first: int
    end: int | None
    last_part: bytes = b""
