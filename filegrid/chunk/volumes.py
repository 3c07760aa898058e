"""All disks of a chunk server as one store, with each chunk on one of the disks.

Losing a disk loses only its chunks. The server continues with the other disks and reports those
replicas as gone, so that they are re-replicated. If the disk returns, so do its chunks. Unless
noted otherwise, methods block and run in worker threads.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from contextlib import suppress

from twisted.logger import Logger

from filegrid.chunk.reader import ChunkReader
from filegrid.chunk.small_writer import Writer
from filegrid.chunk.store import Store
from filegrid.chunk.volume import Condition, DiskHealth, Volume
from filegrid.errors import DiskFailed, GridError, NoSpace, NoSuchChunk
from filegrid.lru import LruCache
from filegrid.model import Chunk, ChunkId
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes

MAX_REMEMBERED = 32768
"""How many pending writes and removals are tracked. It is far more than can be in flight."""

_log = Logger()


class Volumes:
    """The disks of a chunk server. The first is the server's own data folder."""

    def __init__(self, volumes: Sequence[Volume], rng: random.Random) -> None:
        self._volumes = volumes
        self._random = rng
        self._where: dict[ChunkId, Volume] = {}
        self._duplicates: dict[ChunkId, list[Volume]] = {}
        # The volume to which each chunk was last written, and from which it is to be removed.
        self._begun: LruCache[ChunkId, Volume] = LruCache(MAX_REMEMBERED)
        self._removing: LruCache[ChunkId, Volume] = LruCache(MAX_REMEMBERED)

    def __iter__(self) -> Iterator[Volume]:
        return iter(self._volumes)

    def __len__(self) -> int:
        return len(self._volumes)

    @property
    def damaged(self) -> list[ChunkId]:
        return [chunk_id for volume in self for chunk_id in volume.store.damaged]

    @property
    def small_bytes(self) -> int:
        """The size limit of a small chunk, which is packed into a shared segment file and may be
        written in a batch.
        """
        return min(volume.store.small_bytes for volume in self)

    @property
    def writers(self) -> int:
        return sum(volume.store.writers for volume in self)

    def load(self) -> list[Chunk]:
        """Attach all disks and return their chunks, skipping missing disks. Call this once, first.

        :raises GridError: if the first disk cannot be attached.
        """
        found: list[Chunk] = []
        for volume in self:
            try:
                chunks = volume.attach()
            except GridError as error:
                if volume is self._volumes[0]:
                    raise
                _log.error("disk {path} is missing: {error}", path=volume.path, error=error)
                volume.last = DiskHealth(condition=Condition.LOST, trouble=str(error))
            else:
                if volume.last.trouble:
                    _log.error(
                        "disk {path} serves reads but cannot accept writes: {trouble}",
                        path=volume.path,
                        trouble=volume.last.trouble,
                    )
                self.register_chunks(volume, chunks)
                found += chunks
        return found

    # The map from chunks to disks. These methods do not block, and run on the reactor thread.

    def register_chunks(self, volume: Volume, chunks: Sequence[Chunk]) -> None:
        """Register the chunks of a newly attached disk.

        Some may have been re-replicated to another disk of this server meanwhile. Those copies were
        verified, so the old ones are surplus and :meth:`tidy` removes them.
        """
        for chunk in chunks:
            if self._where.setdefault(chunk.id, volume) is not volume:
                self._duplicates.setdefault(chunk.id, []).append(volume)

    def lost(self, volume: Volume) -> list[ChunkId]:
        """Unregister a lost disk. Return the chunks that no other disk holds."""
        for chunk_id, others in list(self._duplicates.items()):
            left = [one for one in others if one is not volume]
            if left and self._where.get(chunk_id) is volume:
                self._where[chunk_id] = left.pop()
            self._duplicates[chunk_id] = left
        gone = [chunk_id for chunk_id, where in self._where.items() if where is volume]
        for chunk_id in gone:
            del self._where[chunk_id]
        return gone

    def changed(self, change: wire.Changes) -> None:
        """Update the map from chunks to disks after chunks were added to or removed from the
        inventory.
        """
        for ref in change.added:
            added = ChunkId(ref.id)
            volume = self._begun.pop(added)
            if volume is not None:
                before = self._where.get(added, volume)
                if before is not volume:  # an older copy returned with its disk meanwhile
                    self._duplicates.setdefault(added, []).append(before)
                self._where[added] = volume
        for chunk_id in (*change.removed, *change.damaged):
            # The file has yet to be removed or quarantined.
            if (volume := self._where.pop(ChunkId(chunk_id), None)) is not None:
                self._removing.put(ChunkId(chunk_id), volume)

    def _store_for(self, chunk_id: ChunkId) -> Store:
        return self._on(self._where.get(chunk_id) or self._begun.peek(chunk_id), chunk_id)

    def _store_last_written(self, chunk_id: ChunkId) -> Store:
        """Return the chunk store of the disk to which a chunk was last written, even if another
        disk has an older copy.
        """
        return self._on(self._begun.peek(chunk_id) or self._where.get(chunk_id), chunk_id)

    def _store_for_removal(self, chunk_id: ChunkId) -> Store:
        """Return the chunk store of the disk that still has the file of a chunk that is not in the
        inventory.
        """
        volume = self._removing.pop(chunk_id)
        return (
            self._on(volume, chunk_id) if volume is not None else self._store_last_written(chunk_id)
        )

    def _on(self, volume: Volume | None, chunk_id: ChunkId) -> Store:
        if volume is None:
            if len(self) == 1:
                return self._volumes[0].store
            raise NoSuchChunk("the chunk is not on this server", chunk_id.hex())
        if volume.last.condition is Condition.LOST:
            raise DiskFailed(
                "the disk that holds the chunk is unavailable",
                chunk_id.hex(),
                advice=volume.last.trouble,
            )
        return volume.store

    # The store interface.

    def begin(self, chunk_id: ChunkId, origin: wire.ChunkOrigin, most_bytes: int) -> Writer:
        """Start writing a chunk on a disk chosen at random, weighted by free space."""
        error: GridError = NoSpace("the chunk server has no writable disk", chunk_id.hex())
        for volume in self._candidates():
            try:
                writer = volume.store.begin(chunk_id, origin, most_bytes)
            except (NoSpace, DiskFailed) as failure:
                error = failure
                volume.blame(failure)
            else:
                self._begun.put(chunk_id, volume)
                return writer
        raise error

    def store(
        self, chunks: Sequence[tuple[Chunk, wire.ChunkOrigin, Bytes]]
    ) -> list[GridError | None]:
        """Store a batch of small chunks, retrying on the next disk those that one disk rejects."""
        volumes = self._candidates()
        if not volumes:
            return [
                NoSpace("the chunk server has no writable disk", chunk.id.hex())
                for chunk, _, _ in chunks
            ]
        errors: list[GridError | None] = [None] * len(chunks)
        left = list(range(len(chunks)))
        for volume in volumes:
            try:
                outcomes = volume.store.store([chunks[place] for place in left])
            except DiskFailed as failure:
                outcomes = [failure] * len(left)
            for place, outcome in zip(left, outcomes, strict=True):
                errors[place] = outcome
                if outcome is None:
                    self._begun.put(chunks[place][0].id, volume)
                elif isinstance(outcome, (NoSpace, DiskFailed)):
                    volume.blame(outcome)
            left = [place for place in left if isinstance(errors[place], (NoSpace, DiskFailed))]
            if not left:
                break
        return errors

    def _candidates(self) -> list[Volume]:
        """Return the writable disks in random order, weighted by free space."""
        left = [one for one in self if one.last.condition is Condition.GOOD]
        if len(self) == 1:
            return [*self]  # let the only disk raise its own error
        order = []
        while left:
            weights = [max(1, one.last.free_bytes) for one in left]
            order.append(self._random.choices(left, weights)[0])
            left.remove(order[-1])
        return order

    def blame(self, chunk_id: ChunkId, error: Exception) -> None:
        """Mark the disk to which a chunk was being written as failing writes, if `error` is NoSpace
        or DiskFailed.
        """
        volume = self._begun.peek(chunk_id)
        if volume is not None and isinstance(error, (NoSpace, DiskFailed)):
            volume.blame(error)

    def open_reader(self, chunk: Chunk) -> ChunkReader:
        return self._store_for(chunk.id).open_reader(chunk)

    def read_many(self, chunks: Sequence[Chunk]) -> list[bytes | GridError]:
        """Return each chunk's unverified data, or the error from reading it."""
        found: list[bytes | GridError] = []
        for chunk in chunks:
            try:
                found.append(self._store_for(chunk.id).read(chunk, 0, chunk.length))
            except GridError as error:
                found.append(error)
        return found

    def verify_many(
        self, chunks: Sequence[Chunk], *, written: bool = False
    ) -> list[GridError | None]:
        """Verify chunks. Return None for each good one, or the error from :meth:`Store.verify`.

        :param written: whether the chunks were just written and are not in the inventory yet.
        """
        outcomes: list[GridError | None] = []
        for chunk in chunks:
            try:
                (self._store_last_written if written else self._store_for)(chunk.id).verify(chunk)
            except GridError as error:
                outcomes.append(error)
            else:
                outcomes.append(None)
        return outcomes

    def quarantine(self, chunk_id: ChunkId, reason: str) -> None:
        with suppress(NoSuchChunk, DiskFailed):  # a lost disk is reloaded when it returns
            self._store_for_removal(chunk_id).quarantine(chunk_id, reason)

    def remove(self, chunk_id: ChunkId) -> None:
        with suppress(NoSuchChunk, DiskFailed):  # a lost disk is reloaded when it returns
            self._store_for_removal(chunk_id).remove(chunk_id)

    def tidy(self) -> None:
        """Delete the surplus copy of each chunk that is on two of this server's disks, and retry
        each disk's failed deletions and quarantines.
        """
        for chunk_id in list(self._duplicates):
            for volume in self._duplicates.pop(chunk_id, ()):
                if volume.last.condition is not Condition.LOST:  # else found again on return
                    volume.store.remove(chunk_id)
        for volume in self:
            if volume.last.condition is not Condition.LOST:
                volume.store.tidy()

    def ids(self) -> list[ChunkId]:
        """Return the ids of all chunks on available disks."""
        here = [one for one in self if one.last.condition is not Condition.LOST]
        return [chunk_id for volume in here for chunk_id in volume.store.ids()]

    def compact(self, most_bytes: int) -> tuple[bool, list[Chunk]]:
        """Run one compaction step on the first healthy disk that has work to do."""
        error: GridError | None = None
        for volume in self:
            if volume.last.condition is Condition.GOOD:
                try:
                    more, damaged = volume.store.compact(most_bytes)
                except GridError as failure:
                    error = failure
                    continue
                if more or damaged:
                    return more, damaged
        if error is not None:
            raise error
        return False, []

    def locate(self, chunks: Sequence[Chunk]) -> list[tuple[str, int] | GridError]:
        """Return the path of the file that holds each chunk and the offset of its data, or an
        error. Paths are relative to the data folder on the first disk, and absolute on the others.
        """
        found: list[tuple[str, int] | GridError] = []
        for chunk in chunks:
            try:
                found.append(self._place(chunk.id))
            except GridError as error:
                found.append(error)
        return found

    def _place(self, chunk_id: ChunkId) -> tuple[str, int]:
        store = self._store_for(chunk_id)
        file, offset = store.locate(chunk_id)
        first = self._volumes[0]
        if store is first.store:
            return file, offset
        path = next(one.path for one in self if one.store is store)
        return f"{path}/{file}", offset
