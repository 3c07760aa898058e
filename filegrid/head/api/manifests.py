"""Serve manifests. A manifest lists a file's chunks with their replica locations, or carries the
contents of a small file that the heads still hold (inline data).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from filegrid.errors import Busy, GridError, InvalidRequest, to_fault
from filegrid.head.api.caller import asker_of
from filegrid.head.api.frame_limit import MAX_LIST_BYTES
from filegrid.head.api.tickets import TicketIssuer
from filegrid.head.healing.extent_merger import ExtentMerger
from filegrid.head.inline.cache import InlineCache
from filegrid.head.inline.flusher import InlineFlusher
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.state.authorized_view import AuthorizedView
from filegrid.head.state.namespace import Namespace
from filegrid.levels import Level
from filegrid.model import CLIENTS, Chunk, ChunkLayout
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire.values_pb2 import NODE_KIND_FOLDER, Node

MAX_PLACED = 1024
"""The maximum number of chunks per manifest page."""

MAX_OPENED = 64
"""The maximum number of files opened per call, which takes the head a few milliseconds."""

MAX_DATA_BYTES = 1024 * 1024
"""The budget for inline data in one response. The client requests the remaining files
separately.
"""

MERGE_RETRY_SECONDS = 1.0
"""The retry delay for a client that is waiting for extents to be merged."""

FLUSH_RETRY_SECONDS = 0.1
"""The retry delay for a client that is waiting for inline data to be flushed."""

_Request: TypeAlias = wire.Manifest | wire.OpenFile | wire.List


class ManifestHandlers:
    """Handles requests that open files and read their manifests."""

    def __init__(
        self,
        namespace: Namespace,
        fleet: Fleet,
        *,
        merger: ExtentMerger,
        flusher: InlineFlusher,
        inline_cache: InlineCache,
        tickets: TicketIssuer,
        level: Callable[[], int],
    ) -> None:
        self._view = namespace
        self._roster = fleet.roster
        self._locations = fleet.locations
        self._redundancy = fleet.redundancy
        self._merger = merger
        self._flusher = flusher
        self._inline_cache = inline_cache
        self._tickets = tickets
        self._level = level

    @answers(CLIENTS, wire.Manifest)
    async def _manifest(self, caller: Caller, request: wire.Manifest) -> wire.ManifestPage:
        seen, page = self._view.seen_by(asker_of(caller)), wire.ManifestPage()
        self._fill_or_defer(seen, caller, page, request, request.content_id, request.first_index)
        return page

    @answers(CLIENTS, wire.OpenFile)
    async def _open_file(self, caller: Caller, request: wire.OpenFile) -> wire.OpenedFile:
        opened = wire.OpenedFile()
        self._open(self._view.seen_by(asker_of(caller)), caller, request, opened)
        return opened

    @answers(CLIENTS, wire.OpenMany)
    async def _open_many(self, caller: Caller, request: wire.OpenMany) -> wire.OpenedFiles:
        if len(request.files) > MAX_OPENED:
            raise InvalidRequest(f"at most {MAX_OPENED} files can be opened together")
        seen, answer, size = self._view.seen_by(asker_of(caller)), wire.OpenedFiles(), 0
        nodes = seen.stat_many([one.path for one in request.files])
        for one, node in zip(request.files, nodes, strict=True):
            found = answer.found.add()
            if size > MAX_DATA_BYTES:
                continue
            known = node if one.takes_data and isinstance(node, Node) else None
            try:
                self._open(seen, caller, one, found.file, known)
                size += found.file.page.ByteSize()
            except GridError as error:
                found.fault.CopyFrom(to_fault(error))
        return answer

    def _open(
        self,
        seen: AuthorizedView,
        caller: Caller,
        request: wire.OpenFile,
        opened: wire.OpenedFile,
        node: Node | None = None,
    ) -> None:
        """Look up a file for reading, and return its metadata and the first page of its manifest
        (chunk list) in `opened`.

        :param opened: the response to fill in, which avoids a copy.
        :param node: the namespace entry at the path, which may be a symbolic link. Pass it only if
            it is already known and the client accepts file contents in the response.
        """
        if node is None and request.takes_data:
            node = seen.opened(request.path)
        if node is None or not self._inline_cache.fill(opened.page, node.content_id):
            with self._view.moment():  # one snapshot, so that the file still has its chunks
                node = seen.opened(request.path)
                if node.kind != NODE_KIND_FOLDER:
                    self._fill_or_defer(seen, caller, opened.page, request, node.content_id, 0)
        opened.node.CopyFrom(node)
        opened.takes_parts = self._level() >= Level.PARTS and self._merger.allows_extents(node.path)

    def _fill_or_defer(
        self,
        seen: AuthorizedView,
        caller: Caller,
        page: wire.ManifestPage,
        request: wire.Manifest | wire.OpenFile,
        content_id: bytes,
        first_index: int,
    ) -> None:
        """Fill in one page of a file's manifest (chunk list).

        :raises Busy: if this client cannot read the file until data held by the heads is flushed to
            the chunk servers, or until a chunk stored as several pieces (extents) is merged into
            one.
        """
        limit = min(request.limit or MAX_PLACED, MAX_PLACED)
        pending = self._fill(seen, caller, page, request, content_id, first_index, limit)
        if pending == "flush":
            self._flusher.prioritize(content_id)
            raise Busy(
                "the file's inline data is being flushed to the chunk servers",
                retry_after_seconds=FLUSH_RETRY_SECONDS,
            )
        if pending == "merge":
            self._merger.need(content_id)
            raise Busy(
                "the file's extents are being merged so that this client can read it",
                retry_after_seconds=MERGE_RETRY_SECONDS,
            )

    def add_pages(
        self, caller: Caller, seen: AuthorizedView, request: wire.List, listing: wire.Listing
    ) -> None:
        """Add the chunk locations or inline contents of each single-chunk file to a folder listing,
        while the response has space.
        """
        # Very long paths leave less space.
        size = max(0, listing.ByteSize() + MAX_DATA_BYTES - MAX_LIST_BYTES)
        for node in listing.nodes:
            page = listing.pages.add()
            if node.chunk_count == 1 and size <= MAX_DATA_BYTES:
                self._fill(seen, caller, page, request, node.content_id, 0, 1)
                size += page.ByteSize()

    def _fill(
        self,
        seen: AuthorizedView,
        caller: Caller,
        page: wire.ManifestPage,
        request: _Request,
        content_id: bytes,
        first_index: int,
        limit: int,
    ) -> str:
        """Fill in one page of a file's manifest (chunk list) and return "", or return the step that
        must happen before this client can read the file.

        The step is "flush" if data held by the heads must move to the chunk servers, or "merge" if
        a chunk stored as several pieces (extents) must be merged into one.
        """
        is_opened = request.takes_data and not isinstance(request, wire.Manifest)
        if is_opened and self._inline_cache.fill(page, content_id):
            return ""
        ticket = self._tickets.maker(caller)
        with self._view.moment():
            chunks, more = seen.manifest(content_id, first_index, limit)
            contents = {
                index: self._view.data_of(content_id, index)
                for index, chunk in enumerate(chunks, first_index)
                if chunk.layout is ChunkLayout.INLINE
            }
        was_flushed = None in contents.values()  # by the apply thread, during this read
        if was_flushed or (contents and not request.takes_data):
            return "flush"
        if not request.knows_parts and any(chunk.layout is ChunkLayout.EXTENTS for chunk in chunks):
            return "merge"
        if is_opened and len(chunks) == 1 and chunks[0].layout is ChunkLayout.STORED and not more:
            self._inline_cache.missed(content_id, chunks[0])
        for index, chunk in enumerate(chunks, first_index):
            placed = page.chunks.add(chunk=chunk.to_wire(), data=contents.get(index))
            if chunk.layout is ChunkLayout.STORED:
                placed.ticket = ticket(chunk.id)
                placed.replicas.extend(self.replicas(chunk))
            for part in chunk.parts:
                placed.parts.add(
                    start=part.start,
                    chunk=part.chunk.to_wire(),
                    replicas=self.replicas(part.chunk),
                    ticket=ticket(part.chunk.id),
                )
        page.more = more
        page.locations_incomplete = not self._roster.complete
        page.lost_disks.extend(self._roster.lost_disks)
        return ""

    def replicas(self, chunk: Chunk) -> list[wire.Replica]:
        """Return all known replicas of a chunk, the good ones first."""
        found = [
            wire.Replica(
                server=name,
                address=self._roster[name].address,
                rack=self._roster[name].rack,
                state=_REPLICA_STATE[self._roster.displayed_state(name)],
            )
            for name in self._locations.holders(chunk)
        ]
        found += [
            wire.Replica(
                server=name,
                address=self._roster[name].address,
                state=wire.REPLICA_STATE_CORRUPT,
            )
            for name in sorted(self._redundancy.condemned.get(chunk.id, ()))
        ]
        return sorted(found, key=lambda replica: (replica.state, replica.server))


_REPLICA_STATE = {
    State.LIVE: wire.REPLICA_STATE_GOOD,
    State.SUSPECT: wire.REPLICA_STATE_SUSPECT,
    State.DEAD: wire.REPLICA_STATE_MISSING,
}
