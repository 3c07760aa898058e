"""Cache the contents of recently written or read small files in the leader's memory.

The contents are returned inline when a file is opened, which saves a request to a chunk server.
Readers verify them like any other data (R21).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.fleet import Fleet
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.levels import Level, supported_level
from filegrid.lru import LruCache
from filegrid.model import Address, Chunk, digest_of
from filegrid.net.chunks.read import fetch_chunks
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire.head_pb2 import ManifestPage
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome

MAX_BYTES = 64 * 1024 * 1024

ENTRY_OVERHEAD_BYTES = 400
"""The memory overhead of one cache entry."""

MAX_MISSES = 10_000
"""The number of cache misses remembered. A file is fetched when it is opened a second time."""

MAX_FETCHES = 4
"""The most concurrent cache fills. A file that is skipped is retried on its next open."""

FETCH_SECONDS = 5.0

_log = Logger()


class InlineCache(Worker):
    """The leader's in-memory cache of the contents of small files, for one leadership term.

    :param longest: returns the size of the largest file to cache; 0 disables the cache.
    """

    def __init__(
        self, namespace: NamespaceView, fleet: Fleet, pool: DataPool, longest: Callable[[], int]
    ) -> None:
        self._namespace = namespace
        self._roster = fleet.roster
        self._locations = fleet.locations
        self._pool = pool
        self._longest = longest
        self._entries: LruCache[bytes, tuple[bytes, bytes]] = LruCache(
            MAX_BYTES, weigh=lambda entry: len(entry[0]) + ENTRY_OVERHEAD_BYTES
        )
        """The data and digest of each cached content."""
        self._misses: LruCache[bytes, None] = LruCache(MAX_MISSES)
        self._tasks = Tasks("filling the inline cache")

    async def stop(self) -> None:
        await self._tasks.stop()

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """Cache the contents of the small files that these log entries wrote, which are likely to
        be read soon.
        """
        for entry, outcome in zip(entries, outcomes, strict=True):
            # A retried command returns its recorded outcome, and its data was not validated.
            if outcome.node.version != entry.index:
                continue
            publish = entry.command.publish
            content_id = publish.content_id or entry.command.copy_file.content_id
            self._entries.pop(content_id)  # a client can reuse the id of a purged content
            if digest := publish.data_digest:
                inline = self._namespace.inline_in_memory(content_id)  # avoid a second copy
                data = inline.data if inline and inline.digest == digest else publish.data
                self._add(content_id, data, digest)

    def fill(self, page: ManifestPage, content_id: bytes) -> bool:
        """If a small file is in the leader's cache, put its chunk list and data in the response
        `page`. Return whether it was cached.
        """
        cached = self._entries.get(content_id)
        if cached is None:
            return False
        data, digest = cached
        page.Clear()
        chunk = page.chunks.add(data=data).chunk
        chunk.length, chunk.digest = len(data), digest
        return True

    def missed(self, content_id: bytes, chunk: Chunk) -> None:
        """Record that a single-chunk file was not in the leader's small-file cache. On the second
        miss, fetch it from a chunk server into the cache.
        """
        if 0 < chunk.length <= self._longest():
            if content_id not in self._misses:
                self._misses.put(content_id, None)
            elif len(self._tasks) < MAX_FETCHES:
                self._tasks.begin(self._fetch(content_id, chunk))

    def _add(self, content_id: bytes, data: bytes, digest: bytes) -> None:
        if content_id not in self._entries:
            self._entries.put(content_id, (data, digest))

    async def _fetch(self, content_id: bytes, chunk: Chunk) -> None:
        for name in self._locations.holders(chunk):
            link = self._roster[name].link
            if link is None or supported_level(link.peer_hello) < Level.INLINE:
                continue
            try:
                address = Address.parse(self._roster[name].address)
                (found,) = await fetch_chunks(
                    self._pool, address, [chunk], timeout_seconds=FETCH_SECONDS
                )
            except GridError as error:
                _log.info(
                    "cannot fill the inline cache from {name}: {error}", name=name, error=error
                )
                continue
            if not isinstance(found, GridError) and digest_of(found) == chunk.digest:
                self._add(content_id, bytes(found), chunk.digest)
                return
