"""Tests for small chunks in segments: group commit, crashes, faults, damage and compaction."""

from __future__ import annotations

import contextlib  # trial gives a module-level `suppress` a special meaning
import errno
import os
import random
import threading
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk import record
from filegrid.chunk.record import HEADER_BYTES
from filegrid.chunk.segments import SEGMENT_BYTES
from filegrid.chunk.store import Store
from filegrid.errors import (
    DiskFailed,
    GridError,
    IntegrityError,
    InvalidRequest,
    NoSpace,
    NoSuchChunk,
    UnsupportedVersion,
)
from filegrid.hashing import ChunkHasher
from filegrid.model import BLOCK_BYTES, Chunk, Digest
from filegrid.runtime import Bytes, Disk
from filegrid.simulation.machine.disk import SimulatedDisk, SimulatedFile
from filegrid.storage.disk import RealDisk, RealFile
from tests.chunk.contract import FOLDER, ORIGIN, StoreContract, chunk_id, content, put

FIRST = f"{FOLDER}/segments/0000000000000001"
ALL = 1 << 30


def _digest(data: bytes) -> Digest:
    hasher = ChunkHasher()
    hasher.update(data)
    return hasher.digest()


class SmallChunks(StoreContract):
    """The store's contract tests, applied to small chunks."""

    small_bytes = 1 << 20
    chunk_file = "segments/0000000000000001"

    def test_batches(self) -> None:
        """Each chunk of a batch is stored once; an id in use, even in the same batch, is
        rejected.
        """
        store, _ = self.load()
        known = put(store, 1, b"abc")
        parts = []
        for number, length in enumerate((0, 5, 4096, 3 * BLOCK_BYTES, 7), 2):
            data = content(length)
            chunk = Chunk(id=chunk_id(number), length=length, digest=_digest(data))
            parts.append((chunk, ORIGIN, data))
        self.assertEqual(store.store(parts[:3]), [None] * 3)
        twice = [(known, ORIGIN, b"abc"), *parts[2:], parts[4]]
        errors = store.store(twice)
        self.assertEqual([error is None for error in errors], [False, False, True, True, False])
        self.assertEqual({type(error) for error in errors}, {type(None), InvalidRequest})
        store, found = self.load()
        self.assertEqual(sorted(found), [known, *(chunk for chunk, _, _ in parts)])
        for chunk, _, data in parts:
            store.verify(chunk)
            self.assertEqual(store.read(chunk, 0, chunk.length), data)


class RealDiskSegmentTests(SmallChunks):
    """Segment tests on the real file system."""

    def setUp(self) -> None:
        self.disk = RealDisk()
        self.folder = str(Path(self.mktemp()).absolute())


class SimulatedDiskSegmentTests(SmallChunks):
    """Segment tests on the simulated disk."""

    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.folder = FOLDER


del StoreContract, SmallChunks


def open_store(
    disk: Disk, folder: str = FOLDER, segment_bytes: int = SEGMENT_BYTES
) -> tuple[Store, dict[int, Chunk]]:
    """Open a store as at node startup, and return it with its chunks by number."""
    rng = random.Random(1)
    store = Store(disk, folder, grid_id="g", reserve_bytes=0, segment_bytes=segment_bytes, rng=rng)
    return store, {int.from_bytes(chunk.id[8:], "big"): chunk for chunk in store.load()}


class SegmentCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.store, _ = open_store(self.disk)

    def fill(self, numbers: Sequence[int], length: int = 3000) -> list[Chunk]:
        return [put(self.store, number, content(length)) for number in numbers]

    def place(self, chunk: Chunk) -> int:
        """Return the offset of the chunk's data in the first segment."""
        file, offset = self.store.locate(chunk.id)
        self.assertEqual(f"{FOLDER}/{file}", FIRST)
        return offset

    def small_segments(self, length: int) -> None:
        self.store, _ = open_store(self.disk, segment_bytes=length)

    def compact(self) -> list[Chunk]:
        """Compact until no work is left, and return the chunks that were found damaged."""
        damaged: list[Chunk] = []
        more, steps = True, 0
        while more:
            more, found = self.store.compact(4000)
            damaged += [chunk for chunk in found if chunk not in damaged]
            steps += 1
            self.assertLess(steps, 1000)
        return damaged

    def names(self) -> list[str]:
        return self.disk.names(f"{FOLDER}/segments")


