"""What can be saved of a head whose log is damaged."""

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
        """Make a file that has its path as its contents; the id of these."""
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
        """Up to which entry, where a byte of the segment is damaged that begins with one, and has
        no other unless it may be longer; and a short file that came with the last one that was
        applied."""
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

    def test_before_the_state_ends(self) -> None:
        """The state has what was applied, and the log goes on from there."""
        for offset in (0, 40, 60):
            self.assertEqual(self.saved(2, offset), (ENTRIES, b"/short"))

    def test_in_a_long_segment(self) -> None:
        """Most logs have few: what follows the damage in the same one is whole as well."""
        for offset in (0, 40, 60):
            self.assertEqual(self.saved(3, offset, 1 << 20), (ENTRIES, b"/short"))

    def test_where_the_state_ends(self) -> None:
        """Whether what follows belongs to it nobody can tell, but where its last entry is whole."""
        self.assertEqual(self.saved(APPLIED, 0), (ENTRIES, b"/short"))
        for offset in (40, 60):
            self.assertEqual(self.saved(APPLIED, offset), (APPLIED, None))

    def test_settled_later(self) -> None:
        """A short file whose contents the log has lost is there all the same, where they were on
        chunk servers by the end of it; so is its copy, and others are said to be missing."""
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
        together = [driver.log[first - 1 : applied - 1]]  # written at once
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
        """Short files that still waited are found before the damage as well as behind it."""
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

    def test_behind_it(self) -> None:
        """What the log has before the damage is applied."""
        for offset in (0, 40, 60):
            self.assertEqual(self.saved(8, offset), (7, b"/short"))
