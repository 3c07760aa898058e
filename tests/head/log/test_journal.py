"""Tests for :mod:`filegrid.head.log.journal`."""

from __future__ import annotations

import errno
import random
import struct
from collections.abc import Sequence
from contextlib import closing
from unittest import mock

from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial import unittest

from filegrid.errors import DiskFailed, IntegrityError, NoSpace, UnsupportedVersion
from filegrid.formats import LOG
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.journal import Journal, LogSizes
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import read_file

FOLDER = "/node/log"
FIRST = f"{FOLDER}/{1:020}.journal"


def entries(first: int, last: int, epoch: int = 1) -> list[EncodedEntry]:
    command = journal.Command(barrier=journal.Barrier(leader="head-1"))
    return [
        EncodedEntry.of(journal.Entry(epoch=epoch, index=index, command=command))
        for index in range(first, last + 1)
    ]


def write(disk: SimulatedDisk, path: str, data: bytes) -> None:
    """Replace the file's contents with `data` and sync it."""
    with closing(disk.open(path, writable=True)) as file:
        file.truncate(0)
        file.pwrite([data], 0)
        file.datasync()


class JournalTestCase(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.sizes = LogSizes()

    def filled(self, *groups: Sequence[EncodedEntry]) -> Journal:
        log = Journal.open(self.disk, FOLDER, self.sizes)
        for group in groups:
            log.append(group)
        return log

    def small_segments(self) -> None:
        """Make segments so small that one group fills each."""
        self.sizes = LogSizes(segment_bytes=64)

    def assertHolds(self, log: Journal, first: int, last: int) -> None:
        self.assertEqual((log.first_index, log.last_index), (first, last))
        self.assertEqual([one.index for one in log.read(first, 1000)], [*range(first, last + 1)])


class Appending(JournalTestCase):
    def test_empty(self) -> None:
        """A new log is empty."""
        log = Journal.open(self.disk, FOLDER)
        self.assertHolds(log, 1, 0)
        self.assertEqual((log.last_epoch, log.read(1, 1)), (0, []))

    def test_append(self) -> None:
        """Appended entries survive a power loss and can be read from any index."""
        self.filled(entries(1, 3), entries(4, 4), entries(5, 9, epoch=2))
        self.disk.crash()
        log = Journal.open(self.disk, FOLDER)
        self.assertHolds(log, 1, 9)
        self.assertEqual([one.index for one in log.read(2, 4)], [2, 3, 4, 5])
        self.assertEqual(log.read(10, 5), [])
        self.assertEqual(log.last_epoch, 2)
        self.assertEqual([one.epoch for one in log.read(4, 2)], [1, 2])
        log.append(entries(10, 10, epoch=2))
        self.assertHolds(log, 1, 10)

    def test_segments(self) -> None:
        """A new segment starts when one is full, and all segments are read as one log."""
        self.small_segments()
        self.filled(entries(1, 3), entries(4, 4), entries(5, 6))
        self.disk.crash()
        self.assertEqual(len(self.disk.names(FOLDER)), 3)
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 6)

    def test_level_raised(self) -> None:
        """An entry that raises the feature level starts a segment that the first release rejects.
        Before that entry, and after it is truncated, the first release can read the whole log.
        """
        raised = journal.Command(raise_level=journal.RaiseLevel(level=2))
        entry = EncodedEntry.of(journal.Entry(epoch=1, index=4, command=raised))
        log = self.filled(entries(1, 3), [entry, *entries(5, 5)], entries(6, 7))
        self.assertEqual(self.versions(), [1, 2])
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 7)
        log.truncate_from(4)
        log.append(entries(4, 5))
        self.assertEqual(self.versions(), [1, 1])
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 5)

    def test_level_raised_in_an_empty_segment(self) -> None:
        """The level can be raised in an empty segment, as left by a snapshot installation or a
        truncation.
        """
        raised = journal.Command(raise_level=journal.RaiseLevel(level=2))
        log = self.filled()
        log.begin_at(8)
        log.append([EncodedEntry.of(journal.Entry(epoch=1, index=8, command=raised))])
        self.assertEqual(self.versions(), [2])
        log.truncate_from(8)
        self.assertEqual(self.versions(), [1])
        log.append(
            [EncodedEntry.of(journal.Entry(epoch=1, index=8, command=raised)), *entries(9, 9)]
        )
        log.append(entries(10, 11))
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 8, 11)
        self.assertEqual(self.versions(), [2])

    def versions(self) -> list[int]:
        """Return the format version in each segment's header."""
        headers = [read_file(self.disk, f"{FOLDER}/{name}") for name in self.disk.names(FOLDER)]
        return [int.from_bytes(header[6:8], "big") for header in headers]

    def test_gap(self) -> None:
        """Appending an entry that leaves a gap in the indexes violates an invariant."""
        self.assertRaises(AssertionError, self.filled(entries(1, 3)).append, entries(5, 5))

    def test_failed_sync(self) -> None:
        """After a failed sync the log rejects all further writes (R16)."""
        log = self.filled(entries(1, 3))
        self.disk.fail_next("datasync", errno.EIO)
        self.assertRaises(DiskFailed, log.append, entries(4, 4))
        self.assertEqual(log.last_index, 3)
        self.assertRaises(DiskFailed, log.append, entries(4, 4))
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 3)

    def test_started_after_failed_sync(self) -> None:
        """After a failed sync, the next start does not trust the page cache: it drops a torn group
        and rewrites a complete one. Later appends survive a crash too.
        """
        for last_index, is_torn in ((3, True), (4, False)):
            self.setUp()
            log = self.filled(entries(1, 3))
            self.disk.fail_next("datasync", errno.EIO)
            self.assertRaises(DiskFailed, log.append, entries(4, 4))
            self.disk.kill()
            if is_torn:
                with closing(self.disk.open(FIRST, writable=True)) as file:
                    file.truncate(file.size() - 1)
            log = Journal.open(self.disk, FOLDER)
            self.assertHolds(log, 1, last_index)
            log.append(entries(last_index + 1, 6, epoch=2))
            self.disk.crash()
            self.assertHolds(Journal.open(self.disk, FOLDER), 1, 6)

    def test_unwritten_is_unreadable(self) -> None:
        """If the disk cannot read back data that it failed to write, the copy in the page cache is
        saved.
        """
        log = self.filled(entries(1, 3))
        self.disk.fail_next("datasync", errno.EIO)
        self.assertRaises(DiskFailed, log.append, entries(4, 4))
        self.disk.kill()
        self.disk.fail_next("pread", errno.EIO)
        Journal.open(self.disk, FOLDER)
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 4)

    def test_unreadable_and_torn(self) -> None:
        """A torn copy in the page cache does not replace an unreadable segment."""
        self.filled(entries(1, 3)).close()
        with closing(self.disk.open(FIRST, writable=True)) as file:
            file.truncate(file.size() - 1)
        self.disk.fail_next("pread", errno.EIO)
        self.assertRaises(DiskFailed, Journal.open, self.disk, FOLDER)

    def test_earlier_release_continued_after_failed_sync(self) -> None:
        """If an earlier release appended after data that never reached the disk, that data is saved
        from the page cache.
        """
        log = self.filled(entries(1, 3))
        self.disk.fail_next("datasync", errno.EIO)
        self.assertRaises(DiskFailed, log.append, entries(4, 20))
        self.disk.kill()
        with mock.patch.object(SimulatedDisk, "settle"):
            Journal.open(self.disk, FOLDER).append(entries(21, 40))
        self.disk.kill()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 40)
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 40)

    def test_full_disk(self) -> None:
        """A failed write is as final as a failed sync, because part of it may be on disk."""
        log = self.filled(entries(1, 3))
        self.disk.fail_next("pwrite", errno.ENOSPC)
        self.assertRaises(NoSpace, log.append, entries(4, 4))
        self.assertRaises(DiskFailed, log.append, entries(4, 4))

    @settings(max_examples=50, deadline=None, database=None)
    @given(st.integers(0, 2**32), st.integers(1, 60), st.sampled_from([64, 300, 1 << 20]))
    def test_power_loss(self, seed: int, operations: int, segment_bytes: int) -> None:
        """After a power loss at any point, the log has all acknowledged entries and at most one
        more group.
        """
        sizes = LogSizes(segment_bytes=segment_bytes, ahead_bytes=150)
        rng = random.Random(seed)
        disk = SimulatedDisk(rng)
        disk.make_folders(FOLDER)
        disk.cut_power_after(operations)
        acknowledged = attempted = 0
        try:
            log = Journal.open(disk, FOLDER, sizes)
            while True:
                attempted = acknowledged + rng.randint(1, 4)
                log.append(entries(acknowledged + 1, attempted))
                acknowledged = attempted
                if rng.random() < 0.5:
                    log.preallocate()
                if rng.random() < 0.2:
                    log.compact_below(rng.randint(1, acknowledged + 1))
        except DiskFailed:
            disk.crash()
        log = Journal.open(disk, FOLDER)
        self.assertIn(log.last_index, (acknowledged, attempted))
        self.assertHolds(log, log.first_index, log.last_index)
        log.append(entries(log.last_index + 1, log.last_index + 1))


