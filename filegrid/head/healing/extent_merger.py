"""Making chunks of files whole again that appends have left in parts.

Two reasons there are. Once an append has gone beyond a chunk, that chunk does not change any more,
and one chunk is cheaper to find, to read and to repair than a dozen. And clients of the first
release know nothing of parts: they are told to wait for a moment when they open such a file, and
find it whole then. A file that they read keeps whole chunks for an hour, so that one that is being
appended to all the time does not keep them waiting for ever.

All of this is soft state of one leader. What is forgotten with it stays in parts, which does no
harm, until somebody asks for it.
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
from filegrid.head.servers.server import Server
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.levels import Level, supported_level
from filegrid.lru import LruCache
from filegrid.model import Chunk, ChunkId, ChunkLayout, ContentId, Digest, extent_ends
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Ends, Tasks
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.chunk_pb2 import Assemble, Hop, WriteChunk, Written
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime

MAX_WAITING = 1000
"""Contents; of what is left out old clients remind us."""

PAGE_CHUNKS = 1000

KEPT_WHOLE_SECONDS = 3600.0
"""How long a file stays as those like it who last opened it without knowing of parts."""

MAX_KEPT_WHOLE = 10_000

ASSEMBLE_SECONDS = 120.0
"""For one chunk; a server that takes longer is given up."""

_log = Logger()


class Wholes(Worker):
    """One leader's.

    :param ends: asked what the work failed with: it reads the state.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: NamespaceView,
        fleet: Fleet,
        writer: ChunkWriter,
        *,
        ends: Ends,
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._roster = fleet.roster
        self._locations = fleet.locations
        self._writer = writer
        self._waiting: OrderedDict[_Range, None] = OrderedDict()
        self._kept_whole: LruCache[str, float] = LruCache(MAX_KEPT_WHOLE)
        self._able_link: Link | None = None  # of a server that was able when it was looked for
        self._tasks = Tasks("making chunks whole", ends)

    async def stop(self) -> None:
        self._waiting.clear()
        await self._tasks.stop()

    def need(self, content_id: bytes) -> None:
        """Somebody who does not know of parts wants to read this, and waits."""
        path = self._namespace.path_of(content_id)
        self._kept_whole.put(path, self._runtime.clock.seconds() + KEPT_WHOLE_SECONDS)
        self._add(_Range(content_id, 0, None))

    def takes_parts(self, path: str) -> bool:
        """Whether an append to this file may leave parts now."""
        until = self._kept_whole.peek(path)
        if until is not None and until > self._runtime.clock.seconds():
            return False
        if self._able_link is None or not self._able_link.alive:
            self._able_link = next((server.link for server in self._able()), None)
        return self._able_link is not None

    def _able(self) -> Iterator[Server]:
        """Chunk servers that can put parts together; those of the first release cannot."""
        for server in self._roster:
            if server.link is not None and supported_level(server.link.peer_hello) >= Level.PARTS:
                yield server

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """See which chunks are as long as they can be, and so will not change any more."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            publish = entry.command.publish
            if not publish.kept_bytes or not outcome.HasField("node"):
                continue
            index = publish.inherited_chunks
            if publish.size >= (index + 1) * publish.chunk_bytes:
                self._add(_Range(publish.content_id, index, index + 1, publish.added.id))

    def _add(self, chunks: _Range) -> None:
        self._waiting[chunks] = None
        if chunks.end is None:  # somebody waits
            self._waiting.move_to_end(chunks, last=False)
        if len(self._waiting) > MAX_WAITING:
            self._waiting.popitem()
        if not len(self._tasks):
            self._tasks.begin(self._work())

    async def _work(self) -> None:
        try:
            deposit = await self._writer.open_session()
            while self._waiting:
                chunks, _ = self._waiting.popitem(last=False)
                await self._make_whole(deposit, self._as_now(chunks))
            await deposit.close()
        except Cancelled:
            return  # the term has ended
        except GridError as error:  # whoever waits asks again
            _log.warn("chunks stay in parts: {error}", error=error)

    def _as_now(self, chunks: _Range) -> _Range:
        """Where they are: a file that is appended to all the time has had other versions since."""
        if not chunks.last_part:
            return chunks
        found = self._namespace.records([chunks.last_part]).get(ChunkId(chunks.last_part))
        if found is None or not found.content_id:
            return chunks
        index = found.chunk_index
        return chunks._replace(content_id=found.content_id, first=index, end=index + 1)

    async def _make_whole(self, deposit: InternalSession, chunks: _Range) -> None:
        first, more = chunks.first, True
        while more and (chunks.end is None or first < chunks.end):
            limit = PAGE_CHUNKS if chunks.end is None else chunks.end - first
            try:
                page, more = self._namespace.manifest(chunks.content_id, first, limit)
            except ContentCollected:
                return
            for index, chunk in enumerate(page, first):
                if chunk.layout is ChunkLayout.EXTENTS:
                    await self._replace(deposit, chunks.content_id, index, chunk)
            first += len(page)

    async def _replace(
        self, deposit: InternalSession, content_id: bytes, index: int, chunk: Chunk
    ) -> None:
        """Store the chunk as one, and have the namespace name that.

        :raises GridError: why it could not be done.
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
        merged = await self._writer.write(deposit, whole.scheme, origin, chunk.length, send)
        change = journal.MakeWhole(last_part=last, index=index, chunk=merged.to_wire())
        await deposit.change(journal.Command(make_whole=change))

    async def _assemble(
        self, chunk: Chunk, first: Hop, write: WriteChunk
    ) -> tuple[Written, Digest]:
        """Have a server, preferably one in the pipeline, read the extents and write the chunk."""
        able = [*self._able()]
        if not able:
            raise Unavailable("no chunk server supports merging extents")
        names = [one.server for one in (first, *write.next)]
        server = min(
            able, key=lambda one: names.index(one.name) if one.name in names else len(names)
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
    """Chunks of a content, from `first` on to before `end` or to the last.

    :ivar last_part: of a single chunk, by which it is found in other contents.
    """

    content_id: bytes
    first: int
    end: int | None
    last_part: bytes = b""
