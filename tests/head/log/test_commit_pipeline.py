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
from filegrid.head.log.state_executor import MAX_BLOCK_SECONDS, NO_SPACE_RETRY_SECONDS, SLOW_SECONDS
from filegrid.head.state import namespace
from filegrid.head.state.commands import is_cheap
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.view import NamespaceView
from filegrid.model import Epoch
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.head.manual_threads import SteppedThreads, runtime_of


class PipelineTestCase(unittest.SynchronousTestCase):
    """A single head, which is its own quorum: an entry is committed as soon as it is durable."""

    def setUp(self) -> None:
        # Run all work on the stepped threads, so that tests control every step.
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
        """Propose `command` in a reactor iteration of its own."""
        proposed = Deferred.fromCoroutine(self.ledger.propose(command))
        self.clock.advance(0)
        return proposed

    def propose(self, **change: object) -> journal.Outcome:
        command = journal.Command(**change)  # type: ignore[arg-type]  # one field of many kinds
        return self.successResultOf(self.begin(command))


class Groups(PipelineTestCase):
    def test_barrier_first(self) -> None:
        """A term begins with a barrier of its own epoch (R4)."""
        entry = self.journal.read(1, 1)[0].entry
        self.assertEqual((entry.epoch, entry.index), (1, 1))
        self.assertEqual(entry.command.barrier.leader, "head-1")
        self.assertEqual(self.log.commit_index, 3)

    def test_group_per_iteration(self) -> None:
        """Commands proposed in one reactor iteration form one group, even if the log is idle."""
        proposed = [
            Deferred.fromCoroutine(self.ledger.propose(self.command(sequence)))
            for sequence in range(1, 4)
        ]
        self.clock.advance(0)
        for one in proposed:
            self.successResultOf(one)
        self.assertEqual(self.groups, [[4, 5, 6]])

    def test_group(self) -> None:
        """Commands proposed during a log write form one group."""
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
        """A group is written while earlier groups are being applied, and groups are applied in
        order.
        """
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
        """A group ends with the entry that reaches the entry limit or the byte limit."""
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
        """When too many changes are queued, callers get Busy with a retry delay (R23)."""
        self.patch(ledger_module, "MAX_WAITING", 3)
        self.threads.stepped = True
        for sequence in range(1, 5):  # one is being written, three wait
            self.begin(self.command(sequence))
        error = self.failureResultOf(self.begin(self.command(5)), Busy).value
        self.assertGreater(error.retry_after_seconds, 0)

    def test_internal_commands_bypass_backpressure(self) -> None:
        """The head's own commands, such as a server's death or a removal, are accepted even when
        clients have filled the queue.
        """
        self.patch(ledger_module, "MAX_WAITING", 3)
        self.threads.stepped = True
        for sequence in range(1, 5):
            self.begin(self.command(sequence))
        self.assertNoResult(self.begin(journal.Command(note=journal.Note())))
        self.assertNoResult(self.begin(journal.Command(client="head-1", settle=journal.Settle())))

    def test_cancelled(self) -> None:
        """A cancelled change is dropped unless it is already being written."""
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

    def test_retry(self) -> None:
        """A retried change is applied once and returns the same result (R10)."""
        first = self.successResultOf(self.begin(self.command(1)))
        self.assertEqual(self.successResultOf(self.begin(self.command(1))), first)
        fault = self.successResultOf(self.begin(self.command(2, "/1")))
        self.assertEqual(fault.fault.code, wire.ERROR_CODE_ALREADY_EXISTS)


