"""Tests for :mod:`filegrid.head.log.head_log`."""

from __future__ import annotations

import errno
import io
import random
from collections.abc import Callable, Sequence
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from filegrid import levels
from filegrid.election.messages import LogPosition
from filegrid.election.quorum import Member
from filegrid.errors import DiskFailed, GridError, NotLeader
from filegrid.head.log import state_executor
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.head_log import FOLLOWER_BATCH_SECONDS, HeadLog
from filegrid.head.log.journal import Journal, LogSizes
from filegrid.head.log.state_executor import MAX_APPLIED
from filegrid.head.state import snapshot
from filegrid.head.state.namespace import Namespace
from filegrid.levels import LATEST, Level
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.replication_pb2 import Appended, AppendEntries
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.head.manual_threads import SteppedThreads, runtime_of

A, B, C = (Member(name, b"1") for name in ("head-1", "head-2", "head-3"))


def yes() -> bool:
    return True


def entries(first: int, last: int, epoch: int = 1) -> list[EncodedEntry]:
    command = journal.Command(barrier=journal.Barrier(leader=f"of {epoch}"), log_time_ms=first)
    return [
        EncodedEntry.of(journal.Entry(epoch=epoch, index=index, command=command))
        for index in range(first, last + 1)
    ]


def configure(index: int, epoch: int, *members: Member) -> EncodedEntry:
    voters = [journal.Voter(name=one.name, incarnation=one.incarnation) for one in members]
    command = journal.Command(configure=journal.Configure(voters=voters))
    return EncodedEntry.of(journal.Entry(epoch=epoch, index=index, command=command))


def message(
    prev: int, prev_epoch: int, new: Sequence[EncodedEntry] = (), commit: int = 0
) -> AppendEntries:
    return AppendEntries(
        epoch=9,
        prev_index=prev,
        prev_epoch=prev_epoch,
        entries=[one.data for one in new],
        commit_index=commit,
    )


