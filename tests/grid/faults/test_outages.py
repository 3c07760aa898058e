"""Test how failures of servers, heads and disks appear to users: usually as just a pause."""

from __future__ import annotations

import errno
import io
from pathlib import Path

from twisted.internet.defer import CancelledError

from filegrid.chunk.service import ChunkServer
from filegrid.errors import (
    Cancelled,
    GridError,
    IntegrityError,
    InvalidRequest,
    NoSpace,
    NoSuchPath,
    OutcomeUnknown,
    Unavailable,
)
from tests.grid.case import CHUNK, GridCase, content

GRACE = {"collection_grace_seconds": 5, "trash_seconds": 0}


class ServersFail(GridCase):
    def test_killed_during_uploads(self) -> None:
        """Uploads succeed when a server is killed midway, and their chunks are repaired."""
        data = [content(6 * CHUNK, seed) for seed in range(4)]
        uploads = [
            self.begin(self.client.write_bytes(f"/f{number}", one))
            for number, one in enumerate(data)
        ]
        self.grid.advance(0.004)
        self.assertFalse(all(upload.called for upload in uploads))
        self.grid.machine("chunk-2").kill()
        for upload in uploads:
            self.grid.wait(upload)
        for number, one in enumerate(data):
            self.assertEqual(self.read(f"/f{number}"), one)
        self.until_healthy(30)

    def test_killed_during_downloads(self) -> None:
        """A download fails over to other replicas when chunk servers are killed midway."""
        data = content(20 * CHUNK)
        self.put("/f", data)
        download = self.begin(self.client.read_bytes("/f"))
        self.grid.advance(0.004)
        self.assertFalse(download.called)
        for name in ("chunk-1", "chunk-3"):
            self.grid.machine(name).kill()
        self.assertEqual(self.grid.wait(download), data)

    def test_stalled_during_an_upload(self) -> None:
        """An upload abandons a silently partitioned chunk server after a timeout and succeeds."""
        data = content(6 * CHUNK)
        upload = self.begin(self.client.write_bytes("/f", data))
        self.grid.advance(0.004)
        self.grid.network.isolate("chunk-3")
        self.grid.wait(upload, seconds=60)
        self.assertEqual(self.read("/f"), data)

    def test_begun_on_a_hanging_disk(self) -> None:
        """Chunk writes abandoned on a hung disk are released when the disk recovers."""
        machine = self.grid.machine("chunk-1")
        machine.hang_disk()
        other = self.new_client("client-2", timeout_seconds=2)
        uploads = [self.begin(other.write_bytes(f"/f{n}", content(CHUNK))) for n in range(9)]
        self.grid.advance(5)
        self.run_(other.close())
        for upload in uploads:
            upload.addErrback(lambda _: None)
        self.grid.advance(20)
        assert isinstance(machine.node, ChunkServer)
        machine.unhang_disk()
        self.grid.advance(2)
        self.assertEqual(machine.node._store.writers, 0)

    def test_slow_links(self) -> None:
        """Data arrives intact over slow, jittery links that fragment the byte stream."""
        for one in self.grid.chunk_servers:
            for pair in (("client-1", one.name), (one.name, "client-1")):
                conditions = self.grid.network.conditions(*pair)
                conditions.splits = True
                conditions.jitter_seconds = 0.001
                conditions.bytes_per_second = 2e6
        data = content(CHUNK + 5)
        self.put("/f", data)
        self.assertEqual(self.read("/f"), data)

    def test_dead_server_is_replaced(self) -> None:
        """The chunks of a dead server are automatically re-replicated to other servers."""
        for number in range(20):
            self.put(f"/f{number}", content(1000, number))
        self.grid.machine("chunk-1").kill()
        self.grid.advance(8)
        self.until_healthy(20)
        for number in range(20):
            self.assertNotIn("chunk-1", self.good_holders(f"/f{number}"))

    def good_holders(self, path: str) -> list[str]:
        good = 1  # REPLICA_STATE_GOOD
        return [one.server for one in self.manifest(path).chunks[0].replicas if one.state == good]

    def test_two_dead_of_five(self) -> None:
        """Killing two servers at once loses no data, and full redundancy returns automatically."""
        data = [content(2 * CHUNK, number) for number in range(8)]
        for number, one in enumerate(data):
            self.put(f"/f{number}", one)
        self.grid.machine("chunk-1").kill()
        self.grid.machine("chunk-2").kill()
        for number, one in enumerate(data):
            self.assertEqual(self.read(f"/f{number}"), one)
        self.grid.advance(8)
        self.until_healthy(40)

    def test_server_returns(self) -> None:
        """The replicas of a server that restarts with its data count as good again."""
        self.put("/f", content(1000))
        name = self.holders("/f")[0]
        self.grid.machine(name).kill()
        self.grid.advance(3)
        self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(3)
        self.assertIn(name, self.good_holders("/f"))
        self.assertEqual(self.status().chunks.healthy, 1)

    def test_power_loss_of_every_machine(self) -> None:
        """An acknowledged file survives a simultaneous power loss on all machines."""
        data = content(3 * CHUNK)
        self.put("/f", data)
        for machine in (self.grid.head, *self.grid.chunk_servers):
            machine.crash()
        self.grid.start()
        self.assertEqual(self.read("/f"), data)
        self.until_healthy(30)

    def test_too_few_servers(self) -> None:
        """With fewer servers than min_replicas, writes fail with the reason and reads succeed."""
        self.put("/f", b"x", replication=5)
        for number in (1, 2, 3, 4):
            self.grid.machine(f"chunk-{number}").kill()
        hurried = self.new_client("client-2", timeout_seconds=5)
        with self.assertRaises(Unavailable) as raised:
            self.run_(hurried.write_bytes("/g", b"y"))
        self.assertIn("2 required", str(raised.exception))
        self.assertEqual(self.run_(hurried.read_bytes("/f")), b"x")
        self.run_(hurried.close())


