"""Tests for recovering the state of a head whose log is corrupt."""

from __future__ import annotations

import random
from contextlib import closing
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.journal import Journal, LogSizes
from filegrid.head.recovery.lineage import LOG, STATE
from filegrid.head.recovery.survivor import catch_up
from filegrid.head.state.namespace import Namespace
from filegrid.levels import LATEST
from filegrid.model import digest_of, digest_over
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import ChunkRef
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.head.entries import Driver, publication

ENTRIES = 10
APPLIED = 5


class DamagedLogs(SynchronousTestCase):
    def short(self, driver: Driver, path: str) -> bytes:
        """Create an inline file whose data is its own path, and return its content id."""
        data, content_id = path.encode(), driver.new_id()
        more: dict[str, Any] = {
            "size": len(data),
            "digest": digest_over([digest_of(data)]),
            "data": data,
            "data_digest": digest_of(data),
            "most_replicas": 3,
        }
        driver.once(publish=publication(path, content_id, [], **more))
        return content_id

    def saved(
        self, damaged_index: int, offset: int, segment_bytes: int = 1
    ) -> tuple[int, bytes | None]:
        """Corrupt one byte of the segment named `damaged_index`, then recover the head.

        Each segment holds one entry unless `segment_bytes` allows more. Return the last recovered
        index and the data of the inline file that the last applied entry created.
        """
        disk, driver = SimulatedDisk(random.Random(1)), Driver()
        disk.make_folders("/head")
        driver.does(raise_level=journal.RaiseLevel(level=LATEST))
        driver.make("/3")
        short = self.short(driver, "/short")
        self.assertEqual(len(driver.log), APPLIED)
        while len(driver.log) < ENTRIES:
            driver.make(f"/{len(driver.log)}")
        log = Journal.open(disk, f"/head/{LOG}", LogSizes(segment_bytes=segment_bytes))
        for entry in driver.log:
            log.append([EncodedEntry.of(entry)])
        with closing(disk.database(f"/head/{STATE}")) as database:
            Namespace(database).apply(driver.log[:APPLIED])
        disk.flip_bits(f"/head/{LOG}/{damaged_index:020}.journal", offset)
        index = catch_up(disk, "/head")[0].index
        with closing(disk.database(f"/head/{STATE}")) as database:
            return index, Namespace(database).data_of(short, 0)

    def test_damage_before_applied_index(self) -> None:
        """Corruption in an entry that was already applied does not prevent replay of later
        entries.
        """
        for offset in (0, 40, 60):
            self.assertEqual(self.saved(2, offset), (ENTRIES, b"/short"))

    def test_in_a_long_segment(self) -> None:
        """Entries after the corruption in the same segment are recovered, since most logs have few
        segments.
        """
        for offset in (0, 40, 60):
            self.assertEqual(self.saved(3, offset, 1 << 20), (ENTRIES, b"/short"))

    def test_damage_at_applied_index(self) -> None:
        """Later entries are replayed only if the last applied entry is intact, since otherwise they
        cannot be matched to the state.
        """
        self.assertEqual(self.saved(APPLIED, 0), (ENTRIES, b"/short"))
        for offset in (40, 60):
            self.assertEqual(self.saved(APPLIED, offset), (APPLIED, None))

    def test_flushed_later(self) -> None:
        """An inline file or a copy whose data the log has lost is recovered if a later entry
        flushed it to chunk servers. Other such files are reported as missing.
        """
        disk, driver = SimulatedDisk(random.Random(1)), Driver()
        disk.make_folders("/head")
        driver.does(raise_level=journal.RaiseLevel(level=LATEST))
        short = [self.short(driver, name) for name in ("/stored", "/copied", "/lost")]
        driver.make("/last")
        applied = len(driver.log)
        copy = driver.copy("/copied", target="/copy").node.content_id
        settle = journal.Settle(replication=3)
        for content_id, name in ((short[0], b"/stored"), (copy, b"/copied")):
            ref = ChunkRef(id=driver.new_id(), length=len(name), digest=digest_of(name))
            settle.settled.add(content_id=content_id, chunk=ref)
        driver.once(settle=settle)
        kept = self.short(driver, "/kept")
        log = Journal.open(disk, f"/head/{LOG}", LogSizes(segment_bytes=1))
        first = applied - len(short)
        together = [driver.log[first - 1 : applied - 1]]  # written as one group
        for group in [[one] for one in driver.log[: first - 1]] + together:
            log.append([EncodedEntry.of(entry) for entry in group])
        for entry in driver.log[applied - 1 :]:
            log.append([EncodedEntry.of(entry)])
        with closing(disk.database(f"/head/{STATE}")) as database:
            Namespace(database).apply(driver.log[:applied])
        disk.flip_bits(f"/head/{LOG}/{first:020}.journal", 60)
        catch_up(disk, "/head")
        with closing(disk.database(f"/head/{STATE}")) as database:
            state = Namespace(database)
            ids = [state.manifest(one, 0, 1)[0][0].id for one in (*short, copy, kept)]
            registers = state.registers()
        stored = [one.chunk.id for one in settle.settled]
        self.assertEqual(ids, [stored[0], short[1], short[2], stored[1], b""])
        self.assertEqual((registers.inline_contents, registers.inline_bytes), (1, 5))
        self.assertEqual(registers.chunks, 4)

    def test_on_both_sides(self) -> None:
        """Unflushed inline data is recovered from both before and after the corruption."""
        disk, driver = SimulatedDisk(random.Random(1)), Driver()
        disk.make_folders("/head")
        driver.does(raise_level=journal.RaiseLevel(level=LATEST))
        short = [self.short(driver, name) for name in ("/before", "/damaged", "/behind")]
        log = Journal.open(disk, f"/head/{LOG}")
        for entry in driver.log:
            log.append([EncodedEntry.of(entry)])
        with closing(disk.database(f"/head/{STATE}")) as database:
            Namespace(database).apply(driver.log)
        segment = log._segments[-1]
        disk.flip_bits(segment.path, segment.group_with(len(driver.log) - 1)[1] + 60)
        catch_up(disk, "/head")
        with closing(disk.database(f"/head/{STATE}")) as database:
            found = [Namespace(database).data_of(one, 0) for one in short]
        self.assertEqual(found, [b"/before", None, b"/behind"])

    def test_damage_after_applied_index(self) -> None:
        """Entries up to the corruption are applied."""
        for offset in (0, 40, 60):
            self.assertEqual(self.saved(8, offset), (7, b"/short"))