class Preallocation(JournalTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.sizes = LogSizes(ahead_bytes=1000)
        self.log = self.filled(entries(1, 3))
        self.end = self.size()

    def size(self) -> int:
        return len(read_file(self.disk, FIRST))

    def test_written_over(self) -> None:
        """Groups overwrite the preallocated space without growing the file, and startup trims the
        rest.
        """
        self.assertEqual([self.log.preallocate() for _ in range(2)], [True, False])
        self.log.append(entries(4, 5))
        self.assertEqual(self.size(), self.end + 1000)
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 5)
        self.assertLess(self.size(), self.end + 1000)

    def test_within_the_segment(self) -> None:
        """No space is preallocated beyond the segment's size limit."""
        self.sizes = LogSizes(ahead_bytes=1000, segment_bytes=1000)
        self.assertFalse(self.filled(entries(4, 4)).preallocate())

    def test_next_segment(self) -> None:
        """A segment that ends early because the level is raised drops its preallocated zeros, which
        would look like corruption.
        """
        self.log.preallocate()
        raised = journal.Command(raise_level=journal.RaiseLevel(level=2))
        self.log.append([EncodedEntry.of(journal.Entry(epoch=1, index=4, command=raised))])
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 4)

    def test_truncated(self) -> None:
        """Preallocation does not bring back truncated entries."""
        self.log.preallocate()
        self.log.append(entries(4, 9))
        self.log.truncate_from(3)
        self.log.append(entries(3, 3, epoch=2))
        self.log.preallocate()
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 3)

    def test_disk_full(self) -> None:
        """The log keeps working if there is no space to preallocate."""
        self.disk.fail_next("pwrite", errno.ENOSPC)
        self.assertFalse(self.log.preallocate())
        self.log.append(entries(4, 4))
        self.assertHolds(self.log, 1, 4)

    def test_failed_sync(self) -> None:
        """A failed sync of preallocated space is as final as a failed sync of a group (R16)."""
        self.disk.fail_next("datasync", errno.ENOSPC)
        self.assertRaises(NoSpace, self.log.preallocate)
        self.assertRaises(DiskFailed, self.log.append, entries(4, 4))

    def test_unwritten_is_unreadable(self) -> None:
        """The copy in the page cache is saved even if it ends with preallocated zeros."""
        self.disk.fail_next("datasync", errno.EIO)
        self.assertRaises(DiskFailed, self.log.preallocate)
        self.disk.kill()
        self.disk.fail_next("pread", errno.EIO)
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 3)

    def test_closed(self) -> None:
        """A closed log does not preallocate, since another process may own the folder by then."""
        self.log.close()
        self.assertEqual((self.log.preallocate(), self.size()), (False, self.end))


