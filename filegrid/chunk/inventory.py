"""The authoritative in-memory list of the chunks that a chunk server holds.

The inventory is read and changed only on the reactor thread, so its pages and change reports never
contradict each other (R17). A chunk is added after it is sealed on disk, and removed before its
file is deleted.
"""

from __future__ import annotations

from bisect import bisect_right, insort
from collections.abc import Callable, Iterable

from filegrid.model import Chunk, ChunkId
from filegrid.protocol.wire import chunk_pb2 as wire


class Inventory:
    """The server's chunks, ordered by id, with notifications of every change.

    :ivar bytes: the total length of all chunks.
    :ivar lost_disks: the number of unavailable disks. Their chunks are not listed, but may return.
    """

    def __init__(self, chunks: Iterable[Chunk]) -> None:
        self._chunks = {chunk.id: chunk for chunk in chunks}
        self._order = sorted(self._chunks)
        self.bytes = sum(chunk.length for chunk in self._chunks.values())
        self.lost_disks = 0
        self._listeners: list[Callable[[wire.Changes], None]] = []

    def __len__(self) -> int:
        return len(self._order)

    def get(self, chunk_id: bytes) -> Chunk | None:
        return self._chunks.get(ChunkId(chunk_id))

    def ids(self) -> list[ChunkId]:
        return list(self._order)

    def page(self, after: bytes, limit: int) -> tuple[list[Chunk], bool]:
        """Return up to `limit` chunks whose ids follow `after`, and whether more remain."""
        start = bisect_right(self._order, ChunkId(after)) if after else 0
        ids = self._order[start : start + limit]
        return [self._chunks[chunk_id] for chunk_id in ids], start + limit < len(self._order)

    def listen(self, listener: Callable[[wire.Changes], None]) -> Callable[[], None]:
        """Call `listener` whenever chunks are added to or removed from the inventory, or the number
        of lost disks changes. Return a function that unsubscribes.
        """
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def add(self, *chunks: Chunk) -> None:
        change = wire.Changes()
        for chunk in chunks:
            before = self._chunks.get(chunk.id)
            if before is None:
                insort(self._order, chunk.id)
            self._chunks[chunk.id] = chunk
            self.bytes += chunk.length - (before.length if before is not None else 0)
            change.added.add(id=chunk.id, length=chunk.length, digest=chunk.digest)
        self._notify(change)

    def remove(self, chunk_id: bytes) -> Chunk | None:
        """Remove a chunk that is about to be deleted."""
        chunk = self._drop(chunk_id)
        if chunk is not None:
            self._notify(wire.Changes(removed=[chunk_id]))
        return chunk

    def condemn(self, chunk_id: bytes) -> Chunk | None:
        """Remove a chunk and report it as damaged."""
        chunk = self._drop(chunk_id)
        if chunk is not None:
            self._notify(wire.Changes(damaged=[chunk_id]))
        return chunk

    def set_lost_disks(self, count: int) -> None:
        """Report the number of unavailable disks to the heads. Call this before removing a lost
        disk's chunks from the inventory, and after adding them back.
        """
        if count != self.lost_disks:
            self.lost_disks = count
            self._notify(wire.Changes(lost_disks=count))

    def _drop(self, chunk_id: bytes) -> Chunk | None:
        chunk = self._chunks.pop(ChunkId(chunk_id), None)
        if chunk is not None:
            del self._order[bisect_right(self._order, chunk.id) - 1]
            self.bytes -= chunk.length
        return chunk

    def _notify(self, change: wire.Changes) -> None:
        for listener in list(self._listeners):
            listener(change)