class _SlowFile(RealFile):
    """A file whose first record sync blocks until the test releases it."""

    def __init__(self, fd: int, disk: _SlowDisk) -> None:
        super().__init__(fd)
        self._disk = disk

    def pwrite_synced(self, pieces: Sequence[Bytes], offset: int) -> None:
        self.pwrite(pieces, offset)
        self.datasync()

    def datasync(self) -> None:
        self._disk.syncs += 1
        if self._disk.syncs == 2:  # the first sync is the header's
            self._disk.syncing.set()
            self._disk.go_on.wait(10)
        super().datasync()


class _SlowDisk(RealDisk):
    def __init__(self) -> None:
        self.syncs = 0
        self.syncing = threading.Event()
        self.go_on = threading.Event()

    def create(self, path: str) -> RealFile:
        plain = super().create(path)
        return _SlowFile(os.dup(plain.fileno()), self)


class GroupTests(SynchronousTestCase):
    """Tests for group commit."""

    def test_writes_share_one_sync(self) -> None:
        """Writes that arrive during a sync form the next group and share one sync."""
        disk = _SlowDisk()
        store, _ = open_store(disk, str(Path(self.mktemp()).absolute()))
        threads = [
            threading.Thread(target=put, args=(store, number, content(100)))
            for number in range(1, 8)
        ]
        threads[0].start()
        self.assertTrue(disk.syncing.wait(10))
        for thread in threads[1:]:
            thread.start()
        small = store._small
        while len(small._waiting) < len(threads) - 1:
            threading.Event().wait(0.001)
        disk.go_on.set()
        for thread in threads:
            thread.join(10)
        self.assertEqual(disk.syncs, 3)  # the header, the first chunk, the six others
        for number in range(1, 8):
            self.assertIn(chunk_id(number), small)


class CrashTests(SegmentCase):
    """Crashes at every step."""

    def crash_after(self, operations: int, seed: int, *, settled: int) -> bool:
        """Cut the power after `operations` disk operations; return whether the write finished."""
        disk = SimulatedDisk(random.Random(seed))
        store, _ = open_store(disk)
        for number in range(1, settled + 1):
            put(store, number, content(1000))
        disk.cut_power_after(operations)
        try:
            sealed = put(store, 9, content(3000))
        except DiskFailed:
            sealed = None
        disk.crash()
        store, found = open_store(disk)
        self.assertEqual(store.damaged, [])
        self.assertEqual([one for one in range(1, 9) if one in found], [*range(1, settled + 1)])
        if sealed is not None:
            self.assertIn(9, found)
        for chunk in found.values():
            store.verify(chunk)
        self.assertEqual(open_store(disk)[1], found)  # this time from the index
        return sealed is not None

    def test_every_step(self) -> None:
        """A crash leaves a chunk whole or absent, and never loses a sealed chunk (R16)."""
        for settled in (0, 1, 3):
            operations = 0
            while True:
                sealed = [self.crash_after(operations, seed, settled=settled) for seed in range(25)]
                if all(sealed):
                    break
                self.assertFalse(any(sealed))
                operations += 1
            self.assertGreaterEqual(operations, 2)

    def test_crash_during_recovery(self) -> None:
        """A crash at any step of crash recovery loses no chunk."""
        for operations in range(40):
            disk = SimulatedDisk(random.Random(operations))
            store, _ = open_store(disk)
            for number in (1, 2, 3):
                put(store, number, content(1000))
            disk.crash()
            disk.cut_power_after(operations)
            with contextlib.suppress(GridError):
                open_store(disk)
            disk.crash()
            store, found = open_store(disk)
            self.assertEqual(sorted(found), [1, 2, 3])
            for chunk in found.values():
                store.verify(chunk)

    def test_compaction(self) -> None:
        """A crash at every step of a compaction loses no chunk."""
        self.small_segments(9000)
        for operations in range(60):
            disk = SimulatedDisk(random.Random(operations))
            self.store, _ = open_store(disk, segment_bytes=9000)
            kept = self.fill([1, 2, 3, 4, 5, 6, 7])[::3]
            for number in (2, 3, 5, 6):
                self.store.remove(chunk_id(number))
            disk.cut_power_after(operations)
            with contextlib.suppress(DiskFailed):
                self.compact()
            disk.crash()
            store, found = open_store(disk, segment_bytes=9000)
            self.assertEqual(store.damaged, [])
            for chunk in kept:
                self.assertIn(chunk, found.values())
                store.verify(chunk)

    def test_compaction_in_steps(self) -> None:
        """A crash during incremental compaction on a nearly full disk loses no chunk."""
        for operations in range(120):
            disk = SimulatedDisk(random.Random(operations))
            self.store, _ = open_store(disk, segment_bytes=33_000)
            chunks = self.fill(range(1, 26))
            disk.capacity_bytes -= disk.space("/")[1] - 20_000
            for chunk in chunks[::2]:
                self.store.remove(chunk.id)
            disk.cut_power_after(operations)
            with contextlib.suppress(DiskFailed):
                self.compact()
            disk.crash()
            for _ in range(2):
                self.store, found = open_store(disk, segment_bytes=33_000)
                self.assertEqual(self.store.damaged, [])
                for chunk in chunks[1::2]:
                    self.assertIn(chunk, found.values())
                    self.store.verify(chunk)
                self.compact()


