"""Test disk failures on chunk servers: a failed disk is a partial failure, not a dead server."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from unittest import mock

from filegrid.chunk.disk_monitor import DiskMonitor
from filegrid.chunk.service import ChunkServer
from filegrid.chunk.store import Store
from filegrid.chunk.volume import Condition, DiskHealth
from filegrid.errors import Unavailable
from filegrid.head.healing import garbage_collector
from filegrid.model import Chunk
from filegrid.protocol.wire.head_pb2 import ServerStatus
from filegrid.simulation.grid import Machine
from tests.grid.case import CHUNK, GridCase, content


class DiskCase(GridCase):
    settings = {"collection_grace_seconds": 5, "trash_seconds": 0}
    files = 12

    def setUp(self) -> None:
        super().setUp()
        self.victim = self.grid.machine("chunk-1")
        for number in range(self.files):
            self.put(f"/f{number}", content(CHUNK, number))

    def ids_on(self, machine: Machine, folder: str) -> list[str]:
        names = machine.disk.names
        shelves = [f"{folder}/chunks/{shelf}" for shelf in names(f"{folder}/chunks")]
        return [chunk_id for shelf in shelves for chunk_id in names(shelf)]

    def chunks_on(self, machine: Machine, folder: str) -> int:
        return len(self.ids_on(machine, folder))

    def unmount(self, folder: str) -> None:
        """Unmount a disk, which leaves only its empty mount point."""
        self.victim.disk.unmount(folder)

    def mount(self, folder: str) -> None:
        self.victim.disk.mount(folder)

    def until(self, condition: Callable[[], bool]) -> None:
        for _ in range(100):
            if condition():
                return
            self.grid.advance(0.5)
        self.fail("never")

    def shown(self) -> ServerStatus:
        return next(one for one in self.status().chunk_servers if one.name == self.victim.name)

    def all_readable(self) -> None:
        for number in range(self.files):
            self.assertEqual(self.read(f"/f{number}"), content(CHUNK, number))


def refuse_below(folder: str) -> Callable[[str], object]:
    def create(path: str) -> object:
        if path.startswith(f"{folder}/"):
            raise OSError(errno.EROFS, os.strerror(errno.EROFS), path)
        return mock.DEFAULT

    return create


class Several(DiskCase):
    disks = 3

    def test_spread(self) -> None:
        """Chunks are spread over the disks of a server."""
        for machine in self.grid.chunk_servers:
            used = [self.chunks_on(machine, one) for one in ("/data", "/disk-2", "/disk-3")]
            self.assertGreaterEqual(sum(count > 0 for count in used), 2, used)
        self.assertEqual(len(self.shown().disks), 3)

    def test_lost_mount(self) -> None:
        """An empty mount point counts as a missing disk, whose chunks alone are re-replicated.

        The server stays live, and uses the disk and its chunks again once it is remounted.
        """
        self.assertGreater(self.chunks_on(self.victim, "/disk-2"), 0)
        on_disk = self.chunks_on(self.victim, "/disk-2")
        self.unmount("/disk-2")
        self.grid.advance(4)
        shown = self.shown()
        self.assertEqual(shown.state, "live")
        self.assertIn("disk /disk-2", shown.reason)
        self.assertIn("mount its disk", shown.reason)
        self.until_healthy(30)
        self.assertEqual(self.victim.disk.names("/disk-2"), [])
        self.all_readable()
        self.mount("/disk-2")
        self.grid.advance(15)
        self.assertEqual(self.shown().reason, "")
        self.assertGreaterEqual(self.shown().chunks, on_disk)
        self.assertEqual(self.status().chunks.missing, 0)
        self.all_readable()

    def test_removed_meanwhile(self) -> None:
        """Any number of chunks removed while a disk was missing are deleted when it returns.

        No operator confirmation is needed, because the heads still have their tombstones.
        """
        self.patch(garbage_collector, "MAX_UNEXPLAINED", 0)
        disk = max("/disk-2", "/disk-3", key=lambda one: self.chunks_on(self.victim, one))
        self.assertGreater(self.chunks_on(self.victim, disk), 0)
        self.unmount(disk)
        self.grid.advance(4)
        for number in range(self.files):
            self.run_(self.client.remove(f"/f{number}"))
        self.grid.advance(20)
        self.mount(disk)
        self.grid.advance(30)
        self.assertEqual(self.chunks_on(self.victim, disk), 0)

    def test_lost_as_it_returns(self) -> None:
        """The replicas on a disk that disappears again during its scan are not counted."""
        self.unmount("/disk-2")
        self.grid.advance(4)
        assert isinstance(self.victim.node, ChunkServer)
        store = next(one.store for one in self.victim.node._store if one.path == "/disk-2")

        def load() -> list[Chunk]:
            chunks = Store.load(store)
            self.unmount("/disk-2")
            return chunks

        with mock.patch.object(store, "load", load):
            self.mount("/disk-2")
            self.grid.advance(15)
            counted = self.victim.node._inventory.ids()
        here = self.ids_on(self.victim, "/data") + self.ids_on(self.victim, "/disk-3")
        self.assertEqual({chunk_id.hex() for chunk_id in counted}, {*here})

    def test_returns_slowly(self) -> None:
        """A returning disk that is slow to report its chunks is not treated as stalled."""
        self.unmount("/disk-2")
        self.grid.advance(4)
        assert isinstance(self.victim.node, ChunkServer)
        volume = next(one for one in self.victim.node._store if one.path == "/disk-2")
        with (
            mock.patch.object(volume, "attach", wraps=volume.attach) as attach,
            mock.patch.object(DiskMonitor, "_pause", lambda disks: disks._runtime.sleep(6)),
        ):
            self.mount("/disk-2")
            self.grid.advance(60)
        attach.assert_called_once()
        self.assertEqual(self.shown().reason, "")

    def test_back_before_it_was_forgotten(self) -> None:
        """A disk that recovers while its chunks are still being withdrawn regains all of them."""
        for number in range(30):
            self.put(f"/small{number}", b"x%d" % number)  # small chunks are scanned last
        for number in range(12):
            self.put(f"/more{number}", content(CHUNK, number))
        assert isinstance(self.victim.node, ChunkServer)
        node = self.victim.node
        volume = max(list(node._store)[1:], key=lambda one: len(one.store.ids()))
        lost = DiskHealth(condition=Condition.LOST, trouble="it has not answered for 5 s")
        with (
            mock.patch("filegrid.chunk.disk_monitor.CHUNKS_PER_STEP", 1),
            mock.patch.object(DiskMonitor, "_pause", lambda disks: disks._runtime.sleep(1)),
        ):
            node._disks._tasks.begin(node._disks._update(volume, lost))
            self.grid.advance(1)
            self.until(lambda: not node._inventory.lost_disks)
            self.grid.advance(10)
        self.assertEqual(set(volume.store.ids()) - set(node._inventory.ids()), set())

    def test_missing_at_start(self) -> None:
        """A server starts without a missing disk, and reports it in the status."""
        self.grid.wait(self.victim.stop())
        self.unmount("/disk-3")
        self.grid.wait(self.victim.start())
        self.grid.advance(5)
        self.assertIn("disk /disk-3", self.shown().reason)
        self.until_healthy(30)
        self.all_readable()

    def test_read_only(self) -> None:
        """A disk that refuses writes stays readable, and writers see no error."""
        self.victim.disk.fail_next("create", errno.EROFS, times=1)
        for number in range(6):
            self.put(f"/more{number}", content(CHUNK, 100 + number))
        self.all_readable()
        self.victim.disk.heal()
        self.grid.advance(3)
        self.assertEqual(self.shown().reason, "")

    def test_starts_read_only(self) -> None:
        """A secondary disk that is read-only at startup keeps its chunks and gets no new ones."""
        before = self.chunks_on(self.victim, "/disk-2")
        self.assertGreater(before, 0)
        self.grid.advance(2)
        chunks = self.shown().chunks
        self.victim.kill()
        with mock.patch.object(self.victim.disk, "create", wraps=self.victim.disk.create) as create:
            create.side_effect = refuse_below("/disk-2")
            self.grid.wait(self.victim.start())
            self.grid.advance(5)
            self.assertIn("disk /disk-2", self.shown().reason)
            self.assertIn("Read-only", self.shown().reason)
            self.assertEqual(self.shown().chunks, chunks)
            for number in range(6):
                self.put(f"/more{number}", content(CHUNK, 100 + number))
            self.assertEqual(self.chunks_on(self.victim, "/disk-2"), before)
        self.grid.advance(3)
        self.assertEqual(self.shown().reason, "")

    def test_restart(self) -> None:
        """A server finds the chunks on all its disks after a restart."""
        self.grid.advance(2)
        chunks = self.shown().chunks
        self.victim.kill()
        self.grid.wait(self.victim.start())
        self.grid.advance(3)
        self.assertEqual(self.shown().chunks, chunks)
        self.assertEqual(self.status().chunks.under_replicated, 0)


class Few(DiskCase):
    """A grid with as many servers as replicas, so a lost disk is repaired on the same server."""

    disks = 3
    chunk_servers = 3

    def on_disks(self) -> dict[str, int]:
        return {one: self.chunks_on(self.victim, one) for one in ("/data", "/disk-2", "/disk-3")}

    def test_lies_there_once(self) -> None:
        """When a lost disk returns, duplicates are dropped, and removal leaves no replica."""
        before = self.on_disks()
        self.unmount("/disk-2")
        self.grid.advance(4)
        self.until_healthy(30)
        self.mount("/disk-2")
        self.assertEqual(sum(self.on_disks().values()), self.files + before["/disk-2"])
        self.grid.advance(25)
        self.assertEqual(sum(self.on_disks().values()), self.files)
        self.all_readable()
        for number in range(self.files):
            self.run_(self.client.remove(f"/f{number}"))
        self.grid.advance(60)
        self.assertEqual(sum(self.on_disks().values()), 0)

    def test_the_other_disk_is_lost(self) -> None:
        """A server can lose another disk while it holds duplicates of chunks on two disks."""
        self.unmount("/disk-2")
        self.grid.advance(4)
        self.until_healthy(30)
        self.mount("/disk-2")
        self.until(lambda: "/disk-2" not in self.shown().reason)
        self.unmount("/disk-3")
        self.until_healthy(30)
        self.all_readable()
        self.mount("/disk-3")
        self.grid.advance(25)
        self.assertEqual(sum(self.on_disks().values()), self.files)
        self.all_readable()

    def test_restart_between(self) -> None:
        """A server that restarts with a chunk on two disks keeps only one replica."""
        self.unmount("/disk-2")
        self.grid.advance(4)
        self.until_healthy(30)
        self.victim.kill()
        self.mount("/disk-2")
        self.grid.wait(self.victim.start())
        self.grid.advance(25)
        self.assertEqual(sum(self.on_disks().values()), self.files)
        self.all_readable()


class LastGoodReplica(DiskCase):
    """A chunk whose only reachable replica is corrupt, and whose other one is on a lost disk."""

    disks = 2
    chunk_servers = 2
    files = 0

    def setUp(self) -> None:
        super().setUp()
        self.data = content(CHUNK)
        self.put("/f", self.data, replication=2)
        self.flip("/f", "chunk-2")
        self.folder = next(one for one in self.victim.folders if self.chunks_on(self.victim, one))

    def is_not_lost(self) -> None:
        """Assert that reads report the lost disk, and succeed once it is remounted."""
        hasty = self.new_client("client-2", timeout_seconds=2)
        for _ in range(2):
            with self.assertRaises(Unavailable) as raised:
                self.run_(hasty.read_bytes("/f"))
            self.assertIn("chunk-1: the server has lost a disk", str(raised.exception))
        self.run_(hasty.close())
        self.mount(self.folder)
        self.assertEqual(self.read("/f"), self.data)
        self.assertEqual(self.manifest("/f").lost_disks, [])

    def test_unmounted(self) -> None:
        """A read reports the lost disk at once, even before the head has learned of the loss."""
        self.unmount(self.folder)
        self.is_not_lost()

    def test_head_restarts(self) -> None:
        """A restarted head learns of a disk that was lost before its restart."""
        self.unmount(self.folder)
        self.grid.advance(4)
        head = self.grid.machine("head-1")
        head.kill()
        self.grid.wait(head.start())
        self.grid.advance(10)
        self.is_not_lost()

    def test_down_since(self) -> None:
        """The chunk is unavailable, not lost, if the server dies after reporting the lost disk."""
        self.unmount(self.folder)
        self.grid.advance(4)
        self.victim.kill()
        self.grid.advance(20)
        hasty = self.new_client("client-2", timeout_seconds=2)
        with self.assertRaises(Unavailable):
            self.run_(hasty.read_bytes("/f"))
        self.run_(hasty.close())


class Single(DiskCase):
    def test_lost_mount(self) -> None:
        """A server that loses its only disk stays up to report it, and recovers when it returns."""
        self.grid.advance(2)
        chunks = self.shown().chunks
        self.unmount("/data")
        self.grid.advance(4)
        self.assertIn("mounted", self.shown().reason)
        self.until_healthy(30)
        self.all_readable()
        self.mount("/data")
        self.grid.advance(4)
        self.assertEqual(self.shown().reason, "")
        self.assertGreaterEqual(self.shown().chunks, chunks)
        self.all_readable()

    def test_read_only(self) -> None:
        """A server with a read-only file system reports it and keeps serving reads."""
        self.victim.disk.fail_next("create", errno.EROFS, times=1000)
        for number in range(6):
            self.put(f"/more{number}", content(CHUNK, 100 + number))
        self.grid.advance(3)
        self.assertIn("remount the file system read-write", self.shown().reason)
        self.assertEqual(self.shown().state, "live")
        self.all_readable()
        self.victim.disk.heal()
        self.grid.advance(3)
        self.assertEqual(self.shown().reason, "")

    def test_read_only_and_a_new_leader(self) -> None:
        """A server that cannot persist a new epoch still serves reads and does not block repair."""
        self.victim.disk.fail_next("create", errno.EROFS, times=10_000)
        (head,) = self.grid.heads
        head.kill()
        self.grid.wait(head.start())
        self.grid.advance(5)
        self.assertEqual(self.shown().state, "live")
        self.assertIn("remount the file system read-write", self.shown().reason)
        dead = next(one for one in self.grid.chunk_servers if one is not self.victim)
        dead.kill()
        self.grid.advance(8)
        self.until_healthy(30)
        self.all_readable()
        self.victim.disk.heal()
        self.grid.advance(3)
        self.assertEqual(self.shown().reason, "")

    def check_start(self, reason: str) -> None:
        """Assert that a server with an unwritable disk starts, reports ``reason`` and serves
        reads.
        """
        self.put("/small", b"x")  # goes into a segment that is not yet sealed
        self.grid.advance(2)
        chunks = self.shown().chunks
        for _ in range(2):
            self.victim.kill()
            self.grid.wait(self.victim.start())
            self.grid.advance(15)
            self.assertEqual((self.shown().state, self.shown().chunks), ("live", chunks))
            self.assertIn(reason, self.shown().reason)
        for number in range(6):
            self.put(f"/more{number}", content(CHUNK, 100 + number))
        self.assertEqual(len(self.stored_chunks(self.victim)), chunks)
        (head,) = self.grid.heads
        head.kill()
        self.grid.wait(head.start())  # the server cannot persist the new epoch
        self.grid.advance(5)
        self.assertEqual((self.shown().state, self.shown().chunks), ("live", chunks))
        self.all_readable()

    def is_well_again(self) -> None:
        self.grid.advance(3)
        self.assertEqual(self.shown().reason, "")
        chunks = self.shown().chunks
        for number in range(12):
            self.put(f"/later{number}", content(CHUNK, 200 + number))
        self.grid.advance(3)
        self.assertGreater(self.shown().chunks, chunks)

    def test_starts_read_only(self) -> None:
        """A server that starts on a read-only disk serves reads, also under a new leader.

        It accepts writes again once the disk is writable.
        """
        self.victim.disk.read_only = True
        self.check_start("remount the file system read-write")
        self.victim.disk.heal()
        self.is_well_again()

    def test_starts_full(self) -> None:
        """A server that starts on a full disk serves reads and can still delete chunks."""
        disk = self.victim.disk
        capacity_bytes, disk.capacity_bytes = disk.capacity_bytes, disk._used_bytes()
        self.check_start("the disk is full")
        chunks = self.shown().chunks
        self.run_(self.client.remove("/f0"))
        self.run_(self.client.remove("/f1"))
        self.grid.advance(20)
        self.assertLess(self.shown().chunks, chunks)  # even under a new leader
        disk.capacity_bytes = capacity_bytes
        self.is_well_again()

    def test_lost_mount_and_a_new_leader(self) -> None:
        """A new leader re-replicates all chunks of a server whose only disk is lost."""
        self.unmount("/data")
        (head,) = self.grid.heads
        head.kill()
        self.grid.wait(head.start())
        self.grid.advance(8)
        self.until_healthy(30)
        self.all_readable()
