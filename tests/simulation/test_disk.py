"""Tests that the simulated disk loses data, tears writes and fails like a real disk."""

from __future__ import annotations

import errno
import random
import sqlite3
from collections.abc import Callable

from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation.machine.disk import SimulatedDisk, SimulatedFile
from filegrid.simulation.machine.inode import PAGE_BYTES, SECTOR_BYTES
from filegrid.storage.disk import read_file, replace_file


class CrashTests(SynchronousTestCase):
    """The possible outcomes of a crash, over many seeds."""

    def outcomes(self, prepare: Callable[[SimulatedDisk], object]) -> set[bytes | None]:
        """Return the possible contents of ``/d/a`` after a crash, with None for a missing file."""
        found: set[bytes | None] = set()
        for seed in range(200):
            disk = SimulatedDisk(random.Random(seed))
            disk.make_folders("/d")
            prepare(disk)
            disk.crash()
            found.add(read_file(disk, "/d/a") if disk.exists("/d/a") else None)
        return found

    def test_synced(self) -> None:
        """A file survives a crash if its contents and its folder were synced."""
        self.assertEqual(self.outcomes(lambda disk: replace_file(disk, "/d/a", b"x")), {b"x"})

    def test_name_not_synced(self) -> None:
        """A file may or may not survive if its folder was not synced."""

        def prepare(disk: SimulatedDisk) -> None:
            file = disk.create("/d/a")
            file.pwrite([b"x"], 0)
            file.datasync()

        self.assertEqual(self.outcomes(prepare), {b"x", None})

    def test_contents_not_synced(self) -> None:
        """An unsynced write is kept, lost, or torn at a sector boundary."""

        def prepare(disk: SimulatedDisk) -> None:
            replace_file(disk, "/d/a", b"a" * 600)
            disk.open("/d/a", writable=True).pwrite([b"b" * 1500], 100)

        new = b"a" * 100 + b"b" * 1500
        self.assertEqual(
            self.outcomes(prepare), {b"a" * 600, new[:512] + b"a" * 88, new[:1024], new[:1536], new}
        )

    def test_truncation_not_synced(self) -> None:
        """An unsynced truncation may or may not be undone."""

        def prepare(disk: SimulatedDisk) -> None:
            replace_file(disk, "/d/a", b"abcdef")
            disk.open("/d/a", writable=True).truncate(2)

        self.assertEqual(self.outcomes(prepare), {b"abcdef", b"ab"})

    def test_replacement(self) -> None:
        """A power cut at any step of ``replace_file`` leaves either the old or the new contents."""
        found = set()
        for seed in range(20):
            for operations in range(8):
                disk = SimulatedDisk(random.Random(seed))
                disk.make_folders("/d")
                replace_file(disk, "/d/a", b"old")
                disk.cut_power_after(operations)
                try:
                    replace_file(disk, "/d/a", b"new")
                except OSError:
                    done = False
                else:
                    done = True
                disk.crash()
                found.add((done, read_file(disk, "/d/a")))
        self.assertEqual(found, {(False, b"old"), (False, b"new"), (True, b"new")})

    def test_names_in_order(self) -> None:
        """A crash keeps a prefix of a folder's unsynced changes."""
        found = set()
        for seed in range(300):
            disk = SimulatedDisk(random.Random(seed))
            for name in "abc":
                disk.create(f"/{name}")
            disk.crash()
            found.add("".join(disk.names("/")))
        self.assertEqual(found, {"", "a", "ab", "abc"})

    def test_rename_across_folders(self) -> None:
        """After a crash, a file renamed across folders is in exactly one of them."""
        found = set()
        for seed in range(100):
            disk = SimulatedDisk(random.Random(seed))
            disk.make_folders("/d")
            replace_file(disk, "/a", b"x")
            disk.rename("/a", "/d/a")
            disk.crash()
            found.add((disk.exists("/a"), disk.exists("/d/a")))
        self.assertEqual(found, {(True, False), (False, True)})

    def test_handles_are_invalidated(self) -> None:
        """A crash or a kill closes files, releases locks and rolls back transactions."""
        for end in (SimulatedDisk.crash, SimulatedDisk.kill):
            disk = SimulatedDisk(random.Random(1))
            file = disk.create("/a")
            disk.lock("/lock")
            database = disk.database("/db")
            database.execute("CREATE TABLE t (x)")
            database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            database.execute("BEGIN")
            database.execute("INSERT INTO t VALUES (1)")
            end(disk)
            self.assertRaises(OSError, file.pwrite, [b"x"], 0)
            disk.lock("/lock").close()
            self.assertEqual(disk.database("/db").execute("SELECT * FROM t").fetchall(), [])

    def test_database(self) -> None:
        """A crash loses only whole database commits, newest first, and never a synced one."""
        found = set()
        for seed in range(100):
            disk = SimulatedDisk(random.Random(seed))
            database = disk.database("/db")
            database.execute("CREATE TABLE t (x)")
            for number in range(100):
                database.execute("BEGIN")
                database.execute("INSERT INTO t VALUES (?), (?)", (number, number))
                database.execute("COMMIT")
                if number == 9:
                    database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            disk.crash()
            (count,) = disk.database("/db").execute("SELECT count(*) FROM t").fetchone()
            self.assertEqual(count % 2, 0)
            found.add(count // 2)
        self.assertEqual((min(found), max(found)), (10, 100))
        self.assertGreater(len(found), 10)

    def test_database_synced(self) -> None:
        """With ``synchronous = FULL``, a crash loses no commit."""
        for seed in range(10):
            disk = SimulatedDisk(random.Random(seed))
            database = disk.database("/db")
            database.execute("CREATE TABLE t (x)")
            database.execute("PRAGMA synchronous = FULL")
            database.execute("BEGIN")
            database.execute("INSERT INTO t VALUES (1)")
            database.execute("COMMIT")
            disk.crash()
            self.assertEqual(len(disk.database("/db").execute("SELECT * FROM t").fetchall()), 1)

    def test_database_read_error(self) -> None:
        """A failed read rolls back the whole transaction, as in SQLite."""
        disk = SimulatedDisk(random.Random(1))
        database = disk.database("/db")
        database.execute("CREATE TABLE t (x)")
        database.execute("BEGIN")
        database.execute("INSERT INTO t VALUES (1)")
        disk.fail_next("select", errno.EIO)
        self.assertRaises(sqlite3.OperationalError, database.execute, "SELECT * FROM t")
        self.assertFalse(database.in_transaction)
        self.assertEqual(database.execute("SELECT * FROM t").fetchall(), [])

    def test_inspection_bypasses_faults(self) -> None:
        """The simulator's own inspection neither triggers nor consumes a pending fault."""
        disk = SimulatedDisk(random.Random(1))
        database = disk.database("/db")
        disk.fail_next("select", errno.EIO)
        with disk.failures_suspended():
            self.assertEqual(database.execute("SELECT 1").fetchall(), [(1,)])
        self.assertRaises(sqlite3.OperationalError, database.execute, "SELECT 1")

    def test_kill_loses_nothing(self) -> None:
        """Killing a process loses no writes, synced or not."""
        disk = SimulatedDisk(random.Random(1))
        disk.create("/a").pwrite([b"x"], 0)
        disk.kill()
        self.assertEqual(read_file(disk, "/a"), b"x")

    def test_same_seed(self) -> None:
        """The same seed gives the same crash outcome."""

        def run(seed: int) -> list[tuple[str, bytes]]:
            disk = SimulatedDisk(random.Random(seed))
            for name in "abcdef":
                disk.create(f"/{name}").pwrite([name.encode() * 5000], 0)
            disk.crash()
            return [(name, read_file(disk, f"/{name}")) for name in disk.names("/")]

        self.assertEqual([run(seed) for seed in range(20)], [run(seed) for seed in range(20)])


class FaultTests(SynchronousTestCase):
    """Injected disk faults."""

    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1), capacity_bytes=1000)

    def test_full(self) -> None:
        """A full disk fails with ENOSPC, and accepts writes again once a file is removed."""
        first, second = self.disk.create("/a"), self.disk.create("/b")
        first.pwrite([bytes(900)], 0)
        self.assertEqual(self.disk.space("/"), (1000, 100))
        refused = self.assertRaises(OSError, second.pwrite, [bytes(101)], 0)
        self.assertEqual(refused.errno, errno.ENOSPC)
        first.pwrite([b"over"], 0)
        self.disk.remove("/a")
        second.pwrite([bytes(1000)], 0)
        self.assertEqual(self.disk.space("/"), (1000, 0))

    def test_replace_on_full_disk(self) -> None:
        """A replacement that runs out of space keeps the old contents and leaves no temporary
        file.
        """
        replace_file(self.disk, "/a", b"one")
        self.assertRaises(OSError, replace_file, self.disk, "/a", bytes(1000))
        self.disk.fail_next("datasync", errno.ENOSPC)
        self.assertRaises(OSError, replace_file, self.disk, "/a", b"two")
        self.assertEqual((self.disk.names("/"), read_file(self.disk, "/a")), (["a"], b"one"))

    def test_database_on_full_disk(self) -> None:
        """Databases use disk space; as the disk fills, checkpoints fail first and then commits."""
        self.disk.capacity_bytes = 1 << 30
        database = self.disk.database("/db")
        insert, write_back = "INSERT INTO t VALUES (zeroblob(99999))", "PRAGMA wal_checkpoint"
        database.execute("CREATE TABLE t (x)")
        self.disk.capacity_bytes -= self.disk.space("/")[1] - PAGE_BYTES
        for statement in ("BEGIN IMMEDIATE", insert, "COMMIT"):
            database.execute(statement)
        self.assertRaisesRegex(sqlite3.OperationalError, "full", database.execute, write_back)
        self.disk.create("/a").pwrite([b"x"], 0)
        for statement in ("BEGIN IMMEDIATE", insert):
            database.execute(statement)
        self.assertRaisesRegex(sqlite3.OperationalError, "full", database.execute, "COMMIT")
        self.assertEqual(database.execute("SELECT count(*) FROM t").fetchone(), (1,))
        self.disk.capacity_bytes += 200_000
        database.execute(write_back)
        self.assertLess(self.disk.space("/")[1], 110_000)

    def test_fail_next(self) -> None:
        """A fault injected with ``fail_next`` happens once."""
        self.disk.fail_next("create", errno.EROFS)
        refused = self.assertRaises(OSError, self.disk.create, "/a")
        self.assertEqual(refused.errno, errno.EROFS)
        self.disk.create("/a")

    def failed_sync(self) -> SimulatedFile:
        """Return ``/a`` after a failed sync: the cache has two new sectors, and the disk has the
        old contents.
        """
        self.disk.capacity_bytes = 3 * SECTOR_BYTES
        replace_file(self.disk, "/a", b"kept")
        file = self.disk.open("/a", writable=True)
        file.pwrite([b"lost" * 20], 0)
        file.pwrite([b"lost"], SECTOR_BYTES)
        self.disk.fail_next("datasync", errno.EIO)
        self.assertRaises(OSError, file.datasync)
        return file

    def test_failed_sync(self) -> None:
        """Data that failed to sync stays visible, even to later processes, but is never written and
        vanishes with the cache.
        """
        self.failed_sync().datasync()
        self.disk.kill()
        shown = read_file(self.disk, "/a")
        self.assertEqual((shown[:8], shown[SECTOR_BYTES:]), (b"lostlost", b"lost"))
        self.disk.open("/a").uncache()
        self.assertEqual(read_file(self.disk, "/a"), b"kept".ljust(len(shown), b"\0"))

    def test_failed_sync_and_power(self) -> None:
        """After a failed sync, a power cut keeps only synced data and the whole sectors that were
        rewritten later.
        """
        self.failed_sync()
        self.disk.crash()
        self.assertEqual(read_file(self.disk, "/a"), b"kept")
        file = self.failed_sync()
        file.pwrite([b"new"], SECTOR_BYTES + 4)
        file.uncache()  # dirty data stays cached
        self.assertEqual(file.pread(10, SECTOR_BYTES), b"lostnew")
        file.datasync()
        self.disk.crash()
        self.assertEqual(
            read_file(self.disk, "/a"), b"kept".ljust(SECTOR_BYTES, b"\0") + b"lostnew"
        )

    def test_bad_reads_and_bits(self) -> None:
        """A flipped bit changes the data silently, and an unreadable file raises OSError."""
        replace_file(self.disk, "/a", b"abc")
        self.disk.flip_bits("/a", 1)
        self.assertEqual(read_file(self.disk, "/a"), b"acc")
        self.disk.fail_reads("/a")
        self.assertRaises(OSError, read_file, self.disk, "/a")

    def test_wipe(self) -> None:
        """A wiped disk is empty."""
        replace_file(self.disk, "/a", b"abc")
        self.disk.wipe()
        self.assertEqual(self.disk.names("/"), [])
        self.assertEqual(self.disk.space("/"), (1000, 1000))