class FaultTests(SegmentCase):
    """Disks that fill up and fail."""

    def test_failed_group(self) -> None:
        """A failed group is dropped without a retry, earlier chunks stay, and a new segment
        starts.
        """
        (kept,) = self.fill([1])
        for operation, code, kind in (
            ("datasync", errno.EIO, DiskFailed),
            ("datasync", errno.ENOSPC, NoSpace),
            ("pwrite", errno.ENOSPC, NoSpace),
            ("pwrite", errno.EIO, DiskFailed),
            ("create", errno.EROFS, DiskFailed),
            ("sync_folder", errno.EIO, DiskFailed),
        ):
            if operation in ("create", "sync_folder"):  # these occur only for a new segment
                self.disk.fail_next("pwrite", errno.EIO)
                self.assertRaises(DiskFailed, put, self.store, 2, b"abc")
            self.disk.fail_next(operation, code)
            self.assertRaises(kind, put, self.store, 2, b"abc")
            self.assertRaises(NoSuchChunk, self.store.header, chunk_id(2))
            if operation == "datasync":
                self.assertNotEqual(put(self.store, 3, b"abc").length, 0)
                self.assertNotEqual(self.store.locate(chunk_id(3))[0], FIRST[len(FOLDER) + 1 :])
                self.store.remove(chunk_id(3))
        self.store.verify(kept)
        put(self.store, 2, b"abc")
        self.disk.crash()
        store, found = open_store(self.disk)
        self.assertEqual({1, 2}, set(found) - {3})  # a removal is not synced
        store.verify(kept)

    def test_killed_after_failed_sync(self) -> None:
        """If the server is killed before rolling back a failed sync, only synced chunks are
        loaded.
        """
        (kept,) = self.fill([1])
        self.disk.fail_next("datasync", errno.EIO)
        self.disk.fail_next("truncate", errno.EIO)
        self.assertRaises(DiskFailed, put, self.store, 2, b"abc")
        self.disk.kill()
        store, found = open_store(self.disk)
        self.assertEqual(set(found), {1})
        self.disk.crash()
        store, found = open_store(self.disk)
        self.assertEqual(set(found), {1})
        store.verify(kept)

    def test_brief_unmount(self) -> None:
        """Writes succeed after a remount, although the files that were open are now invalid."""
        (kept,) = self.fill([1])
        self.disk.unmount(FOLDER)
        self.assertRaises(DiskFailed, put, self.store, 2, b"abc")
        self.disk.mount(FOLDER)
        self.fill([2])
        self.disk.unmount(FOLDER)
        self.disk.mount(FOLDER)
        self.fill([3])
        store, found = open_store(self.disk)
        self.assertEqual(set(found), {1, 2, 3})
        store.verify(kept)

    def test_failed_sync_fails_group(self) -> None:
        """A failed sync fails every write in the group."""
        contents: list[record.Content] = []

        def gather(given: Sequence[record.Content]) -> list[GridError | None]:
            contents.extend(given)
            return [None]

        for number in (1, 2):
            writer = self.store.begin(chunk_id(number), ORIGIN, 10)
            writer.write([b"abc"])
            writer.hash(b"abc")
            with mock.patch.object(writer, "_commit", gather):
                writer.seal()
        self.fill([3])
        self.disk.fail_next("datasync", errno.EIO)
        errors = self.store._small.write(contents)
        self.assertEqual([type(error) for error in errors], [DiskFailed, DiskFailed])
        self.assertEqual(self.store._small.write(contents), [None, None])

    def test_reload_blocks_writers(self) -> None:
        """Writers are blocked while the folder is reloaded, as after a disk returns."""
        (first,) = self.fill([1])
        names, writers = self.disk.names, []

        def write() -> None:
            self.fill([2])

        def begin_to_write(path: str) -> list[str]:
            found = names(path)
            if path.endswith("/segments"):
                writers.append(writer := threading.Thread(target=write))
                writer.start()
                writer.join(0.2)
                self.assertTrue(writer.is_alive())
            return found

        with mock.patch.object(self.disk, "names", begin_to_write):
            self.assertEqual(self.store.load(), [first])
        writers[0].join()
        self.assertEqual(sorted(open_store(self.disk)[1]), [1, 2])

    def test_reserve(self) -> None:
        """Space is reserved for the writers of small chunks too."""
        self.disk.capacity_bytes = 5000
        first = self.store.begin(chunk_id(1), ORIGIN, 4000)
        self.assertRaises(NoSpace, self.store.begin, chunk_id(2), ORIGIN, 4000)
        first.discard()
        self.store.begin(chunk_id(2), ORIGIN, 4000)

    def test_missing_disk(self) -> None:
        """A missing disk is reported as a disk failure, not as a lost chunk (R20)."""
        (chunk,) = self.fill([1])
        self.disk.wipe()
        self.assertRaises(DiskFailed, self.store.read, chunk, 0, 1)
        self.assertRaises(DiskFailed, self.store.verify, chunk)


