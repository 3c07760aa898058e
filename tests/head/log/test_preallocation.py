"""Tests for :mod:`filegrid.head.log.preallocation`."""

from __future__ import annotations

import errno

from filegrid.errors import DiskFailed
from filegrid.head.log.journal import MAX_ZEROS_BYTES, LogSizes, segment_path
from filegrid.head.log.preallocation import Preallocator
from filegrid.storage.disk import read_file
from tests.head.log.test_head_log import HeadLogTestCase, entries, message


class Preallocation(HeadLogTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.sizes = LogSizes(ahead_bytes=3 * MAX_ZEROS_BYTES)
        self.restart()
        self.ahead = Preallocator(self.log)
        self.accept(message(0, 0, entries(1, 1)))
        self.ahead.tick()

    def steps(self) -> int:
        """Return the number of preallocation steps that have been written."""
        return len(read_file(self.disk, segment_path("/node/log", 1))) // MAX_ZEROS_BYTES

    def test_idle(self) -> None:
        """Space is preallocated once no entry has arrived between two ticks."""
        self.accept(message(1, 1, entries(2, 2)))
        self.ahead.tick()
        self.assertEqual(self.steps(), 0)
        self.ahead.tick()
        self.assertEqual(self.steps(), 3)

    def test_yields_to_entries(self) -> None:
        """An entry waits for at most one preallocation step; the other steps run when the log is
        next idle.
        """
        self.threads.stepped = True
        self.ahead.tick()
        answer = self.begin(message(1, 1, entries(2, 2)))
        for _ in range(2):
            self.threads.step("journal")
        self.assertTrue(self.successResultOf(answer).accepted)
        self.assertEqual(self.steps(), 1)
        self.threads.stepped = False
        for _ in range(2):
            self.ahead.tick()
        self.assertEqual(self.steps(), 3)

    def test_low_space(self) -> None:
        """Preallocation is suspended while the disk is nearly full (R22)."""
        for has_ample_space, steps in ((False, 0), (True, 3)):
            self.patch(self.log, "has_ample_space", has_ample_space.__bool__)
            self.ahead.tick()
            self.assertEqual(self.steps(), steps)

    def test_disk_fails(self) -> None:
        """A failed sync during preallocation stops the head (R16)."""
        self.disk.fail_next("datasync", errno.EIO)
        self.ahead.tick()
        self.assertEqual([type(one) for one in self.fatal], [DiskFailed])
