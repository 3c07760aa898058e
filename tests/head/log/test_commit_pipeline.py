"""Tests for :mod:`filegrid.head.log.commit_pipeline`."""

from __future__ import annotations

import contextlib
import errno
import random
import sqlite3
import traceback
from collections.abc import Iterable, Sequence
from itertools import count, repeat
from unittest.mock import Mock

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.logger import capturedLogs
from twisted.trial import unittest

from filegrid.errors import Busy, DiskFailed, GridError, NoSpace, NoSuchPath, NotLeader, Unavailable
from filegrid.head.log import commit_pipeline as ledger_module
from filegrid.head.log import state_executor
from filegrid.head.log.commit_pipeline import CommitPipeline
from filegrid.head.log.head_log import FOLLOWER_BATCH_SECONDS, HeadLog
from filegrid.head.log.journal import Journal, LogSizes
from filegrid.head.log.state_executor import LONG_TURN_SECONDS, NO_SPACE_RETRY_SECONDS, SLOW_SECONDS
from filegrid.head.state import namespace
from filegrid.head.state.commands import is_cheap
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.view import NamespaceView
from filegrid.model import Epoch
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.head.manual_threads import SteppedThreads, runtime_of


class LedgerTestCase(unittest.SynchronousTestCase):
    """A head that is its own majority: what is durable is committed."""

    def setUp(self) -> None:
        # So that tests step all that is done.
        self.patch(state_executor, "is_cheap", lambda _: False)
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/node")
        self.clock = Clock()
        self.sizes = LogSizes()
        self.fatal: list[GridError] = []
        self.groups: list[list[int]] = []
        self.start(epoch=1)
        self.propose(create_grid=journal.CreateGrid(grid_id="g", lineage=1))
        self.session = self.propose(client="ann", open_session=wire.OpenSession()).session
        self.groups.clear()

    def start(self, *, epoch: int) -> None:
        self.threads = SteppedThreads()
        self.journal = Journal.open(self.disk, "/node/log", self.sizes)
        self.namespace = Namespace(self.disk.database("/node/names.db"))
        runtime = runtime_of(self.clock, self.disk, self.threads)
        self.log = HeadLog(
            runtime,
            self.journal,
            self.namespace,
            on_applied=self.on_applied,
            on_fatal=self.fatal.append,
        )
        self.majority = True
        self.log.moved = self.count
        self.successResultOf(Deferred.fromCoroutine(self.log.start()))
        self.ledger = CommitPipeline(runtime, self.log, epoch=Epoch(epoch), node="head-1")
        started = Deferred.fromCoroutine(self.ledger.start())
        self.clock.advance(0)
        self.successResultOf(started)

    def count(self) -> None:
        if self.majority:
            self.log.commit_to(self.log.position.index)

    def on_applied(
        self, entries: Sequence[journal.Entry], outcomes: Sequence[journal.Outcome]
    ) -> None:
        self.assertEqual(len(entries), len(outcomes))
        self.groups.append([entry.index for entry in entries])
        if hasattr(self, "ledger"):
            self.ledger.applied(entries, outcomes)

    def command(self, sequence: int, path: str = "") -> journal.Command:
        return journal.Command(
            client="ann",
            once=wire.Once(session=self.session, sequence=sequence),
            make_folder=wire.MakeFolder(path=path or f"/{sequence}"),
        )

    def begin(self, command: journal.Command) -> Deferred[journal.Outcome]:
        """In a turn of its own."""
        proposed = Deferred.fromCoroutine(self.ledger.propose(command))
        self.clock.advance(0)
        return proposed

    def propose(self, **change: object) -> journal.Outcome:
        command = journal.Command(**change)  # type: ignore[arg-type]  # one field of many kinds
        return self.successResultOf(self.begin(command))