class DamageTests(SegmentCase):
    """Tests that corruption in one record does not affect its neighbours."""

    def test_flipped_bits(self) -> None:
        """One flipped bit anywhere in a record is found, and found in that record alone."""
        before, chunk, after = self.fill([1, 2, 3])
        at, start = self.place(chunk), self.place(before) + 3000 + 32
        start += -start % record.ALIGN_BYTES
        for offset in (start, start + 5, start + 17, start + 30, at - 1, at, at + 2999, at + 3031):
            self.disk.flip_bits(FIRST, offset)
            self.assertRaises(IntegrityError, self.store.verify, chunk)
            self.store.verify(before)
            self.store.verify(after)
            self.disk.flip_bits(FIRST, offset)
        self.store.verify(chunk)

    def test_quarantine(self) -> None:
        """A damaged record is durably copied to quarantine, and its neighbours are intact."""
        before, chunk, after = self.fill([1, 2, 3])
        self.disk.flip_bits(FIRST, self.place(chunk) + 7)
        self.store.quarantine(chunk.id, "it rots")
        self.disk.crash()
        store, found = open_store(self.disk)
        self.assertEqual(found, {1: before, 3: after})
        store.verify(before)
        store.verify(after)
        with closing(self.disk.open(f"{FOLDER}/quarantine/{chunk.id.hex()}")) as aside:
            self.assertIn(content(3000)[8:], aside.pread(aside.size(), 0))

    def test_unreadable(self) -> None:
        """An unreadable record can still be quarantined and stored again."""
        (chunk,) = self.fill([1])
        self.disk.fail_reads(FIRST)
        self.assertRaises(IntegrityError, self.store.verify, chunk)
        for operation in ("create", "pwrite"):
            self.disk.fail_next(operation, errno.EIO)
            self.store.quarantine(chunk.id, "it cannot be read")
        self.store.tidy()
        self.assertEqual(self.disk.names(f"{FOLDER}/quarantine"), [chunk.id.hex()])
        put(self.store, 1, content(3000))

    def test_unreadable_at_a_start(self) -> None:
        """Chunks that are unreadable at one startup are found at the next."""
        chunks = self.fill(range(1, 9))
        pread = SimulatedFile.pread
        for first in (0, HEADER_BYTES, self.place(chunks[4])):

            def hiccup(file: SimulatedFile, length: int, offset: int, first: int = first) -> bytes:
                if offset + length > first:
                    raise OSError(errno.EIO, "")
                return pread(file, length, offset)

            with mock.patch.object(SimulatedFile, "pread", hiccup):
                store, found = open_store(self.disk)
                for chunk in found.values():
                    store.remove(chunk.id)
                while store.compact(ALL)[0]:
                    pass
            left = {number for number in range(1, 9) if number not in found}
            self.assertEqual(set(open_store(self.disk)[1]), left)

    def test_damage_before_the_last_group(self) -> None:
        """A corrupt record header in an unindexed segment loses only that chunk."""
        chunks = self.fill([1, 2, 3, 4])
        self.disk.flip_bits(FIRST, self.place(chunks[1]) - 3)
        self.assertEqual(sorted(open_store(self.disk)[1]), [1, 3, 4])

    def test_header_rots(self) -> None:
        """The segment header has two copies; if both are corrupt, the segment is skipped but
        kept.
        """
        chunks = self.fill([1, 2])
        self.disk.flip_bits(FIRST, 20)
        store, found = open_store(self.disk)
        self.assertEqual(sorted(found), [1, 2])
        store.verify(chunks[0])
        self.disk.flip_bits(FIRST, HEADER_BYTES // 2 + 20)
        self.assertEqual(open_store(self.disk)[1], {})
        self.assertTrue(self.disk.exists(FIRST))

    def test_index_rots(self) -> None:
        """A segment whose index is damaged is read record by record."""
        self.small_segments(9000)
        self.fill([1, 2, 3])
        open_store(self.disk, segment_bytes=9000)
        with closing(self.disk.open(FIRST)) as file:
            size = file.size()
        for offset in (size - 1, size - 20, size - 40, size - 300):
            self.disk.flip_bits(FIRST, offset)
            self.assertEqual(sorted(open_store(self.disk, segment_bytes=9000)[1]), [1, 2, 3])
            with closing(self.disk.open(FIRST)) as file:
                self.assertEqual(file.size(), size)  # the index was rewritten

    def test_record_within_a_record(self) -> None:
        """A record embedded in a chunk's data is never parsed as a record."""
        (first,) = self.fill([1], 1000)
        with closing(self.disk.open(FIRST)) as file:
            copied = file.pread(file.size() - HEADER_BYTES, HEADER_BYTES)
        put(self.store, 2, bytes(64 - self.align()) + copied)
        self.fill([3])
        self.disk.flip_bits(FIRST, self.place(first) + 1000 + 32 + 32)
        self.disk.flip_bits(FIRST, HEADER_BYTES + 1)
        self.assertEqual(sorted(open_store(self.disk)[1])[-1:], [3])
        self.assertNotIn(1, open_store(self.disk)[1])

    def align(self) -> int:
        """Return the offset of the next chunk's data from a record alignment boundary."""
        (probe,) = self.fill([8], 0)
        place = self.place(probe) % record.ALIGN_BYTES
        self.store.remove(probe.id)
        return place

    def test_newer_version(self) -> None:
        """A segment in a newer format raises an error that names its file (R24)."""
        with mock.patch.object(record, "VERSION", record.VERSION + 1):
            self.fill([1])
        refused = self.assertRaises(UnsupportedVersion, open_store, self.disk)
        self.assertIn(FIRST, str(refused))


class CompactionTests(SegmentCase):
    """Tests that compaction reclaims space."""

    def test_space(self) -> None:
        """Mostly empty segments are deleted, and their live chunks remain readable."""
        self.small_segments(30_000)
        chunks = self.fill(range(1, 41))
        self.assertGreater(len(self.names()), 3)
        kept = chunks[::5]
        for chunk in chunks:
            if chunk not in kept:
                self.store.remove(chunk.id)
        used = self.disk.space("/")[1]
        with closing(self.store.open_reader(kept[0])) as reader:
            self.assertEqual(self.compact(), [])
            self.assertEqual(reader.pread(3000, 0), content(3000))  # from a deleted file
        self.assertLessEqual(len([name for name in self.names() if "." not in name]), 2)
        self.assertGreater(self.disk.space("/")[1], used + 60_000)
        for store in (self.store, open_store(self.disk, segment_bytes=30_000)[0]):
            for chunk in kept:
                store.verify(chunk)
        self.assertEqual(len(open_store(self.disk, segment_bytes=30_000)[1]), len(kept))

    def test_removals_survive(self) -> None:
        """Removals survive a kill, and a reused id resolves to the new chunk."""
        self.fill([1, 2])
        self.store.remove(chunk_id(1))
        put(self.store, 1, b"abc")
        self.store.remove(chunk_id(2))
        self.disk.kill()
        store, found = open_store(self.disk)
        self.assertEqual([(number, one.length) for number, one in found.items()], [(1, 3)])
        store.verify(found[1])

    def test_removed_while_it_moves(self) -> None:
        """A chunk that is removed during its move does not come back."""
        chunks = self.fill([1, 2])
        self.store, _ = open_store(self.disk)
        write = self.store._small._write

        def remove_first(waiting: object) -> list[GridError | None]:
            self.store.remove(chunks[0].id)
            return write(waiting)  # type: ignore[arg-type]  # passed on as it came

        with mock.patch.object(self.store._small, "_write", remove_first):
            self.store.compact(ALL)
        self.assertRaises(NoSuchChunk, self.store.header, chunks[0].id)
        self.compact()
        self.assertEqual(sorted(open_store(self.disk)[1]), [2])

    def test_full_as_it_moves(self) -> None:
        """Failing to record a removal does not affect the other chunks of the same group."""
        chunks = self.fill([1, 2])
        self.store, _ = open_store(self.disk)
        datasync = SimulatedFile.datasync

        def remove_first(file: SimulatedFile) -> None:
            datasync(file)
            self.store.remove(chunks[0].id)
            self.disk.fail_next("create", errno.ENOSPC)

        with mock.patch.object(SimulatedFile, "datasync", remove_first):
            self.store.compact(ALL)
        self.store.verify(chunks[1])
        self.assertRaises(NoSuchChunk, self.store.header, chunks[0].id)

    def test_damage_is_not_moved(self) -> None:
        """A corrupt record is reported and not moved; its segment is deleted after quarantine."""
        chunks = self.fill([1, 2, 3])
        self.store, _ = open_store(self.disk)
        self.disk.flip_bits(FIRST, self.place(chunks[1]) + 7)
        self.assertEqual(self.compact(), [chunks[1]])
        self.assertGreater(self.place(chunks[1]), 0)
        self.store.quarantine(chunks[1].id, "it rots")
        self.assertEqual(self.compact(), [])
        self.assertFalse(self.disk.exists(FIRST))
        self.store.verify(chunks[0])
        self.store.verify(chunks[2])

    def nearly_full(self, free_bytes: int, count: int = 55) -> tuple[list[Chunk], list[Chunk]]:
        """Fill the disk up to `free_bytes`, remove half the chunks, and return (kept, removed)."""
        self.small_segments(33_000)
        chunks = self.fill(range(1, count + 1))
        used = self.disk.capacity_bytes - self.disk.space("/")[1]
        self.disk.capacity_bytes = used + free_bytes
        for chunk in chunks[::2]:
            self.store.remove(chunk.id)
        return chunks[1::2], chunks[::2]

    def free(self) -> int:
        return self.disk.space("/")[1]

    def test_full_disk(self) -> None:
        """A nearly full disk reclaims the space of removed chunks, even in the active segment."""
        kept, removed = self.nearly_full(20_000)
        self.assertEqual(self.compact(), [])
        self.assertGreater(self.free(), 20_000 + 0.8 * 3000 * len(removed))
        for chunk in kept:
            self.store.verify(chunk)
        _, found = open_store(self.disk, segment_bytes=33_000)
        self.assertCountEqual(found.values(), kept)

    def test_step_uses_half_of_free_space(self) -> None:
        """A compaction step uses at most half of the free space, whatever its budget."""
        self.nearly_full(30_000)
        least = [self.free()]
        pwrite = SimulatedFile.pwrite

        def watched(file: SimulatedFile, pieces: Sequence[Bytes], offset: int) -> None:
            pwrite(file, pieces, offset)
            least.append(self.free())

        more = True
        with mock.patch.object(SimulatedFile, "pwrite", watched):
            while more:
                least = [before := self.free()]
                more, _ = self.store.compact(ALL)
                self.assertGreaterEqual(min(least), before // 2 - HEADER_BYTES)

    def test_no_free_space(self) -> None:
        """On a full disk, compaction truncates segments first and then reclaims the rest."""
        kept, removed = self.nearly_full(0, 255)
        for _ in range(10):
            self.compact()
        self.assertGreater(self.free(), 0.8 * 3000 * len(removed))
        for chunk in kept:
            self.store.verify(chunk)

    def test_a_move_fails(self) -> None:
        """A chunk that could not be moved stays in place and is moved by the next compaction."""
        kept, removed = self.nearly_full(20_000)
        for operation in ("pwrite", "datasync", "truncate", "open", "create"):
            self.store.compact(4000)
            self.disk.fail_next(operation, errno.EIO)
            with contextlib.suppress(DiskFailed):
                self.compact()
        self.compact()
        self.assertGreater(self.free(), 20_000 + 0.8 * 3000 * len(removed))
        for chunk in kept:
            self.store.verify(chunk)

    def test_read_while_it_moves(self) -> None:
        """An open reader follows a moved chunk instead of reporting damage."""
        kept, _ = self.nearly_full(20_000)
        readers = [self.store.open_reader(chunk) for chunk in kept]
        small = self.store._small
        place = small.open(kept[0].id)
        self.compact()
        with mock.patch.object(small, "open", side_effect=[place, small.open(kept[0].id)]):
            self.assertEqual(self.store.header(kept[0].id).chunk.length, 3000)
        for reader in readers:
            with closing(reader):
                self.assertEqual(reader.pread(10, 7), content(3000)[7:17])
                self.assertEqual(len(reader.block_digests()), 32)

    def test_matches_dictionary_model(self) -> None:
        """The store matches a dictionary model under random operations."""
        self.small_segments(20_000)
        for seed in range(8):
            rng = random.Random(seed)
            self.disk = SimulatedDisk(random.Random(seed))
            self.store, _ = open_store(self.disk, segment_bytes=20_000)
            model: dict[int, Chunk] = {}
            for _ in range(150):
                number = rng.randrange(1, 30)
                action = rng.random()
                if action < 0.5 and number not in model:
                    model[number] = put(self.store, number, rng.randbytes(rng.randrange(4000)))
                elif action < 0.8 and number in model:
                    del model[number]
                    if action < 0.75:
                        self.store.remove(chunk_id(number))
                    else:
                        self.store.quarantine(chunk_id(number), "by chance")
                elif action < 0.95:
                    self.store.compact(rng.randrange(10_000))
                else:
                    self.disk.kill()
                    self.store, found = open_store(self.disk, segment_bytes=20_000)
                    self.assertEqual(found, model)
            for chunk in model.values():
                self.store.verify(chunk)
