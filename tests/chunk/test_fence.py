"""Tests for the fence, which rejects commands from former leaders."""

from __future__ import annotations

import errno
import random
from itertools import product
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk import fence as fence_module
from filegrid.chunk.fence import Fence
from filegrid.errors import DiskFailed, IntegrityError, StaleEpoch, UnsupportedVersion
from filegrid.model import Epoch
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import read_file, replace_file


class FenceTests(SynchronousTestCase):
    """Tests for the admission and persistence of epochs."""

    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/d")
        self.disk.create("/d/node").close()
        self.fence = self.load()

    def load(self) -> Fence:
        fence = Fence(self.disk, "/d/fence")
        fence.load()
        return fence

    def obey(self, lineage: int, epoch: int) -> bool:
        admitted = self.fence.admit(lineage, Epoch(epoch))
        self.fence.store()
        return admitted

    def test_rejects_lower_epochs(self) -> None:
        """A higher epoch must be stored, an equal one is accepted, and a lower one is rejected."""
        self.assertTrue(self.obey(1, 5))
        self.assertFalse(self.fence.admit(1, Epoch(5)))
        self.assertRaises(StaleEpoch, self.fence.admit, 1, Epoch(4))
        self.assertTrue(self.obey(2, 1))  # the lineage takes precedence over the epoch
        self.assertRaises(StaleEpoch, self.fence.admit, 1, Epoch(9))

    def test_survives_any_crash(self) -> None:
        """A stored fence still rejects older epochs after a crash."""
        for epoch in range(1, 20):
            self.obey(1, epoch)
            self.disk.crash()
            self.fence = self.load()
            self.assertEqual(self.fence.highest, (1, epoch))
            self.assertRaises(StaleEpoch, self.fence.admit, 1, Epoch(epoch - 1))

    def test_crash_while_storing(self) -> None:
        """A crash during a store leaves the old fence or the new one, even on a full disk."""
        for operations, seed, is_full in product(range(12), range(10), (False, True)):
            self.disk = SimulatedDisk(random.Random(seed))
            self.disk.make_folders("/d")
            self.disk.create("/d/node").close()
            self.fence = self.load()
            self.obey(1, 1)
            self.fence.admit(1, Epoch(2))
            if is_full:
                self.disk.capacity_bytes = len(read_file(self.disk, "/d/fence"))
            self.disk.cut_power_after(operations)
            try:
                self.fence.store()
                allowed = {2}
            except DiskFailed:
                allowed = {1, 2}
            self.disk.crash()
            self.assertIn(self.load().highest[1], allowed)
        self.assertEqual(allowed, {2})

    def test_failed_store(self) -> None:
        """After a failed store, the next command at that epoch triggers another store."""
        self.disk.fail_next("datasync", errno.EIO)
        self.assertTrue(self.fence.admit(1, Epoch(1)))
        self.assertRaises(DiskFailed, self.fence.store)
        self.assertTrue(self.obey(1, 1))
        self.assertFalse(self.fence.admit(1, Epoch(1)))

    def test_damage(self) -> None:
        """Corruption of any byte of the fence file raises an error that suggests a fix."""
        self.obey(1, 1)
        for offset in range(len(read_file(self.disk, "/d/fence"))):
            self.disk.flip_bits("/d/fence", offset)
            refused = self.assertRaises(IntegrityError, self.load)
            self.assertIn("move this file aside", str(refused))
            self.disk.flip_bits("/d/fence", offset)
        replace_file(self.disk, "/d/fence", b"")
        self.assertRaises(IntegrityError, self.load)

    def test_newer_version(self) -> None:
        """A fence file in a newer format raises UnsupportedVersion."""
        with mock.patch.object(fence_module, "_FORMAT_VERSION", 2):
            self.obey(1, 1)
        self.assertIn("format 2", str(self.assertRaises(UnsupportedVersion, self.load)))