class CheapEntries(PipelineTestCase):
    def test_applied_on_reactor_thread(self) -> None:
        """Cheap entries are applied on the reactor thread as soon as they are committed."""
        self.patch(state_executor, "is_cheap", is_cheap)
        self.patch(state_executor, "MAX_APPLIED_PER_TICK", 2)
        self.threads.stepped = True
        few = self.begin(self.command(1))
        self.threads.step("journal")
        self.successResultOf(few)
        many = [self.begin(self.command(sequence)) for sequence in range(2, 6)]
        self.threads.step("journal")  # the first was written alone, since the log was idle
        self.successResultOf(many[0])
        self.threads.step("journal")
        self.successResultOf(many[2])  # two are applied per tick, so the last one waits
        self.assertNoResult(many[3])
        self.clock.advance(0)
        self.successResultOf(many[3])
        deep = self.begin(self.command(6, "/a" * 1000))
        self.threads.step("journal")
        self.assertNoResult(deep)
        self.threads.step("state")
        self.successResultOf(deep)

    def test_cancelled_database_copy(self) -> None:
        """No entry is applied while another thread is still writing for a database copy, even if
        the copy has been cancelled.
        """
        self.patch(state_executor, "is_cheap", is_cheap)
        self.threads.stepped = True
        copy = Deferred.fromCoroutine(self.log.complete_database().__aenter__())
        self.threads.step("journal")  # the free space check has run
        copy.cancel()
        self.failureResultOf(copy)
        change = self.begin(self.command(1))
        self.threads.step("journal")
        self.assertNoResult(change)
        self.threads.step("state")
        self.threads.step("state")
        self.successResultOf(change)

    def test_committed_together(self) -> None:
        """A change is visible at once on the same connection, and to other threads and the next
        start after a short delay.
        """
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

    def test_transaction_waits_for_pending_entries(self) -> None:
        """A transaction stays open briefly while more entries are in flight, and commits right
        after the last one.
        """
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

    def test_failed_transaction_is_fatal(self) -> None:
        """The head stops if the transaction cannot be written, whether a timer or a read triggered
        the write.
        """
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
        """A failed read makes SQLite roll back the whole transaction. In a query, only that query
        fails; while applying a change, the failure stops the head.
        """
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
        """Make applying entries slow.

        :param waits: the successive values that ``count_waits`` returns.
        """
        self.patch(state_executor, "is_cheap", is_cheap)
        self.patch(state_executor, "count_waits", Mock(side_effect=waits))
        apply = self.namespace.apply

        def slow(entries: Sequence[journal.Entry], *, hold: bool = False) -> list[journal.Outcome]:
            self.clock.rightNow += 2 * MAX_BLOCK_SECONDS
            return apply(entries, hold=hold)

        self.patch(self.namespace, "apply", slow)

    def test_busy_processor(self) -> None:
        """Entries stay on the reactor thread if CPU contention caused a delay, since another thread
        would not help.
        """
        self.take_long(repeat(0))
        self.successResultOf(self.begin(self.command(1)))
        self.threads.stepped = True
        later = self.begin(self.command(2))
        self.threads.step("journal")
        self.successResultOf(later)

    def test_slow_disk(self) -> None:
        """After the disk delays a cheap entry, entries are kept off the thread that renews the
        lease for a while (R5).
        """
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


class LogTime(PipelineTestCase):
    def test_log_time(self) -> None:
        """Log time advances with elapsed time, and the next term continues from its last value
        (R9).
        """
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

    def test_suspended_leader(self) -> None:
        """Log time does not advance while the leader is suspended."""
        for _ in range(10):
            self.clock.advance(1)
            self.assertEqual(self.ledger.log_time_ms, round(self.clock.seconds() * 1000))
        self.clock.advance(3600)
        self.assertLess(self.ledger.log_time_ms, 20_000)


class Restarts(PipelineTestCase):
    def test_roll_forward(self) -> None:
        """Entries that are in the log but not in the database are applied at startup (R8)."""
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
        """The log is truncated only below the checkpoint, so a crash loses nothing (R8)."""
        self.sizes = LogSizes(segment_bytes=64, checkpoint_entries=20, segments=1000)
        self.start(epoch=2)
        for sequence in range(1, 31):
            self.successResultOf(self.begin(self.command(sequence)))
        self.assertGreater(self.journal.first_index, 10)
        self.disk.crash()
        self.start(epoch=3)
        self.assertEqual(len(self.namespace.list_folder("/", "", 100).nodes), 30)

    def test_disk_full(self) -> None:
        """If the disk has no space for a checkpoint, the head logs that once and keeps running. The
        log keeps the entries and is truncated once there is space (R22).
        """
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
        """The log is truncated sooner if its entries are large."""
        for segments, is_cut in ((1000, False), (4, True)):
            self.sizes = LogSizes(segment_bytes=64, checkpoint_entries=1000, segments=segments)
            self.start(epoch=segments)
            for sequence in range(segments, segments + 30):
                self.successResultOf(self.begin(self.command(sequence)))
            self.assertEqual(self.journal.first_index > 1, is_cut)


