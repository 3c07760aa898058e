"""The contents of short files that were written or read of late, in the leader's memory.

They go with the answer to who opens the file, so that nobody asks a chunk server for a few bytes.
Readers verify them as they do all others (R21).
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

EACH_BYTES = 400
"""What keeping one takes beside its contents."""

MAX_ASKED = 10_000
"""Files that were opened once: the second time they are worth having."""

MAX_FETCHES = 4
"""At once; a file that is opened meanwhile has its next chance when it is opened again."""

FETCH_SECONDS = 5.0

_log = Logger()


class Hot(Worker):
    """One leader's.

    :param longest: how long a file may be; 0 keeps none.
    """

    def __init__(
        self, namespace: NamespaceView, fleet: Fleet, pool: DataPool, longest: Callable[[], int]
    ) -> None:
        self._namespace = namespace
        self._roster = fleet.roster
        self._locations = fleet.locations
        self._pool = pool
        self._longest = longest
        self._known: LruCache[bytes, tuple[bytes, bytes]] = LruCache(
            MAX_BYTES, weigh=lambda entry: len(entry[0]) + EACH_BYTES
        )
        """The bytes of each content, and their digest."""
        self._asked: LruCache[bytes, None] = LruCache(MAX_ASKED)
        self._tasks = Tasks("fetching short contents")

    async def stop(self) -> None:
        await self._tasks.stop()

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """What is written is read soon, more often than not."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            # What was made before has the same answer, and nobody looked at what came with it now.
            if outcome.node.version != entry.index:
                continue
            publish = entry.command.publish
            content_id = publish.content_id or entry.command.copy_file.content_id
            self._known.pop(content_id)  # its client may use the id of one that is gone once more
            if digest := publish.data_digest:
                fresh = self._namespace.fresh(content_id)  # so that memory has them once
                data = fresh.data if fresh and fresh.digest == digest else publish.data
                self._add(content_id, data, digest)

    def fill(self, page: ManifestPage, content_id: bytes) -> bool:
        """Make `page` the manifest of a short file with all its contents, where they are here.

        :returns: whether they are.
        """
        known = self._known.get(content_id)
        if known is None:
            return False
        data, digest = known
        page.Clear()
        chunk = page.chunks.add(data=data).chunk
        chunk.length, chunk.digest = len(data), digest
        return True

    def missed(self, content_id: bytes, chunk: Chunk) -> None:
        """A file whose only chunk this is was opened: if that happens again, it is here soon."""
        if 0 < chunk.length <= self._longest():
            if content_id not in self._asked:
                self._asked.put(content_id, None)
            elif len(self._tasks) < MAX_FETCHES:
                self._tasks.begin(self._fetch(content_id, chunk))

    def _add(self, content_id: bytes, data: bytes, digest: bytes) -> None:
        if content_id not in self._known:
            self._known.put(content_id, (data, digest))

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
                _log.info("{name} gives no contents: {error}", name=name, error=error)
                continue
            if not isinstance(found, GridError) and digest_of(found) == chunk.digest:
                self._add(content_id, bytes(found), chunk.digest)
                return