class Groups(LedgerTestCase):
    def test_barrier_first(self) -> None:
        """A term begins with a barrier of its own epoch (R4)."""
        entry = self.journal.read(1, 1)[0].entry
        self.assertEqual((entry.epoch, entry.index), (1, 1))
        self.assertEqual(entry.command.barrier.leader, "head-1")
        self.assertEqual(self.log.commit_index, 3)

    def test_turn(self) -> None:
        """What comes in one turn becomes one group, also where nothing is being written."""
        proposed = [
            Deferred.fromCoroutine(self.ledger.propose(self.command(sequence)))
            for sequence in range(1, 4)
        ]
        self.clock.advance(0)
        for one in proposed:
            self.successResultOf(one)
        self.assertEqual(self.groups, [[4, 5, 6]])

    def test_group(self) -> None:
        """What comes while the log is being written becomes one group."""
        self.threads.stepped = True
        first = self.begin(self.command(1))
        others = [self.begin(self.command(sequence)) for sequence in range(2, 10)]
        self.threads.step("journal")
        self.assertNoResult(first)
        self.threads.step("state")
        self.assertEqual(self.successResultOf(first).node.path, "/1")
        self.threads.step("journal")
        self.threads.step("state")
        paths = [self.successResultOf(other).node.path for other in others]
        self.assertEqual(paths, [f"/{sequence}" for sequence in range(2, 10)])
        self.assertEqual(self.groups, [[4], [*range(5, 13)]])

    def test_pipeline(self) -> None:
        """Groups are written while those before them are applied, and applied in their order."""
        self.threads.stepped = True
        first = self.begin(self.command(1))
        second = self.begin(self.command(2))
        self.threads.step("journal")
        self.assertEqual((self.threads.waiting("journal"), self.threads.waiting("state")), (1, 1))
        self.threads.step("journal")
        third = self.begin(self.command(3))
        self.assertEqual((self.threads.waiting("journal"), self.threads.waiting("state")), (1, 1))
        self.threads.step("state")
        self.successResultOf(first)
        self.assertNoResult(second)
        self.threads.step("state")
        self.successResultOf(second)
        self.assertNoResult(third)
        self.threads.step("journal")
        self.threads.step("state")
        self.successResultOf(third)

    def test_bounded_groups(self) -> None:
        """A group ends with the entry that fills it, by number or by bytes."""
        self.patch(ledger_module, "MAX_GROUP_ENTRIES", 3)
        self.patch(ledger_module, "MAX_GROUP_BYTES", 1000)
        self.threads.stepped = True
        for sequence in range(1, 9):
            self.begin(self.command(sequence, "/" + "x" * (1000 if sequence == 6 else 10)))
        for _ in range(4):
            self.threads.step("journal")
            self.threads.step("state")
        self.assertEqual(self.groups, [[4], [5, 6, 7], [8, 9], [10, 11]])

    def test_busy(self) -> None:
        """Above a number of waiting changes callers are told when to come back (R23)."""
        self.patch(ledger_module, "MAX_WAITING", 3)
        self.threads.stepped = True
        for sequence in range(1, 5):  # one is being written, three wait
            self.begin(self.command(sequence))
        error = self.failureResultOf(self.begin(self.command(5)), Busy).value
        self.assertGreater(error.retry_after_seconds, 0)

    def test_own(self) -> None:
        """What the head itself has to log goes through though clients keep it busy: that a server
        died, or what is to be removed."""
        self.patch(ledger_module, "MAX_WAITING", 3)
        self.threads.stepped = True
        for sequence in range(1, 5):
            self.begin(self.command(sequence))
        self.assertNoResult(self.begin(journal.Command(note=journal.Note())))
        self.assertNoResult(self.begin(journal.Command(client="head-1", settle=journal.Settle())))

    def test_withdrawn(self) -> None:
        """A change whose caller has gone is not begun, unless it is on its way already."""
        self.threads.stepped = True
        first, second = self.begin(self.command(1)), self.begin(self.command(2))
        third = self.begin(self.command(3))
        for gone in (first, second):
            gone.cancel()
            self.failureResultOf(gone)
        for _ in range(2):
            self.threads.step("journal")
            self.threads.step("state")
        self.successResultOf(third)
        self.assertEqual(self.groups, [[4], [5]])
        self.assertEqual(self.namespace.stat("/1").path, "/1")

    def test_again(self) -> None:
        """A retry of a change is applied once, and gets the same answer (R10)."""
        first = self.successResultOf(self.begin(self.command(1)))
        self.assertEqual(self.successResultOf(self.begin(self.command(1))), first)
        fault = self.successResultOf(self.begin(self.command(2, "/1")))
        self.assertEqual(fault.fault.code, wire.ERROR_CODE_ALREADY_EXISTS)