class Damage(JournalTestCase):
    def test_torn_anywhere(self) -> None:
        """A last group that is torn at any byte is dropped, and earlier groups are kept (R3)."""
        self.filled(entries(1, 2), entries(3, 4))
        end = len(read_file(self.disk, FIRST))
        self.filled(entries(5, 6))
        whole = read_file(self.disk, FIRST)
        for cut in range(end, len(whole)):
            for tail in (b"", bytes(len(whole) - cut)):
                write(self.disk, FIRST, whole[:cut] + tail)
                log = Journal.open(self.disk, FOLDER)
                self.assertHolds(log, 1, 4)
        log.append(entries(5, 5, epoch=2))
        self.disk.crash()
        self.assertHolds(Journal.open(self.disk, FOLDER), 1, 5)

    def test_last_group_damaged_anywhere(self) -> None:
        """A last group that is corrupt at any byte, as after reordered partial writes, is
        dropped.
        """
        self.filled(entries(1, 2))
        end = len(read_file(self.disk, FIRST))
        self.filled(entries(3, 4))
        whole = read_file(self.disk, FIRST)
        for place in range(end, len(whole)):
            write(self.disk, FIRST, whole)
            self.disk.flip_bits(FIRST, place, 0x55)
            self.assertHolds(Journal.open(self.disk, FOLDER), 1, 2)

    def test_damaged_before(self) -> None:
        """Corruption anywhere before the last group raises an error, and nothing is truncated
        (R3).
        """
        self.filled(entries(1, 2), entries(3, 4))
        end = len(read_file(self.disk, FIRST))
        self.filled(entries(5, 6))
        whole = read_file(self.disk, FIRST)
        for place in range(end):
            write(self.disk, FIRST, whole)
            self.disk.flip_bits(FIRST, place, 0x55)
            error = self.assertRaises(IntegrityError, Journal.open, self.disk, FOLDER)
            self.assertIn("the log is damaged at byte", str(error))
        self.assertEqual(len(read_file(self.disk, FIRST)), len(whole))

    def test_damaged_segment(self) -> None:
        """Only the last segment may end early; a short or missing earlier segment is corruption."""
        self.small_segments()
        self.filled(entries(1, 2), entries(3, 4), entries(5, 6))
        second = f"{FOLDER}/{3:020}.journal"
        whole = read_file(self.disk, second)
        write(self.disk, second, whole[:-1])
        self.assertRaises(IntegrityError, Journal.open, self.disk, FOLDER)
        self.disk.remove(second)
        self.assertRaises(IntegrityError, Journal.open, self.disk, FOLDER)

    def test_renamed_segment(self) -> None:
        """A segment whose file name does not match its first index is corrupt."""
        self.filled(entries(1, 2))
        self.disk.rename(FIRST, f"{FOLDER}/{9:020}.journal")
        self.assertRaises(IntegrityError, Journal.open, self.disk, FOLDER)

    def test_torn_header(self) -> None:
        """A segment whose first write was torn is discarded."""
        self.small_segments()
        self.filled(entries(1, 2), entries(3, 4))
        second = f"{FOLDER}/{3:020}.journal"
        whole = read_file(self.disk, second)
        for cut in range(len(whole)):
            if not self.disk.exists(second):
                self.disk.create(second).close()
            write(self.disk, second, whole[:cut])
            self.assertHolds(Journal.open(self.disk, FOLDER), 1, 2)

    def test_read_damage(self) -> None:
        """Corruption that occurs after the log was opened is detected on read."""
        log = self.filled(entries(1, 2))
        self.disk.flip_bits(FIRST, 100)
        self.assertRaises(IntegrityError, log.read, 1, 9)

    def test_newer(self) -> None:
        """A log from a newer release is rejected with an error that names its format version
        (R24).
        """
        self.filled(entries(1, 2))
        header = struct.pack(">6sHQ", b"FGJRNL", LOG.newest + 1, 1)
        write(self.disk, FIRST, header + blake3(header).digest(16))
        error = self.assertRaises(UnsupportedVersion, Journal.open, self.disk, FOLDER)
        self.assertIn(f"version {LOG.newest + 1}", str(error))


