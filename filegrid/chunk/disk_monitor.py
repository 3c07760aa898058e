"""Monitor a chunk server's disks: report a lost disk at once, and reattach it when it returns."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from filegrid.chunk.inventory import Inventory
from filegrid.chunk.volume import Condition, DiskHealth, Volume
from filegrid.chunk.volumes import Volumes
from filegrid.errors import GridError
from filegrid.model import Chunk, ChunkId
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import head_pb2
from filegrid.runtime import Runtime, Threads

CHECK_SECONDS = 1.0
"""The interval between health checks of a disk."""

STALL_SECONDS = 5.0
"""A disk that does not respond for this long counts as lost until it responds again."""

ATTACH_SECONDS = 10.0
"""The longest interval between attempts to reattach a lost disk. The first attempts come sooner,
because most disks return quickly.
"""

MAX_THREAD_REPLACEMENTS = 20
"""How many times a server replaces worker threads that are blocked on a hung disk."""

CHUNKS_PER_STEP = 500
"""The number of chunks added or removed per reactor iteration when a disk comes or goes."""

_log = Logger()


class DiskMonitor:
    """The health monitor for a chunk server's disks.

    Multiple disks are checked continuously. A single disk is checked only when a head requests a
    heartbeat, so a server whose only disk hangs stops answering and is declared dead.
    """

    def __init__(self, runtime: Runtime, volumes: Volumes, inventory: Inventory) -> None:
        self._runtime = runtime
        self._volumes = volumes
        self._inventory = inventory
        self._lost: set[Volume] = set()  # until all their chunks are back in the inventory
        self._leaving: set[Volume] = set()  # until all their chunks have left the inventory
        self._tasks = Tasks("monitoring a disk")
        self._is_checking = False
        self._waiting: list[Deferred[None]] = []
        self._unsubscribe: Callable[[], None] = lambda: None

    def start(self) -> None:
        self._listen()
        self._lost.update(one for one in self._volumes if one.last.condition is Condition.LOST)
        self._inventory.set_lost_disks(len(self._lost))
        if len(self._volumes) > 1:
            for number, volume in enumerate(self._volumes):
                lane = self._runtime.threads.lane(f"disk {number + 1}")
                self._tasks.begin(self._watch(volume, lane))
            self._tasks.begin(self._replace_hung_threads())

    def _listen(self) -> None:
        self._unsubscribe = self._inventory.listen(self._volumes.changed)

    async def stop(self) -> None:
        self._unsubscribe()
        await self._tasks.stop()
        for volume in self._volumes:
            volume.close()

    async def refresh(self) -> None:
        """Refresh the status of a single-disk server. Concurrent callers share one check."""
        if len(self._volumes) > 1:
            return
        waiter: Deferred[None] = Deferred(self._waiting.remove)
        self._waiting.append(waiter)
        if not self._is_checking:
            self._tasks.begin(self._shared_check())
        await waiter

    async def _shared_check(self) -> None:
        """Check the server's only disk and wake the waiting callers. The check finishes even if
        they all cancel, so that a disk is never half reattached.
        """
        (volume,) = self._volumes
        self._is_checking = True
        try:
            await self._check(volume, self._runtime.threads)
        finally:
            self._is_checking = False
            waiting, self._waiting = self._waiting, []
            for waiter in waiting:
                waiter.callback(None)

    @property
    def space(self) -> tuple[int, int]:
        """The total capacity of all disks, and the space available for new chunks."""
        found = [volume.last for volume in self._volumes]
        return sum(one.capacity_bytes for one in found), sum(one.free_bytes for one in found)

    @property
    def trouble(self) -> str:
        """The reason why no disk is writable, or an empty string if one is."""
        if any(volume.last.condition is Condition.GOOD for volume in self._volumes):
            return ""
        return "; ".join(dict.fromkeys(volume.last.trouble for volume in self._volumes))

    @property
    def report(self) -> Sequence[head_pb2.DiskStatus]:
        """The status of each disk, as reported to the heads."""
        return [
            head_pb2.DiskStatus(
                path=volume.path,
                state=volume.last.condition.value,
                trouble=volume.last.trouble,
                capacity_bytes=volume.last.capacity_bytes,
                free_bytes=volume.last.free_bytes,
            )
            for volume in self._volumes
        ]

    async def _watch(self, volume: Volume, lane: Threads) -> None:
        pause_seconds = CHECK_SECONDS
        while True:
            await self._check(volume, lane)
            is_lost = volume.last.condition is Condition.LOST
            pause_seconds = min(2 * pause_seconds, ATTACH_SECONDS) if is_lost else CHECK_SECONDS
            await self._runtime.sleep(pause_seconds)

    async def _replace_hung_threads(self) -> None:
        """Start new worker threads if all of them are blocked on a lost disk.

        Otherwise the server would answer heartbeats but could not serve its remaining disks.
        """
        answer, waited_seconds, replacements = self._runtime.threads.run(int), 0.0, 0
        while replacements < MAX_THREAD_REPLACEMENTS:
            await self._runtime.sleep(CHECK_SECONDS)
            waited_seconds += CHECK_SECONDS
            if answer.called:
                await answer
                answer, waited_seconds = self._runtime.threads.run(int), 0.0
            elif self._lost and waited_seconds >= STALL_SECONDS:
                _log.error("all worker threads are blocked on a hung disk; starting new threads")
                self._runtime.more_threads()
                waited_seconds, replacements = 0.0, replacements + 1

    async def _check(self, volume: Volume, threads: Threads) -> None:
        if volume.last.condition is Condition.LOST:
            if volume not in self._leaving:  # or returning chunks would be withdrawn as well
                await self._reattach(volume, threads)
            return
        stalled = self._runtime.clock.callLater(STALL_SECONDS, self._stalled, volume)
        try:
            await self._update(volume, await threads.run(volume.check))
        finally:
            if stalled.active():
                stalled.cancel()

    def _stalled(self, volume: Volume) -> None:
        if len(self._volumes) > 1:
            trouble = f"the disk has not responded for {STALL_SECONDS:g} s"
            checked = DiskHealth(condition=Condition.LOST, trouble=trouble)
            self._tasks.begin(self._update(volume, checked))

    async def _update(self, volume: Volume, checked: DiskHealth) -> None:
        was_lost = volume.last.condition is Condition.LOST
        if was_lost:
            return  # it was lost during the check, and needs a full reattach
        if checked.condition is not volume.last.condition:
            _log.error(
                "disk {path} is {condition}: {trouble}",
                path=volume.path,
                condition=checked.condition.value,
                trouble=checked.trouble or "no errors",
            )
        volume.last = checked
        if checked.condition is Condition.LOST:
            self._lost.add(volume)
            self._inventory.set_lost_disks(len(self._lost))
            self._leaving.add(volume)
            try:
                await self._withdraw(self._volumes.lost(volume))
            finally:
                self._leaving.discard(volume)

    async def _reattach(self, volume: Volume, threads: Threads) -> None:
        try:
            chunks = await threads.run(volume.attach)
        except GridError as error:
            volume.last = DiskHealth(condition=Condition.LOST, trouble=str(error))
            return
        _log.warn("disk {path} is available again", path=volume.path)
        self._volumes.register_chunks(volume, chunks)
        await self._restore(chunks)
        self._lost.discard(volume)
        self._inventory.set_lost_disks(len(self._lost))

    async def _withdraw(self, chunk_ids: Sequence[ChunkId]) -> None:
        for start in range(0, len(chunk_ids), CHUNKS_PER_STEP):
            for chunk_id in chunk_ids[start : start + CHUNKS_PER_STEP]:
                self._inventory.remove(chunk_id)
            await self._pause()

    async def _restore(self, chunks: Sequence[Chunk]) -> None:
        for start in range(0, len(chunks), CHUNKS_PER_STEP):
            self._unsubscribe()  # or Volumes would treat these as newly written chunks
            for chunk in chunks[start : start + CHUNKS_PER_STEP]:
                self._inventory.add(chunk)
            self._listen()
            await self._pause()

    def _pause(self) -> Deferred[None]:
        return self._runtime.sleep(0)