class Little(LedgerTestCase):
    def test_at_once(self) -> None:
        """What few wait for is applied without another thread, as soon as a majority has it."""
        self.patch(state_executor, "is_cheap", is_cheap)
        self.patch(state_executor, "MAX_APPLIED_PER_TICK", 2)
        self.threads.stepped = True
        few = self.begin(self.command(1))
        self.threads.step("journal")
        self.successResultOf(few)
        many = [self.begin(self.command(sequence)) for sequence in range(2, 6)]
        self.threads.step("journal")  # the first of them had nobody to wait for
        self.successResultOf(many[0])
        self.threads.step("journal")
        self.successResultOf(many[2])  # which go on now, beside the last one
        self.assertNoResult(many[3])
        self.clock.advance(0)
        self.successResultOf(many[3])
        deep = self.begin(self.command(6, "/a" * 1000))
        self.threads.step("journal")
        self.assertNoResult(deep)
        self.threads.step("state")
        self.successResultOf(deep)

    def test_copy_given_up(self) -> None:
        """Nothing is applied beside another thread that still writes for a copy of the state, also
        where nobody waits for that any more."""
        self.patch(state_executor, "is_cheap", is_cheap)
        self.threads.stepped = True
        copy = Deferred.fromCoroutine(self.log.complete_database().__aenter__())
        self.threads.step("journal")  # has looked whether there is room
        copy.cancel()
        self.failureResultOf(copy)
        change = self.begin(self.command(1))
        self.threads.step("journal")
        self.assertNoResult(change)
        self.threads.step("state")
        self.threads.step("state")
        self.successResultOf(change)

    def test_committed_together(self) -> None:
        """Who asks sees it at once; other threads, and the next start, see it soon."""
        self.patch(state_executor, "HOLD_SECONDS", 0.1)
        self.patch(state_executor, "is_cheap", is_cheap)
        self.successResultOf(self.begin(self.command(1)))
        self.clock.advance(0.05)
        self.successResultOf(self.begin(self.command(2)))
        with contextlib.closing(self.disk.database("/node/names.db")) as database:
            other = NamespaceView(database)
            self.assertRaises(NoSuchPath, other.stat, "/1")
            self.clock.advance(0.05)
            self.assertEqual(other.stat("/2").path, "/2")
            self.successResultOf(self.begin(self.command(3)))
            self.assertRaises(NoSuchPath, other.stat, "/3")
            self.assertEqual(self.namespace.stat("/3").path, "/3")

    def test_more_come(self) -> None:
        """A transaction waits for entries that are on their way, but not for long, nor after the
        last of them."""
        self.patch(state_executor, "is_cheap", is_cheap)
        self.majority = False
        for sequence in (1, 2, 3):
            self.begin(self.command(sequence))
        with contextlib.closing(self.disk.database("/node/names.db")) as database:

            def written_after(index: int, seconds: float = 0) -> int:
                self.log.commit_to(index)
                self.clock.advance(seconds)
                return NamespaceView(database).registers().applied_index

            self.assertEqual(written_after(4), 3)
            self.assertEqual(written_after(4, state_executor.SHARED_SECONDS), 4)
            self.assertEqual(written_after(5), 4)
            self.assertEqual(written_after(6), 6)

    def test_not_written(self) -> None:
        """Where the disk does not take it this head ends, whoever came upon that."""
        self.patch(state_executor, "HOLD_SECONDS", 0.1)
        self.patch(state_executor, "is_cheap", is_cheap)
        for come_upon in (
            lambda: self.clock.advance(0.1),
            lambda: self.namespace.counts(),
        ):
            self.successResultOf(self.begin(self.command(1)))
            full = sqlite3.OperationalError("database or disk is full")
            self.patch(self.namespace._dispatcher, "finish", Mock(side_effect=full))
            with contextlib.suppress(Unavailable):
                come_upon()
            self.assertIsInstance(self.log.failure, NoSpace)
            self.assertEqual(self.fatal.pop(), self.log.failure)
            self.assertEqual(self.fatal, [])
            self.start(epoch=2)

    def test_failed_read(self) -> None:
        """SQLite takes a whole transaction back where a read fails in it: those who ask fail alone,
        and where it befalls the next change this head ends."""
        self.patch(state_executor, "HOLD_SECONDS", 0.1)
        self.patch(state_executor, "is_cheap", is_cheap)
        self.successResultOf(self.begin(self.command(1)))
        self.disk.fail_next("select", errno.EIO)
        self.assertRaises(sqlite3.OperationalError, self.namespace.stat, "/1")
        self.assertEqual(self.namespace.stat("/1").path, "/1")
        self.successResultOf(self.begin(self.command(2)))
        self.assertEqual(self.fatal, [])
        self.disk.fail_next("select", errno.EIO)
        self.begin(self.command(3))
        self.assertEqual(self.fatal, [self.log.failure])
        self.start(epoch=2)
        self.assertEqual(self.namespace.stat("/2").path, "/2")

    def take_long(self, waits: Iterable[int]) -> None:
        """:param waits: what the system counts."""
        self.patch(state_executor, "is_cheap", is_cheap)
        self.patch(state_executor, "count_waits", Mock(side_effect=waits))
        apply = self.namespace.apply

        def slow(entries: Sequence[journal.Entry], *, hold: bool = False) -> list[journal.Outcome]:
            self.clock.rightNow += 2 * LONG_TURN_SECONDS
            return apply(entries, hold=hold)

        self.patch(self.namespace, "apply", slow)

    def test_busy_processor(self) -> None:
        """Where others use it, to change threads does not help."""
        self.take_long(repeat(0))
        self.successResultOf(self.begin(self.command(1)))
        self.threads.stepped = True
        later = self.begin(self.command(2))
        self.threads.step("journal")
        self.successResultOf(later)

    def test_slow_disk(self) -> None:
        """Where little took long once, the thread that renews the lease does it no more (R5)."""
        self.take_long(count())
        self.successResultOf(self.begin(self.command(1)))
        self.threads.stepped = True
        later = self.begin(self.command(2))
        self.threads.step("journal")
        self.assertNoResult(later)
        self.threads.step("state")
        self.successResultOf(later)
        self.clock.advance(SLOW_SECONDS)
        again = self.begin(self.command(3))
        self.threads.step("journal")
        self.successResultOf(again)