class Truncation(JournalTestCase):
    def test_compact(self) -> None:
        """Compaction removes whole segments, never one that is still needed nor the last."""
        self.small_segments()
        log = self.filled(entries(1, 2), entries(3, 4), entries(5, 6))
        log.compact_below(2)
        self.assertHolds(log, 1, 6)
        log.compact_below(4)
        self.assertHolds(log, 3, 6)
        self.assertRaises(IntegrityError, log.read, 2, 1)
        log.compact_below(100)
        self.assertHolds(log, 5, 6)
        self.disk.crash()
        log = Journal.open(self.disk, FOLDER)
        self.assertHolds(log, 5, 6)
        log.append(entries(7, 7))
        self.assertHolds(log, 5, 7)

    def test_truncate(self) -> None:
        """The log can be truncated at any index, including within a group."""
        for segment_bytes in (64, 1 << 20):
            self.sizes = LogSizes(segment_bytes=segment_bytes)
            for index in range(1, 9):
                self.disk = SimulatedDisk(random.Random(1))
                log = self.filled(entries(1, 3), entries(4, 4), entries(5, 7))
                log.truncate_from(index)
                kept = min(index - 1, 7)
                self.assertHolds(log, 1, kept)
                log.append(entries(kept + 1, kept + 2, epoch=2))
                self.disk.crash()
                again = Journal.open(self.disk, FOLDER)
                self.assertHolds(again, 1, kept + 2)
                self.assertEqual(again.read(kept + 1, 1)[0].epoch, 2)

    def test_truncate_leaves_groups(self) -> None:
        """Truncation keeps the remaining entries in their original groups, so that reads stay
        fast.
        """
        log = self.filled(*(entries(first, first + 9) for first in range(1, 100, 10)))
        log.truncate_from(96)
        self.assertEqual(read_file(self.disk, FIRST).count(b"FGgp"), 10)
        log.truncate_from(91)
        self.assertEqual(read_file(self.disk, FIRST).count(b"FGgp"), 9)
        self.assertHolds(log, 1, 90)

    def test_truncate_after_compaction(self) -> None:
        """A compacted log keeps its starting index when all remaining entries are truncated."""
        self.small_segments()
        log = self.filled(entries(1, 2), entries(3, 4))
        log.compact_below(3)
        log.truncate_from(3)
        self.disk.crash()
        log = Journal.open(self.disk, FOLDER)
        self.assertHolds(log, 3, 2)
        log.append(entries(3, 3))
        self.assertHolds(log, 3, 3)
