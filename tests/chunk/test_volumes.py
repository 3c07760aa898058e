"""Tests for combining the disks of a chunk server into one store."""

from __future__ import annotations

import random
from collections.abc import Callable
from unittest import mock

from twisted.internet.defer import Deferred, succeed
from twisted.internet.task import Clock, deferLater
from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk.disk_monitor import DiskMonitor
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.volume import Condition, DiskHealth, Volume
from filegrid.chunk.volumes import Volumes
from filegrid.errors import DiskFailed
from filegrid.model import Chunk, ChunkId, Digest
from filegrid.protocol.wire import chunk_pb2 as wire


def volume(**compact: object) -> Volume:
    """Return a mock volume whose `compact` has the given result or side effect."""
    made = Volume(mock.Mock(), "/disk", mock.Mock(compact=mock.Mock(**compact)))
    made.last = DiskHealth(condition=Condition.GOOD)
    return made


class Compacting(SynchronousTestCase):
    def test_one_fails(self) -> None:
        """A compaction failure on one disk does not stop compaction on the others."""
        bad, good = volume(side_effect=DiskFailed("it fails")), volume(return_value=(True, []))
        self.assertEqual(Volumes([bad, good], random.Random(1)).compact(9), (True, []))
        idle = volume(return_value=(False, []))
        self.assertRaises(DiskFailed, Volumes([bad, idle], random.Random(1)).compact, 9)


class Hanging(SynchronousTestCase):
    def test_threads(self) -> None:
        """If all threads hang on one disk, more threads are started for the others."""
        clock = Clock()

        def run(work: Callable[[], object]) -> Deferred[object]:
            return Deferred()

        def lane(name: str) -> mock.Mock:
            return mock.Mock(run=run if name == "disk 2" else lambda _: succeed(volume().last))

        runtime = mock.Mock(clock=clock, sleep=lambda seconds: deferLater(clock, seconds))
        runtime.threads = mock.Mock(run=run, lane=lane)
        disks = DiskMonitor(runtime, Volumes([volume(), volume()], random.Random(1)), Inventory([]))
        disks.start()
        clock.pump([0.5] * 8)
        runtime.more_threads.assert_not_called()  # the disk may only be busy
        clock.pump([0.5] * 50)
        self.assertGreater(runtime.more_threads.call_count, 1)
        self.successResultOf(Deferred.fromCoroutine(disks.stop()))


CHUNK = Chunk(id=ChunkId(bytes(16)), length=10, digest=Digest(bytes(32)))


class ComingBack(SynchronousTestCase):
    """Tests for a disk that returns with a chunk that was or is being re-created on another
    disk.
    """

    def setUp(self) -> None:
        self.new, self.old = volume(), volume()
        self.volumes = Volumes([self.new, self.old], random.Random(1))
        self.old.last = DiskHealth(condition=Condition.LOST)

    def find_again(self, inventory: Inventory) -> None:
        def run(work: Callable[[], object]) -> Deferred[object]:
            return succeed(work())

        runtime = mock.Mock(sleep=lambda _: succeed(None))
        runtime.threads.run = run
        disks = DiskMonitor(runtime, self.volumes, inventory)
        disks._unsubscribe = inventory.listen(self.volumes.changed)

        def attach() -> list[Chunk]:
            self.old.last = DiskHealth(condition=Condition.GOOD)
            return [CHUNK]

        self.old.attach = attach  # type: ignore[method-assign]
        self.successResultOf(Deferred.fromCoroutine(disks._reattach(self.old, runtime.threads)))

    def test_while_it_is_written(self) -> None:
        """The returned replica is served and kept until the new one is complete."""
        inventory = Inventory([])
        self.volumes.begin(CHUNK.id, wire.ChunkOrigin(), CHUNK.length)
        self.find_again(inventory)
        self.volumes.tidy()
        self.old.store.remove.assert_not_called()  # type: ignore[attr-defined]
        self.volumes.open_reader(CHUNK)
        self.old.store.open_reader.assert_called_once()  # type: ignore[attr-defined]

        inventory.add(CHUNK)  # the new replica is complete
        self.volumes.tidy()
        self.old.store.remove.assert_called_once()  # type: ignore[attr-defined]
        self.volumes.open_reader(CHUNK)
        self.new.store.open_reader.assert_called_once()  # type: ignore[attr-defined]

    def test_read_back(self) -> None:
        """Verification after a write reads the newly written replica."""
        self.volumes.begin(CHUNK.id, wire.ChunkOrigin(), CHUNK.length)
        self.find_again(Inventory([]))
        self.assertEqual(self.volumes.verify_many([CHUNK], written=True), [None])
        self.new.store.verify.assert_called_once()  # type: ignore[attr-defined]
        self.volumes.remove(CHUNK.id)  # as if verification had failed
        self.new.store.remove.assert_called_once()  # type: ignore[attr-defined]

    def test_before_it_is_removed(self) -> None:
        """A pending removal deletes the intended replica, not the one that returned since."""
        inventory = Inventory([CHUNK])
        self.volumes.register_chunks(self.new, [CHUNK])
        inventory.listen(self.volumes.changed)
        inventory.remove(CHUNK.id)
        self.find_again(inventory)
        self.volumes.remove(CHUNK.id)
        self.new.store.remove.assert_called_once()  # type: ignore[attr-defined]
        self.volumes.tidy()
        self.old.store.remove.assert_not_called()  # type: ignore[attr-defined]