class Times(LedgerTestCase):
    def test_log_time(self) -> None:
        """Log time advances by what has elapsed, and goes on from there in the next term (R9)."""
        self.clock.advance(2.5)
        self.successResultOf(self.begin(self.command(1)))
        self.clock.advance(1)
        self.assertEqual(self.ledger.log_time_ms, 3500)
        self.disk.crash()
        self.clock = Clock()
        self.clock.advance(1e6)
        self.start(epoch=2)
        self.assertEqual(self.ledger.log_time_ms, 2500)
        self.clock.advance(0.25)
        self.successResultOf(self.begin(self.command(2)))
        command = self.journal.read(self.journal.last_index, 1)[0].entry.command
        self.assertEqual((command.log_time_ms, command.wall_ms), (2750, 10**12))

    def test_asleep(self) -> None:
        """It stands still while the leader does not run."""
        for _ in range(10):
            self.clock.advance(1)
            self.assertEqual(self.ledger.log_time_ms, round(self.clock.seconds() * 1000))
        self.clock.advance(3600)
        self.assertLess(self.ledger.log_time_ms, 20_000)


class Restarts(LedgerTestCase):
    def test_roll_forward(self) -> None:
        """What the log has and the state has not is applied at the start (R8)."""
        self.threads.stepped = True
        lost = self.begin(self.command(1))
        self.threads.step("journal")
        self.disk.crash()
        self.assertNoResult(lost)
        self.threads.stepped = False
        self.start(epoch=2)
        self.assertEqual(self.namespace.stat("/1").path, "/1")
        self.assertEqual(self.namespace.registers().applied_epoch, 2)
        self.assertEqual(self.successResultOf(self.begin(self.command(1))).node.path, "/1")

    def test_checkpoint(self) -> None:
        """The log is cut below what was made durable without it, and nothing is lost (R8)."""
        self.sizes = LogSizes(segment_bytes=64, checkpoint_entries=20, segments=1000)
        self.start(epoch=2)
        for sequence in range(1, 31):
            self.successResultOf(self.begin(self.command(sequence)))
        self.assertGreater(self.journal.first_index, 10)
        self.disk.crash()
        self.start(epoch=3)
        self.assertEqual(len(self.namespace.list_folder("/", "", 100).nodes), 30)

    def test_no_room(self) -> None:
        """Where the disk has no room for what was applied the head goes on, and says so once: the
        log keeps it, and is cut once there is room (R22)."""
        self.patch(namespace, "WRITE_BACK_ROWS", 1)
        self.sizes = LogSizes(segment_bytes=64, checkpoint_entries=1, segments=1000)
        disk, capacity_bytes = self.disk, self.disk.capacity_bytes
        disk.capacity_bytes -= disk.space("/")[1] - 100_000
        with capturedLogs() as logs:
            self.start(epoch=2)
            for sequence in (1, 2, 3):
                self.successResultOf(self.begin(self.command(sequence)))
                self.clock.advance(NO_SPACE_RETRY_SECONDS)
            self.assertEqual((self.fatal, self.journal.first_index, len(logs)), ([], 1, 1))
            disk.capacity_bytes = capacity_bytes
            self.successResultOf(self.begin(self.command(4)))
        self.assertGreater(self.journal.first_index, 5)

    def test_long_entries(self) -> None:
        """It is cut sooner where its entries are long."""
        for segments, is_cut in ((1000, False), (4, True)):
            self.sizes = LogSizes(segment_bytes=64, checkpoint_entries=1000, segments=segments)
            self.start(epoch=segments)
            for sequence in range(segments, segments + 30):
                self.successResultOf(self.begin(self.command(sequence)))
            self.assertEqual(self.journal.first_index > 1, is_cut)