class HeadLogTestCase(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/node")
        self.sizes = LogSizes()
        self.fatal: list[GridError] = []
        self.applied: list[int] = []
        self.start()

    def start(self) -> None:
        self.threads = SteppedThreads()
        self.journal = Journal.open(self.disk, "/node/log", self.sizes)
        self.namespace = Namespace(self.disk.database("/node/names.db"))
        self.clock = Clock()
        self.log = HeadLog(
            runtime_of(self.clock, self.disk, self.threads),
            self.journal,
            self.namespace,
            on_applied=lambda entries, _: self.applied.extend(entry.index for entry in entries),
            on_fatal=self.fatal.append,
        )
        self.log.lead(True)  # a follower would delay applying in order to batch entries
        self.successResultOf(Deferred.fromCoroutine(self.log.start()))

    def restart(self) -> None:
        self.disk.crash()
        self.start()

    def begin(self, request: AppendEntries, obeys: Callable[[], bool] = yes) -> Deferred[Appended]:
        return Deferred.fromCoroutine(self.log.follow(request, obeys))

    def follow(self, request: AppendEntries, obeys: Callable[[], bool] = yes) -> Appended:
        return self.successResultOf(self.begin(request, obeys))

    def accept(self, request: AppendEntries) -> int:
        answer = self.follow(request)
        self.assertTrue(answer.accepted and answer.obeyed)
        return answer.last_index

    def refuse(self, request: AppendEntries) -> int:
        """Assert that `request` is rejected, and return the index at which to retry."""
        answer = self.follow(request)
        self.assertEqual((answer.accepted, answer.obeyed), (False, True))
        return answer.last_index

    def epochs(self) -> list[int]:
        """Return the epoch of every entry, after checking that memory and disk agree."""
        found = self.successResultOf(Deferred.fromCoroutine(self.log.entries_from(1, 1000)))
        stored = self.journal.read(1, 1000)
        self.assertEqual([one.epoch for one in found], [one.epoch for one in stored])
        self.assertEqual([one.index for one in found], [*range(1, len(found) + 1)])
        self.assertEqual(self.log.last_index, len(found))
        self.assertEqual(self.log.last_epoch, found[-1].epoch if found else 0)
        self.assertEqual(self.log.position, LogPosition(self.log.last_epoch, self.log.last_index))
        return [one.epoch for one in found]


class Following(HeadLogTestCase):
    def test_accepted(self) -> None:
        """Matching entries are durable when acknowledged, and are applied once committed."""
        self.assertEqual(self.accept(message(0, 0, entries(1, 3))), 3)
        self.assertEqual(self.accept(message(3, 1, entries(4, 5), commit=2)), 5)
        self.assertEqual(self.applied, [1, 2])
        self.restart()
        self.assertEqual(self.epochs(), [1] * 5)
        self.assertEqual(self.log.commit_index, 2)
        self.assertEqual(self.accept(message(5, 1, commit=5)), 5)
        self.assertEqual(self.applied, [1, 2, 3, 4, 5])

    def test_of_a_later_release(self) -> None:
        """An entry from a newer release stops the head before it is applied, and the head cannot
        start until it is upgraded.
        """
        later = journal.RaiseLevel(level=LATEST + 1, release="9.9")
        command = journal.Command(raise_level=later)
        raised = EncodedEntry.of(journal.Entry(epoch=1, index=4, command=command))
        self.accept(message(0, 0, entries(1, 3), commit=3))
        self.accept(message(3, 1, [raised], commit=4))
        self.assertIn("9.9", str(self.fatal.pop()))
        self.assertEqual(self.namespace.applied_index, 3)
        refused = self.assertRaises(self.failureException, self.restart)
        self.assertIn("UnsupportedVersion", str(refused))
        self.patch(levels, "LATEST", LATEST + 1)
        self.restart()
        self.accept(message(4, 1, commit=4))
        self.assertEqual((self.applied[-1], self.fatal), (4, []))

    def test_level(self) -> None:
        """A feature level takes effect with its entry, reverts if the entry is truncated, and
        survives a restart.
        """
        raise_level = journal.RaiseLevel(level=LATEST)
        command = journal.Command(raise_level=raise_level)
        raised = EncodedEntry.of(journal.Entry(epoch=1, index=2, command=command))
        self.accept(message(0, 0, [*entries(1, 1), raised]))
        self.assertEqual(self.log.level, LATEST)
        self.accept(message(1, 1, entries(2, 2, epoch=2)))
        self.assertEqual(self.log.level, Level.FIRST)
        self.accept(message(1, 1, [raised], commit=2))
        self.restart()
        self.assertEqual(self.log.level, LATEST)

    def test_follower_applies_in_batches(self) -> None:
        """A follower applies entries in batches after a delay, or at once if the batch is full or
        the head becomes leader.
        """
        self.log.lead(False)
        self.accept(message(0, 0, entries(1, 3), commit=2))
        self.accept(message(3, 1, entries(4, 5), commit=4))
        self.assertEqual(self.applied, [])
        self.clock.advance(FOLLOWER_BATCH_SECONDS)
        self.assertEqual(self.applied, [1, 2, 3, 4])
        last = 5 + MAX_APPLIED
        self.accept(message(5, 1, entries(6, last), commit=last - 1))
        self.assertEqual(len(self.applied), last - 1)
        self.accept(message(last, 1, commit=last))
        self.assertEqual(len(self.applied), last - 1)
        self.log.lead(True)
        self.assertEqual(len(self.applied), last)
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_acknowledged_when_durable(self) -> None:
        """Entries are neither acknowledged nor counted in elections before they are durable."""
        self.threads.stepped = True
        answer = self.begin(message(0, 0, entries(1, 3), commit=3))
        again = self.begin(message(0, 0, entries(1, 3), commit=3))
        self.assertNoResult(answer)
        self.assertNoResult(again)
        self.assertEqual(self.log.position, LogPosition())
        self.threads.step("journal")
        self.assertTrue(self.successResultOf(answer).accepted)
        self.assertTrue(self.successResultOf(again).accepted)
        self.assertEqual(self.log.position, LogPosition(1, 3))

    def test_stopped(self) -> None:
        """Nothing is written after the log has stopped, since another process may own it by
        then.
        """
        self.accept(message(0, 0, entries(1, 3)))
        self.successResultOf(Deferred.fromCoroutine(self.log.stop()))
        self.assertNoResult(self.begin(message(3, 1, entries(4, 5))))
        self.assertEqual(self.journal.last_index, 3)

    def test_gap(self) -> None:
        """Entries that would leave a gap are rejected, and the reply gives the end of the log."""
        self.accept(message(0, 0, entries(1, 3)))
        self.assertEqual(self.refuse(message(7, 1, entries(8, 9), commit=9)), 3)
        self.assertEqual(self.epochs(), [1] * 3)
        self.assertEqual(self.log.commit_index, 0)

    def test_previous_entry_differs(self) -> None:
        """Entries are rejected if the preceding entry differs, and the reply points before that
        entry.
        """
        self.accept(message(0, 0, entries(1, 5)))
        self.assertEqual(self.refuse(message(5, 2, entries(6, 6, 2))), 4)
        self.assertEqual(self.refuse(message(4, 2, entries(5, 6, 2))), 3)
        self.assertEqual(self.epochs(), [1] * 5)

    def test_committed_before(self) -> None:
        """The reply never points below the commit index, where all logs agree."""
        self.accept(message(0, 0, entries(1, 5), commit=4))
        self.assertEqual(self.refuse(message(5, 2, entries(6, 6, 2))), 4)
        self.assertEqual(self.accept(message(2, 1, entries(3, 4) + entries(5, 6, 2))), 6)
        self.assertEqual(self.epochs(), [1, 1, 1, 1, 2, 2])

    def test_conflict(self) -> None:
        """A conflicting entry from another leader is removed along with all entries after it."""
        self.accept(message(0, 0, entries(1, 9)))
        self.assertEqual(self.accept(message(5, 1, entries(6, 7, 2))), 7)
        self.assertEqual(self.epochs(), [1] * 5 + [2] * 2)
        self.restart()
        self.assertEqual(self.epochs(), [1] * 5 + [2] * 2)

    def test_conflict_in_the_middle(self) -> None:
        """If a message conflicts partway through, its matching prefix is kept and the rest replaces
        the old entries.
        """
        self.accept(message(0, 0, [*entries(1, 4), *entries(5, 9, 2)]))
        newer = [*entries(3, 4), *entries(5, 6, 2), *entries(7, 8, 3)]
        self.assertEqual(self.accept(message(2, 1, newer)), 8)
        self.assertEqual(self.epochs(), [1] * 4 + [2] * 2 + [3] * 2)

    def test_conflict_with_all(self) -> None:
        """A log with no committed entries can be replaced entirely."""
        self.accept(message(0, 0, entries(1, 4)))
        self.assertEqual(self.accept(message(0, 0, entries(1, 2, 2))), 2)
        self.assertEqual(self.epochs(), [2, 2])
        self.restart()
        self.assertEqual(self.epochs(), [2, 2])

    def test_repeated(self) -> None:
        """A duplicate message is acknowledged again but written only once."""
        again = message(1, 1, entries(2, 4), commit=3)
        self.accept(message(0, 0, entries(1, 1)))
        self.accept(again)
        self.patch(self.journal, "append", self.fail)
        self.assertEqual(self.accept(again), 4)
        self.assertEqual(self.applied, [1, 2, 3])

    def test_late(self) -> None:
        """An old message that arrives after a newer one does not truncate the log."""
        self.accept(message(0, 0, entries(1, 6), commit=5))
        self.assertEqual(self.accept(message(0, 0, entries(1, 2), commit=1)), 2)
        self.assertEqual(self.accept(message(3, 1)), 3)
        self.assertEqual(self.epochs(), [1] * 6)
        self.assertEqual(self.log.commit_index, 5)

    def test_commit_index_beyond_message(self) -> None:
        """Entries beyond the end of a message are not committed, since they may be from another
        leader.
        """
        self.accept(message(0, 0, entries(1, 6)))
        self.accept(message(0, 0, entries(1, 2), commit=6))
        self.assertEqual(self.applied, [1, 2])
        self.accept(message(4, 1, commit=6))
        self.assertEqual(self.applied, [1, 2, 3, 4])

    def test_beyond_memory(self) -> None:
        """Conflicts are also detected and resolved in entries that are no longer cached."""
        self.sizes = LogSizes(recent_entries=2)
        self.start()
        self.accept(message(0, 0, entries(1, 9)))
        self.assertEqual(self.refuse(message(4, 2, entries(5, 5, 2))), 3)
        self.assertEqual(self.accept(message(3, 1, entries(4, 5, 2))), 5)
        self.assertEqual(self.epochs(), [1, 1, 1, 2, 2])


class CacheAndSnapshots(HeadLogTestCase):
    def test_large_entries(self) -> None:
        """The entry cache is bounded in bytes, and evicted entries can still be read from the
        log.
        """
        self.sizes = LogSizes(recent_bytes=10_000)
        self.restart()
        for index in range(1, 101):
            command = journal.Command(barrier=journal.Barrier(leader="x" * 1000))
            entry = EncodedEntry.of(journal.Entry(epoch=1, index=index, command=command))
            self.successResultOf(Deferred.fromCoroutine(self.log.append([entry], yes)))
            self.assertLess(self.log._cache.bytes, 11_100)
        found = self.successResultOf(Deferred.fromCoroutine(self.log.entries_from(1, 200)))
        self.assertEqual([entry.index for entry in found], list(range(1, 101)))

    def test_eviction(self) -> None:
        """Entries leave the cache once they are applied and every follower has them."""
        self.log.followed = lambda: 100
        self.accept(message(0, 0, entries(1, 300), commit=200))
        self.clock.advance(0)
        self.assertIsNone(self.log._cache.find(1, 1))
        self.assertTrue(self.log._cache.find(100, 1))
        self.log.followed = lambda: 300
        self.accept(message(300, 1, commit=201))
        self.assertIsNone(self.log._cache.find(100, 1))
        self.assertTrue(self.log._cache.find(201, 1))
        self.assertEqual(self.epochs()[:3], [1, 1, 1])

    def test_while_entries_are_applied(self) -> None:
        """Installing a snapshot while entries are being applied does not read entries that were
        discarded with the old state.
        """
        self.sizes = LogSizes(recent_entries=8)
        self.start()
        other = Namespace(SimulatedDisk(random.Random(5)).database("/other.db"))
        other.apply([one.entry for one in entries(1, 2000)])
        state = io.BytesIO(b"".join(snapshot.pages(other._database)))
        self.threads.stepped = True
        following = self.begin(message(0, 0, entries(1, 1000), commit=1000))
        while not following.called:
            self.threads.step("journal")
        replacing = Deferred.fromCoroutine(
            self.log.replace_state(lambda: self.namespace.replace(state.read), 2000, 1)
        )
        while waiting := [lane for lane in ("state", "journal") if self.threads.waiting(lane)]:
            for lane in waiting:
                self.threads.step(lane)
        self.successResultOf(replacing)
        self.assertEqual((self.fatal, self.log.applied_index), ([], 2000))

    def test_with_open_transaction(self) -> None:
        """An open SQLite transaction with recently applied entries does not block installing a
        snapshot.
        """
        self.patch(state_executor, "is_cheap", lambda _: True)
        self.accept(message(0, 0, entries(1, 3), commit=3))
        self.assertTrue(self.namespace.is_held)
        other = Namespace(SimulatedDisk(random.Random(5)).database("/other.db"))
        other.apply([one.entry for one in entries(1, 20)])
        state = io.BytesIO(b"".join(snapshot.pages(other.reads)))
        replacing = self.log.replace_state(lambda: self.namespace.replace(state.read), 20, 1)
        self.successResultOf(Deferred.fromCoroutine(replacing))
        self.accept(message(20, 1, entries(21, 22), commit=22))
        self.assertEqual((self.fatal, self.namespace.registers().applied_index), ([], 22))


class LeaderChanges(HeadLogTestCase):
    def test_not_from_leader(self) -> None:
        """Entries from a head that is not the leader are ignored."""
        self.assertFalse(self.follow(message(0, 0, entries(1, 3)), lambda: False).obeyed)
        self.assertEqual(self.epochs(), [])

    def test_while_it_is_written(self) -> None:
        """A head that votes for another candidate during a write does not acknowledge the
        entries.
        """
        obeyed = True
        self.threads.stepped = True
        answer = self.begin(message(0, 0, entries(1, 3), commit=3), lambda: obeyed)
        obeyed = False
        self.threads.step("journal")
        self.assertEqual(self.successResultOf(answer), Appended())
        self.threads.stepped = False
        self.assertEqual(self.epochs(), [1] * 3)
        self.assertEqual(self.log.commit_index, 0)

    def test_while_it_is_read(self) -> None:
        """A head that stops following while it reads its log leaves the log unchanged."""

        def obeys() -> bool:
            return obeyed

        self.sizes = LogSizes(recent_entries=1)
        self.start()
        self.accept(message(0, 0, entries(1, 9)))
        obeyed = True
        for request in (
            message(6, 1, entries(7, 11)),
            message(6, 1, entries(7, 8, 2)),
            message(6, 2, entries(7, 8, 2)),
        ):
            obeyed = True
            self.threads.stepped = True
            answer = self.begin(request, obeys)
            self.threads.step("journal")
            obeyed = False
            while self.threads.waiting("journal"):
                self.threads.step("journal")
            self.assertFalse(self.successResultOf(answer).accepted)
            self.threads.stepped = False
            self.assertEqual(self.epochs(), [1] * 9)

    def test_while_it_is_truncated(self) -> None:
        """A head that stops following while it truncates its log does not append the old leader's
        entries.
        """
        self.accept(message(0, 0, entries(1, 9)))
        obeyed = True
        self.threads.stepped = True
        answer = self.begin(message(6, 1, entries(7, 8, 2)), lambda: obeyed)
        self.assertEqual(self.log.position, LogPosition(1, 6))
        obeyed = False
        self.threads.step("journal")
        self.assertEqual(self.successResultOf(answer), Appended())
        self.threads.stepped = False
        self.assertEqual(self.epochs(), [1] * 6)


class Leading(HeadLogTestCase):
    def append(
        self, new: Sequence[EncodedEntry], leads: Callable[[], bool] = yes
    ) -> Deferred[None]:
        return Deferred.fromCoroutine(self.log.append(new, leads))

    def test_shipped_before_durable(self) -> None:
        """Entries can be sent to followers during the local write, but count locally only after
        it.
        """
        grown: list[int] = []
        self.log.grown = lambda: grown.append(self.log.last_index)
        self.threads.stepped = True
        added = self.append(entries(1, 3))
        self.assertEqual(grown, [3])
        self.assertEqual(self.log.position, LogPosition())
        shipped = self.successResultOf(Deferred.fromCoroutine(self.log.entries_from(1, 9)))
        self.assertEqual(len(shipped), 3)
        self.log.commit_to(3)  # committed by the followers alone
        self.threads.step("journal")
        self.successResultOf(added)
        self.assertEqual(self.log.position, LogPosition(1, 3))
        self.threads.step("state")
        self.assertEqual(self.applied, [1, 2, 3])

    def test_after_the_leadership(self) -> None:
        """Entries numbered in a term that has ended are not appended.

        This holds even if the index fits, because the preceding entry may by now be from another
        leader.
        """
        self.successResultOf(self.append(entries(1, 4)))
        leads = True
        self.threads.stepped = True
        following = self.begin(message(3, 1, entries(4, 4, 2)))
        waiting = self.append(entries(5, 5), lambda: leads)
        leads = False
        self.threads.step("journal")
        self.threads.step("journal")
        self.successResultOf(following)
        self.failureResultOf(waiting, NotLeader)
        self.threads.stepped = False
        self.assertEqual(self.epochs(), [1, 1, 1, 2])
        self.failureResultOf(self.append(entries(7, 7)), NotLeader)

    def test_log_time(self) -> None:
        """A new leader continues from the log time of the last entry, even if that is not applied
        yet (R9).
        """
        self.accept(message(0, 0, [*entries(1, 3), *entries(40, 40)][:3]))
        time = self.successResultOf(Deferred.fromCoroutine(self.log.last_log_time_ms()))
        self.assertEqual(time, 1)
        command = journal.Command(log_time_ms=700)
        late = EncodedEntry.of(journal.Entry(epoch=1, index=4, command=command))
        self.accept(message(3, 1, [late]))
        time = self.successResultOf(Deferred.fromCoroutine(self.log.last_log_time_ms()))
        self.assertEqual(time, 700)

    def test_backlog_is_replayed_in_full_batches(self) -> None:
        """A backlog is applied in full batches; small ones would delay a new leader with a slow
        disk for seconds.
        """
        backlog = 3 * MAX_APPLIED
        self.accept(message(0, 0, entries(1, backlog)))
        self.restart()
        self.threads.stepped = True
        self.log.commit_to(backlog)
        progress = set()
        while lane := next(filter(self.threads.waiting, ("journal", "state")), None):
            self.threads.step(lane)
            progress.add(self.log.applied_index)
        self.assertEqual(progress - {0}, {MAX_APPLIED, 2 * MAX_APPLIED, backlog})


class Configurations(HeadLogTestCase):
    def test_newest(self) -> None:
        """The newest configuration in the log applies, committed or not, and survives a restart."""
        self.assertEqual(self.log.voters, frozenset())
        self.accept(message(0, 0, [configure(1, 1, A), *entries(2, 3), configure(4, 1, A, B)]))
        self.assertEqual(self.log.voters, {A, B})
        self.assertEqual(self.log.configuration_index, 4)
        self.restart()
        self.assertEqual(self.log.voters, {A, B})

    def test_truncated(self) -> None:
        """Truncating a configuration entry restores the previous configuration."""
        moved: list[frozenset[Member]] = []
        self.accept(message(0, 0, [configure(1, 1, A, B), *entries(2, 2)], commit=1))
        self.accept(message(2, 1, [configure(3, 1, A, B, C), *entries(4, 4)]))
        self.assertEqual(self.log.voters, {A, B, C})
        self.log.moved = lambda: moved.append(self.log.voters)
        self.accept(message(2, 1, entries(3, 3, 2)))
        self.assertEqual(self.log.voters, {A, B})
        self.assertEqual(self.log.configuration_index, 1)
        self.assertEqual(moved[0], {A, B})
        self.restart()
        self.assertEqual(self.log.voters, {A, B})


class Failing(HeadLogTestCase):
    def test_sync(self) -> None:
        """A head that cannot sync its log stops acknowledging entries and exits (R16)."""
        self.accept(message(0, 0, entries(1, 2)))
        self.disk.fail_next("datasync", errno.EIO)
        for last in (3, 3, 4):  # the leader retries until the process exits
            self.failureResultOf(self.begin(message(2, 1, entries(3, last))), DiskFailed)
        self.assertEqual([type(error) for error in self.fatal], [DiskFailed])
        self.assertEqual(self.log.position, LogPosition(1, 2))

    def test_unexpected_error(self) -> None:
        """An unexpected error in writing the log is fatal, and the entries are not acknowledged."""
        self.accept(message(0, 0, entries(1, 2)))
        self.patch(self.journal, "append", Mock(side_effect=MemoryError))
        self.failureResultOf(self.begin(message(2, 1, entries(3, 3))), MemoryError)
        self.failureResultOf(self.begin(message(2, 1, entries(3, 3))), GridError)
        self.assertEqual(len(self.fatal), 1)

    def test_state(self) -> None:
        """A head exits if it cannot apply a committed entry."""
        self.patch(self.namespace, "apply", lambda entries: 1 // 0)
        self.accept(message(0, 0, entries(1, 2), commit=2))
        self.assertEqual(len(self.fatal), 1)
