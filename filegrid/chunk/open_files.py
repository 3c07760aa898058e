"""Keep recently read chunks open, so that reads from the page cache need no worker thread."""

from __future__ import annotations

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.chunk.inventory import Inventory
from filegrid.chunk.reader import ChunkReader
from filegrid.lru import LruCache
from filegrid.model import ChunkId
from filegrid.protocol.wire import chunk_pb2 as wire

MAX_OPEN = 64

IDLE_SECONDS = 15.0
"""The interval between sweeps that close unread files. An open file prevents unmounting its
disk.
"""


class OpenFiles:
    """A bounded cache of open readers for chunks in the inventory.

    Use it only on the reactor thread. A reader is closed as soon as its chunk leaves the inventory,
    both to free the space and because a later replica with the same id is a different file.
    """

    def __init__(self, clock: IReactorTime, inventory: Inventory) -> None:
        self._clock = clock
        self._inventory = inventory
        self._readers: LruCache[ChunkId, ChunkReader] = LruCache(
            MAX_OPEN, on_evict=lambda _, reader: reader.close()
        )
        self._unread: set[ChunkId] = set()  # since the last sweep
        self._sweep: IDelayedCall | None = None
        self._closed = False
        self._stop_listening = inventory.listen(self._changed)

    def __len__(self) -> int:
        return len(self._readers)

    def get(self, chunk_id: ChunkId) -> ChunkReader | None:
        """Return the chunk's cached open reader, or None. The cache may close it at the next
        await.
        """
        reader = self._readers.get(chunk_id)
        if reader is not None:
            self._unread.discard(chunk_id)
        return reader

    def keep(self, reader: ChunkReader) -> None:
        """Take ownership of an open chunk reader: cache it if its replica is still in the
        inventory, and otherwise close it.

        It replaces any older reader, which cannot read a chunk that compaction has moved.
        """
        chunk = reader.chunk
        is_ours = self._inventory.get(chunk.id) is chunk  # the same replica, not only its id
        if self._closed or not is_ours:
            reader.close()
            return
        self._close(chunk.id)
        self._readers.put(chunk.id, reader)
        if self._sweep is None:
            self._sweep = self._clock.callLater(IDLE_SECONDS, self._close_idle)

    def close(self) -> None:
        self._closed = True
        self._stop_listening()
        for chunk_id in list(self._readers):
            self._close(chunk_id)
        if self._sweep is not None:
            self._sweep.cancel()

    def _changed(self, changes: wire.Changes) -> None:
        for chunk_id in (*changes.removed, *changes.damaged):
            self._close(ChunkId(chunk_id))

    def _close_idle(self) -> None:
        self._sweep = None
        for chunk_id in self._unread:
            self._close(chunk_id)
        self._unread = set(self._readers)
        if self._readers:
            self._sweep = self._clock.callLater(IDLE_SECONDS, self._close_idle)

    def _close(self, chunk_id: ChunkId) -> None:
        reader = self._readers.pop(chunk_id)
        if reader is not None:
            reader.close()