class HeadFails(GridCase):
    def test_restart(self) -> None:
        """A killed head resumes from its state after a restart; clients only see a pause."""
        self.put("/f", b"before")
        self.grid.head.kill()
        reading = self.begin(self.client.read_bytes("/f"))
        writing = self.begin(self.client.write_bytes("/g", b"after"))
        self.grid.advance(1)
        self.grid.wait(self.grid.head.start())
        self.assertEqual(self.grid.wait(reading), b"before")
        self.grid.wait(writing)
        self.assertEqual(self.read("/g"), b"after")
        self.assertEqual(self.status().epoch, 2)

    def test_lost_data(self) -> None:
        """A single head that lost its data refuses to start with an empty grid (R1)."""
        self.grid.head.crash()
        self.grid.head.disk.wipe()
        with self.assertRaises(InvalidRequest) as caught:
            self.grid.head.start()
        self.assertIn("the data folder holds no grid", str(caught.exception))

    def test_lost_reply(self) -> None:
        """A change whose reply was lost is neither applied twice nor reported as failed."""
        self.run_(self.client.mkdir("/a"))
        for number in range(10):
            renaming = self.begin(self.client.mkdir(f"/a/{number}"))
            self.grid.advance(0.0003)  # the request is in flight, applied or answered
            self.grid.network.cut("head-1", "client-1", both_ways=False)
            self.grid.advance(6)
            self.grid.network.reconnect("head-1", "client-1", both_ways=False)
            self.grid.wait(renaming)

    def test_unreachable(self) -> None:
        """Without a head, requests time out with Unavailable or, for changes, OutcomeUnknown."""
        hurried = self.new_client("client-2", timeout_seconds=4)
        self.run_(hurried.mkdir("/a"))
        self.grid.network.isolate("head-1")
        begun = self.grid.clock.seconds()
        with self.assertRaises(Unavailable):
            self.run_(hurried.stat("/a"))
        with self.assertRaises((OutcomeUnknown, Unavailable)):
            self.run_(hurried.mkdir("/b"))
        self.assertLess(self.grid.clock.seconds() - begun, 12)
        self.grid.network.rejoin("head-1")
        self.run_(hurried.close())

    def test_unknown_is_not_missing(self) -> None:
        """A new head reports no missing chunks until the chunk servers have had time to report."""
        self.put("/f", content(1000))
        for machine in (self.grid.head, *self.grid.chunk_servers):
            machine.kill()
        self.grid.wait(self.grid.head.start())
        self.grid.advance(2)  # it leads only after any lease it granted has expired (R5)
        status = self.status()
        self.assertEqual((status.chunks.missing, status.chunks.under_replicated), (0, 0))
        self.assertIn("until all chunk servers have reported", status.warnings[0])
        self.grid.advance(8)
        self.assertEqual(self.status().chunks.missing, 1)


class Damage(GridCase):
    def test_flipped_bits(self) -> None:
        """Reads are correct despite corrupt replicas, which are quarantined and repaired."""
        data = content(2 * CHUNK)
        self.put("/f", data)
        for server in self.holders("/f")[:2]:
            self.flip("/f", server)
        for _ in range(10):  # until every replica has been tried
            self.assertEqual(self.read("/f"), data)
        self.grid.advance(10)
        self.until_healthy(20)
        quarantined = [
            name
            for machine in self.grid.chunk_servers
            for name in machine.disk.names("/data/quarantine")
        ]
        self.assertEqual(len(quarantined), 2)

    def test_no_good_replica(self) -> None:
        """A read fails with an integrity error if every replica is corrupt."""
        self.put("/f", content(CHUNK))
        for server in self.holders("/f"):
            self.flip("/f", server)
        hurried = self.new_client("client-2", timeout_seconds=5)
        with self.assertRaises(IntegrityError):
            self.run_(hurried.read_bytes("/f"))
        self.run_(hurried.close())
        self.grid.advance(1)
        self.assertEqual(self.status().chunks.corrupt, 1)


