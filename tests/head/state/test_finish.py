"""Tests for reconciling the log with the database at startup, and for writing the database to
disk.
"""

from __future__ import annotations

import errno
import random
import sqlite3
from contextlib import closing
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import DiskFailed, IntegrityError, NoSpace
from filegrid.head.log.corruption import as_corruption, as_fatal_error, diagnose
from filegrid.head.log.state_transfer import reconcile_log
from filegrid.head.state import namespace
from filegrid.model import Identity, Role
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.data_folder import DataFolder
from tests.head.entries import Driver


class Interrupted(SynchronousTestCase):
    """A snapshot installation was interrupted. A marker file holds the snapshot's last index."""

    def start(self, marker: bytes, log_epoch: int = 0) -> mock.Mock:
        """Reconcile a state applied up to index 900, in epoch 5, with a log that ends at 700.

        If `log_epoch` is given, the log is longer and its entry 900 has that epoch.
        """
        disk = SimulatedDisk(random.Random(1))
        identity = Identity("g", Role.HEAD, "head-1")
        folder = DataFolder.open(
            disk, "/data", identity=identity, create=True, rng=random.Random(1)
        )
        if marker:
            disk.create(folder.within("taking-in-state")).pwrite([marker], 0)
        state, journal = mock.Mock(), mock.Mock(last_index=700)
        state.registers.return_value = mock.Mock(applied_index=900, applied_epoch=5)
        if log_epoch:
            journal = mock.Mock(first_index=1, last_index=1000)
            journal.read.return_value = [mock.Mock(epoch=log_epoch)]
        reconcile_log(disk, folder, journal, state)
        return journal

    def test_snapshot_installed(self) -> None:
        """The log restarts just after the installed snapshot."""
        self.start(b"900").begin_at.assert_called_once_with(901)

    def test_entries_of_deposed_leader(self) -> None:
        """Uncommitted entries from a deposed leader are discarded."""
        self.start(b"900", log_epoch=4).begin_at.assert_called_once_with(901)
        self.start(b"900", log_epoch=5).begin_at.assert_not_called()

    def test_lost(self) -> None:
        """Without a matching marker, a log that ends before the state is corrupt (R3)."""
        for marker in (b"", b"500"):
            self.assertRaises(IntegrityError, self.start, marker)


class TemporaryFiles(SynchronousTestCase):
    def test_removed(self) -> None:
        """Temporary files left by snapshot transfers are removed at startup."""
        disk, rng = SimulatedDisk(random.Random(1)), random.Random(1)
        identity = Identity("g", Role.HEAD, "head-1")
        folder = DataFolder.open(disk, "/data", identity=identity, create=True, rng=rng)
        names = disk.names("/data")
        for name in ("incoming-state", "outgoing-state-head-2"):
            disk.create(folder.within(name)).pwrite([b"x"], 0)
        state, journal = mock.Mock(), mock.Mock(first_index=1, last_index=0)
        state.registers.return_value = mock.Mock(applied_index=0)
        reconcile_log(disk, folder, journal, state)
        self.assertEqual(disk.names("/data"), names)


class Quota(SynchronousTestCase):
    def test_explained(self) -> None:
        """SQLite reports an exceeded quota as a disk I/O error. The head names the quota and does
        not advise removing the data directory.
        """
        disk = SimulatedDisk(random.Random(1))
        identity = Identity("g", Role.HEAD, "head-1")
        folder = DataFolder.open(
            disk, "/data", identity=identity, create=True, rng=random.Random(1)
        )
        found = as_corruption(sqlite3.OperationalError("disk I/O error"))
        assert found is not None
        self.assertEqual(diagnose(disk, folder, found).what, found.what)  # the error was transient
        disk.starved = True
        # the disk cannot be probed
        self.assertEqual(diagnose(disk, folder, found).what, found.what)
        disk.starved = False
        disk.quota_bytes = 0
        self.assertIsInstance(diagnose(disk, folder, found), NoSpace)
        for error in (found, diagnose(disk, folder, found)):
            self.assertIn("quota", str(error))
            self.assertNotIn("folder", str(error))

    def test_full(self) -> None:
        """The error for a full disk names the data directory and the fix."""
        disk = SimulatedDisk(random.Random(1))
        identity = Identity("g", Role.HEAD, "head-1")
        rng = random.Random(1)
        folder = DataFolder.open(disk, "/data", identity=identity, create=True, rng=rng)
        with closing(sqlite3.connect(":memory:")) as database:
            database.execute("PRAGMA max_page_count = 1")
            with self.assertRaises(sqlite3.OperationalError) as caught:
                database.execute("CREATE TABLE one (id)")
        error = diagnose(disk, folder, as_fatal_error(caught.exception))
        self.assertIsInstance(error, NoSpace)
        self.assertRegex(str(error), "^/data: the disk is full; free or add disk space")


class Checkpoints(SynchronousTestCase):
    """SQLite's write-ahead log is checkpointed as the state changes."""

    def setUp(self) -> None:
        self.patch(namespace, "WRITE_BACK_ROWS", 100)
        self.disk = SimulatedDisk(random.Random(1))
        self.driver = Driver(self.disk.database("/state"))

    def fill(self, files: int) -> None:
        for number in range(files):
            self.driver.put(f"/{number}", self.driver.new_chunk())
            if self.driver.namespace.needs_write_back:
                self.driver.namespace.write_back()

    def test_survives(self) -> None:
        """A power loss loses only the changes since the last checkpoint."""
        self.fill(100)
        applied_index = self.driver.namespace.applied_index
        self.disk.crash()
        left = namespace.Namespace(self.disk.database("/state")).applied_index
        self.assertGreater(left, applied_index - 50)

    def test_failed_sync(self) -> None:
        """A failed sync during a checkpoint raises at once, which stops the head (R16)."""
        self.disk.fail_next("datasync", errno.EIO)
        with self.assertRaises(sqlite3.OperationalError) as caught:
            self.fill(100)
        self.assertIsInstance(as_corruption(caught.exception), DiskFailed)