class Ends(LedgerTestCase):
    def end(self) -> None:
        self.ledger.end(NotLeader("this head leads no more"))

    def test_waiting(self) -> None:
        """What was not begun when the term ended is refused for sure; nothing more is taken."""
        self.ledger.pause()
        waiting = [self.begin(self.command(sequence)) for sequence in range(1, 4)]
        self.assertNoResult(waiting[0])
        self.end()
        for one in waiting:
            self.failureResultOf(one, NotLeader)
        self.failureResultOf(self.begin(self.command(9)), NotLeader)
        self.assertEqual(self.log.last_index, 3)
        self.successResultOf(Deferred.fromCoroutine(self.ledger.drained()))

    def test_one_error(self) -> None:
        """All are told the same, and that keeps nothing of any of them."""
        self.ledger.pause()
        waiting = [self.begin(self.command(sequence)) for sequence in range(1, 50)]
        self.end()
        waiting += [self.begin(self.command(sequence)) for sequence in range(50, 100)]
        for one in waiting:
            error = self.failureResultOf(one, NotLeader).value
            self.assertLess(len([*traceback.walk_tb(error.__traceback__)]), 10)

    def test_in_the_log(self) -> None:
        """What is in the log may yet be committed, and its callers are told no less than that."""
        self.majority = False
        change = self.begin(self.command(1))
        self.assertNoResult(change)
        self.end()
        error = self.failureResultOf(change, Unavailable).value
        self.assertNotIsInstance(error, NotLeader)
        self.assertIn("may still be committed", str(error))
        self.log.commit_to(4)  # by the next leader
        self.clock.advance(FOLLOWER_BATCH_SECONDS)
        self.assertEqual(self.namespace.stat("/1").path, "/1")

    def test_being_written(self) -> None:
        """What is on its way to the disk is in the log for all that anybody knows."""
        self.threads.stepped = True
        written, waiting = self.begin(self.command(1)), self.begin(self.command(2))
        self.end()
        self.assertNotIsInstance(self.failureResultOf(written, Unavailable).value, NotLeader)
        self.failureResultOf(waiting, NotLeader)
        drained = Deferred.fromCoroutine(self.ledger.drained())
        self.assertNoResult(drained)
        self.threads.step("journal")
        self.successResultOf(drained)
        self.assertEqual(self.log.last_index, 4)

    def test_twice(self) -> None:
        """A term ends once, whatever is said afterwards; the first reason stays."""
        self.end()
        self.ledger.end(NotLeader("another reason"))
        error = self.failureResultOf(self.begin(self.command(1)), NotLeader).value
        self.assertIn("leads no more", str(error))

    def test_pause(self) -> None:
        """Pausing finishes what was begun."""
        self.threads.stepped = True
        begun, waiting = self.begin(self.command(1)), self.begin(self.command(2))
        self.ledger.pause()
        self.threads.step("journal")
        self.threads.step("state")
        self.successResultOf(begun)
        self.assertNoResult(waiting)
        self.assertEqual(self.threads.waiting("journal"), 0)

    def test_full(self) -> None:
        """With a majority cut off no more is taken than a bound (R23)."""
        self.patch(ledger_module, "MAX_UNANSWERED", 3)
        self.majority = False
        for sequence in range(1, 4):
            self.begin(self.command(sequence)).addErrback(lambda _: None)
        self.failureResultOf(self.begin(self.command(4)), Busy)

    def test_cancelled_in_the_log(self) -> None:
        """An outcome for which nobody waits any more troubles nobody."""
        self.majority = False
        change = self.begin(self.command(1))
        change.cancel()
        self.failureResultOf(change, CancelledError)
        self.log.commit_to(4)
        self.assertEqual(self.namespace.stat("/1").path, "/1")
        self.end()