class OthersAreDown(GridCase):
    chunk_servers = 3

    def test_not_lost(self) -> None:
        """A chunk whose only reachable replica is corrupt is reported as unavailable, not lost.

        The error names the servers that are down.
        """
        data = content(CHUNK)
        self.put("/f", data)
        self.flip("/f", "chunk-1")
        for name in ("chunk-2", "chunk-3"):
            self.grid.machine(name).kill()
        self.grid.advance(10)
        hasty = self.new_client("client-2", timeout_seconds=2)
        for _ in range(2):
            with self.assertRaises(Unavailable) as raised:
                self.run_(hasty.read_bytes("/f"))
            self.assertIn("chunk-3: the server is down", str(raised.exception))
        self.grid.wait(self.grid.machine("chunk-3").start())
        self.assertEqual(self.run_(hasty.read_bytes("/f")), data)
        self.run_(hasty.close())


class FullDisks(GridCase):
    def test_one_full_disk(self) -> None:
        """A write skips a server whose disk fills up midway."""
        self.grid.machine("chunk-2").disk.fail_next("pwrite", errno.ENOSPC, times=1000)
        data = content(6 * CHUNK)
        self.put("/f", data)
        self.assertEqual(self.read("/f"), data)

    def test_all_full(self) -> None:
        """If all servers are full, a write fails with NoSpace and files can still be removed."""
        self.put("/f", content(4 * CHUNK))
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 262 * 1024 * 1024  # of which 256 MiB are reserved
        self.grid.advance(2)
        hurried = self.new_client("client-2", timeout_seconds=5)
        with self.assertRaises(NoSpace):
            self.run_(hurried.put(io.BytesIO(content(200 * CHUNK)), "/g"))
        with self.assertRaises(NoSuchPath):
            self.run_(hurried.stat("/g"))
        self.run_(hurried.close())
        self.run_(self.client.remove("/f", now=True))

    def test_no_inodes(self) -> None:
        """Disks without free inodes count as full: writes fail at once, and the status says why."""
        for machine in self.grid.chunk_servers:
            machine.disk.has_inodes = False
        self.grid.advance(3)
        began = self.grid.clock.seconds()
        with self.assertRaises(NoSpace):
            self.put("/f", content(CHUNK))
        self.assertLess(self.grid.clock.seconds() - began, 3)
        status = self.run_(self.client.status())
        self.assertEqual(status["condition"], "yellow")
        self.assertIn("inodes", " ".join(status["because"]))

    def test_read_only(self) -> None:
        """A write to read-only disks reports the real cause, not a lack of space."""
        for machine in self.grid.chunk_servers:
            machine.disk.fail_next("create", errno.EROFS, times=100_000)
        hurried = self.new_client("client-2", timeout_seconds=8)
        with self.assertRaises(Unavailable) as caught:
            self.run_(hurried.put(io.BytesIO(content(CHUNK)), "/f"))
        self.assertIn("Read-only file system", str(caught.exception))
        self.run_(hurried.close())
        for machine in self.grid.chunk_servers:
            machine.disk.heal()
        self.grid.advance(2)
        self.put("/f", content(CHUNK))

    def test_some_full_others_read_only(self) -> None:
        """The status shows that writes are impossible if too many servers are full or read-only."""
        self.assertTrue(self.run_(self.client.status())["takes_writes"])
        full, *others = self.grid.chunk_servers
        for machine in others[1:]:
            machine.disk.fail_next("create", errno.EROFS, times=100_000)
        full.disk.capacity_bytes = 1024
        hurried = self.new_client("client-2", timeout_seconds=5)
        with self.assertRaises(GridError):
            self.run_(hurried.put(io.BytesIO(content(20 * CHUNK)), "/f"))
        self.run_(hurried.close())
        self.assertFalse(self.run_(self.client.status())["takes_writes"])

    def test_quota(self) -> None:
        """Once disks with free space hit a quota, writes fail at once until the quota is raised."""
        for machine in self.grid.chunk_servers:
            machine.disk.quota_bytes = CHUNK
        hurried = self.new_client("client-2", timeout_seconds=5)
        with self.assertRaises(NoSpace):
            self.run_(hurried.put(io.BytesIO(content(3 * CHUNK)), "/f"))
        self.grid.advance(2)
        self.run_(hurried.close())
        began = self.grid.clock.seconds()
        with self.assertRaises(NoSpace):
            self.put("/f", content(3 * CHUNK))
        self.assertLess(self.grid.clock.seconds() - began, 3)
        self.assertIn("quota", " ".join(self.run_(self.client.status())["because"]))
        for machine in self.grid.chunk_servers:
            machine.disk.quota_bytes = machine.disk.capacity_bytes
        self.grid.advance(2)
        self.put("/f", content(3 * CHUNK))

    def test_failed_sync(self) -> None:
        """A replica whose fsync failed is dropped and never acknowledged (R16)."""
        self.grid.machine("chunk-1").disk.fail_next("datasync", errno.EIO, times=1000)
        data = content(3 * CHUNK)
        self.put("/f", data)
        for index in range(3):
            self.assertNotIn("chunk-1", self.holders("/f", index))
        self.assertEqual(self.read("/f"), data)