class EndOfTerm(PipelineTestCase):
    def end(self) -> None:
        self.ledger.end(NotLeader("this head leads no more"))

    def test_waiting(self) -> None:
        """When the term ends, queued changes and new changes fail with NotLeader."""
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
        """The error that all callers share does not accumulate their tracebacks."""
        self.ledger.pause()
        waiting = [self.begin(self.command(sequence)) for sequence in range(1, 50)]
        self.end()
        waiting += [self.begin(self.command(sequence)) for sequence in range(50, 100)]
        for one in waiting:
            error = self.failureResultOf(one, NotLeader).value
            self.assertLess(len([*traceback.walk_tb(error.__traceback__)]), 10)

    def test_in_the_log(self) -> None:
        """A logged change may still be committed, so its caller gets Unavailable, not NotLeader."""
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
        """A change that is being written when the term ends is treated as already logged."""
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
        """Ending a term a second time has no effect; the first reason is kept."""
        self.end()
        self.ledger.end(NotLeader("another reason"))
        error = self.failureResultOf(self.begin(self.command(1)), NotLeader).value
        self.assertIn("leads no more", str(error))

    def test_pause(self) -> None:
        """Pausing completes the changes in flight and starts no others."""
        self.threads.stepped = True
        begun, waiting = self.begin(self.command(1)), self.begin(self.command(2))
        self.ledger.pause()
        self.threads.step("journal")
        self.threads.step("state")
        self.successResultOf(begun)
        self.assertNoResult(waiting)
        self.assertEqual(self.threads.waiting("journal"), 0)

    def test_full(self) -> None:
        """The number of uncommitted changes is bounded while the quorum is unreachable (R23)."""
        self.patch(ledger_module, "MAX_UNANSWERED", 3)
        self.majority = False
        for sequence in range(1, 4):
            self.begin(self.command(sequence)).addErrback(lambda _: None)
        self.failureResultOf(self.begin(self.command(4)), Busy)

    def test_cancelled_in_the_log(self) -> None:
        """A change that is cancelled after it was logged is still applied, without an error."""
        self.majority = False
        change = self.begin(self.command(1))
        change.cancel()
        self.failureResultOf(change, CancelledError)
        self.log.commit_to(4)
        self.assertEqual(self.namespace.stat("/1").path, "/1")
        self.end()


class Failures(PipelineTestCase):
    def test_unexpected_error(self) -> None:
        """Any error in writing the log stops the leader, which would otherwise keep renewing its
        lease while unable to make changes.
        """
        self.patch(self.journal, "append", Mock(side_effect=MemoryError))
        self.failureResultOf(self.begin(self.command(1)), Unavailable)
        self.assertEqual(len(self.fatal), 1)
        self.failureResultOf(self.begin(self.command(2)), NotLeader)

    def test_entry_cannot_be_built(self) -> None:
        """The leader stops if it cannot build a log entry for a change."""
        self.patch(self.ledger, "_wall_seconds", lambda: float("inf"))
        self.failureResultOf(self.begin(self.command(1)), NotLeader)
        self.assertEqual(len(self.fatal), 1)

    def test_journal_fails(self) -> None:
        """If the log cannot be synced, the head stops, and each caller's error shows whether its
        change may have been written (R16).
        """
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
        """If a logged entry cannot be applied, the head stops without acknowledging the change."""
        self.threads.stepped = True
        first = self.begin(self.command(1))
        self.patch(self.namespace, "apply", lambda entries: 1 // 0)
        self.threads.step("journal")
        self.threads.step("state")
        self.assertNoResult(first)
        self.assertEqual(len(self.fatal), 1)