class Failures(LedgerTestCase):
    def test_unforeseen(self) -> None:
        """Whatever keeps a leader from writing its log, it ends: it would go on to renew its lease,
        and nothing could be changed."""
        self.patch(self.journal, "append", Mock(side_effect=MemoryError))
        self.failureResultOf(self.begin(self.command(1)), Unavailable)
        self.assertEqual(len(self.fatal), 1)
        self.failureResultOf(self.begin(self.command(2)), NotLeader)

    def test_no_entry(self) -> None:
        """Likewise where no entry can be made of a change."""
        self.patch(self.ledger, "_wall_seconds", lambda: float("inf"))
        self.failureResultOf(self.begin(self.command(1)), NotLeader)
        self.assertEqual(len(self.fatal), 1)

    def test_journal_fails(self) -> None:
        """When the log cannot be synced the head stops; each caller hears what is true (R16)."""
        self.threads.stepped = True
        written = self.begin(self.command(1))
        waiting = self.begin(self.command(2))
        self.disk.fail_next("datasync", errno.EIO)
        self.threads.step("journal")
        self.assertNotIsInstance(self.failureResultOf(written, Unavailable).value, NotLeader)
        self.failureResultOf(waiting, NotLeader)
        self.failureResultOf(self.begin(self.command(3)), NotLeader)
        self.assertEqual([type(error) for error in self.fatal], [DiskFailed])
        self.successResultOf(Deferred.fromCoroutine(self.ledger.drained()))

    def test_state_fails(self) -> None:
        """When the state cannot follow the log the head exits; nobody is told that it was done."""
        self.threads.stepped = True
        first = self.begin(self.command(1))
        self.patch(self.namespace, "apply", lambda entries: 1 // 0)
        self.threads.step("journal")
        self.threads.step("state")
        self.assertNoResult(first)
        self.assertEqual(len(self.fatal), 1)