class Collection(GridCase):
    settings = GRACE

    def test_removed(self) -> None:
        """The chunks of a removed file are garbage collected after the grace period, not before."""
        self.put("/f", content(3 * CHUNK))
        self.put("/kept", content(CHUNK, seed=2))
        self.run_(self.client.remove("/f"))
        self.grid.advance(4)
        self.assertEqual(len(self.all_stored()), 4)
        self.grid.advance(6)
        self.assertEqual(len(self.all_stored()), 1)
        self.assertEqual(self.read("/kept"), content(CHUNK, seed=2))

    def test_interrupted_upload(self) -> None:
        """A cancelled upload leaves no file, and its chunks are garbage collected."""
        other = self.new_client("client-2")
        upload = self.begin(other.write_bytes("/f", content(40 * CHUNK)))
        self.grid.advance(0.03)
        self.assertFalse(upload.called)
        upload.cancel()
        with self.assertRaises((Cancelled, CancelledError)):
            self.grid.wait(upload)
        self.run_(other.close())
        with self.assertRaises(NoSuchPath):
            self.run_(self.client.stat("/f"))
        self.assertGreater(len(self.all_stored()), 0)
        self.grid.advance(20)
        self.assertEqual(self.all_stored(), set())
        for machine in self.grid.chunk_servers:
            self.assertEqual(machine.disk.names("/data/tmp"), [])

    def test_running_upload_is_kept(self) -> None:
        """The chunks of an upload in progress are not garbage collected, however long it takes."""

        class Slow(io.RawIOBase):
            """A source that yields one chunk at a time."""

        writer = self.run_(self.client.open_write("/f"))
        data = content(4 * CHUNK)
        for start in range(0, len(data), CHUNK):
            self.run_(writer.write(data[start : start + CHUNK]))
            self.grid.advance(30)
        self.run_(writer.publish())
        self.assertEqual(self.read("/f"), data)

    def test_dead_client(self) -> None:
        """The chunks uploaded by a dead client are garbage collected once its session expires."""
        runtime, identity = self.grid.client_runtime("client-9")
        from filegrid.client.grid import GridClient
        from filegrid.simulation.machine.process import ProcessClock

        self.shorten_sessions(30)
        dying = GridClient(runtime, identity, [*self.grid.head_addresses])
        upload = self.begin(dying.write_bytes("/f", content(40 * CHUNK)))
        self.grid.advance(0.03)
        self.assertFalse(upload.called)
        assert isinstance(runtime.clock, ProcessClock)
        runtime.clock.end()
        self.grid.network.crash("client-9")
        self.assertGreater(len(self.all_stored()), 0)
        self.grid.advance(40)
        self.assertEqual(self.all_stored(), set())
        upload.addErrback(lambda _: None)

    def test_collection_spares_shared_chunks(self) -> None:
        """A chunk shared with an appended version survives the collection of the old version."""
        self.put("/f", content(2 * CHUNK))
        self.run_(self.client.append("/f", b"more"))
        self.grid.advance(20)
        self.assertEqual(self.read("/f"), content(2 * CHUNK) + b"more")


class LocalFiles(GridCase):
    def test_destination_stays_whole(self) -> None:
        """A failed download leaves the existing local file intact and no temporary file behind."""
        self.put("/f", content(CHUNK))
        folder = Path(self.mktemp())
        folder.mkdir()
        (folder / "f").write_bytes(b"old")
        for server in self.holders("/f"):
            self.flip("/f", server)
        hurried = self.new_client("client-2", timeout_seconds=3)
        with self.assertRaises(IntegrityError):
            self.run_(hurried.get("/f", folder / "f"))
        self.run_(hurried.close())
        self.assertEqual([one.name for one in folder.iterdir()], ["f"])
        self.assertEqual((folder / "f").read_bytes(), b"old")

    def test_cannot_write(self) -> None:
        """The error for an unwritable destination names its path."""
        self.put("/f", b"x")
        with self.assertRaises(OSError) as raised:
            self.run_(self.client.get("/f", Path(self.mktemp()) / "missing" / "f"))
        self.assertIn("missing", str(raised.exception))
