"""Tests for :mod:`filegrid.head.log.replication`."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import cast
from unittest.mock import Mock

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock, deferLater
from twisted.trial import unittest

from filegrid.election.quorum import Member
from filegrid.errors import DeadlineExceeded, GridError, Unavailable
from filegrid.head.log import replication as shipping_module
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.journal import Journal
from filegrid.head.log.replication import LogReplicator, quorum_index
from filegrid.head.log.rollback import RollbackDetector
from filegrid.head.state.namespace import Namespace
from filegrid.net.rpc.link import Link
from filegrid.protocol.connection import SerializedRequest
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.replication_pb2 import Appended, AppendEntries
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.simulation.machine.process import SimulatedThreads
from tests.head.manual_threads import runtime_of

A, B, C, D, E = (Member(f"head-{number}", b"1") for number in range(1, 6))


class Committed(unittest.SynchronousTestCase):
    def test_majority(self) -> None:
        """An index is committed if a majority of the voters has it; a voter with no known index has
        nothing.
        """
        three = {A, B, C}
        self.assertEqual(quorum_index({A: 7}, {A}), 7)
        self.assertEqual(quorum_index({A: 7}, {A, B}), 0)
        self.assertEqual(quorum_index({A: 7, B: 5}, {A, B}), 5)
        self.assertEqual(quorum_index({A: 7, B: 5}, three), 5)
        self.assertEqual(quorum_index({A: 7, B: 5, C: 6}, three), 6)
        self.assertEqual(quorum_index({A: 7, B: 5, C: 6, D: 3}, {*three, D}), 5)
        self.assertEqual(quorum_index({A: 9, B: 8, C: 2, D: 1, E: 0}, {*three, D, E}), 2)
        self.assertEqual(quorum_index({A: 7}, set()), 0)

    def test_no_vote(self) -> None:
        """Non-voting heads and other incarnations of a voter do not count toward the quorum
        (R2).
        """
        another = Member(B.name, b"2")
        self.assertEqual(quorum_index({A: 7, another: 7, D: 7}, {A, B, C}), 0)


class Head:
    """A head's log, with its own disk and threads."""

    def __init__(self, clock: Clock, me: Member, log: Sequence[journal.Entry]) -> None:
        self.me = me
        self.fatal: list[GridError] = []
        disk = SimulatedDisk(random.Random(1))
        disk.make_folders("/node")
        opened = Journal.open(disk, "/node/log")
        if log:
            opened.append([EncodedEntry.of(one) for one in log])
        self.namespace = Namespace(disk.database("/node/names.db"))
        self.runtime = runtime_of(clock, disk, SimulatedThreads(clock))
        self.log = HeadLog(
            self.runtime,
            opened,
            self.namespace,
            on_applied=lambda entries, outcomes: None,
            on_fatal=self.fatal.append,
        )
        self.log.lead(True)  # so that entries are applied without delay
        self.started = Deferred.fromCoroutine(self.log.start())


class Wire:
    """A fake link from the leader to a follower that can lose requests and replies."""

    def __init__(self, clock: Clock, follower: Head) -> None:
        self.sent: list[AppendEntries] = []
        self.obeyed = True
        self.fate: Callable[[], str] = lambda: "arrives"
        self.seconds = 0.0
        self._clock = clock
        self._follower = follower

    async def call(
        self,
        written: SerializedRequest,
        answer: type[Appended],
        *,
        timeout_seconds: float,
        at_once: bool,
    ) -> Appended:
        request = AppendEntries.FromString(written.data)
        self.sent.append(request)
        fate = self.fate()
        if self.seconds:
            await deferLater(self._clock, self.seconds)
        if fate == "lost":
            raise DeadlineExceeded("no answer")
        result = await self._follower.log.follow(request, lambda: self.obeyed)
        if fate == "unanswered":
            raise Unavailable("the link was lost")
        return result


def entries(epochs: Sequence[int]) -> list[journal.Entry]:
    """Return one entry for each item of `epochs`, each naming the leader of its epoch."""
    return [
        journal.Entry(
            epoch=epoch,
            index=place + 1,
            command=journal.Command(barrier=journal.Barrier(leader=f"{epoch}")),
        )
        for place, epoch in enumerate(epochs)
    ]


def configured(epochs: Sequence[int], *voters: Member) -> list[journal.Entry]:
    log = entries(epochs)
    name_voters(log[0], *voters)
    return log


def name_voters(entry: journal.Entry, *voters: Member) -> None:
    for voter in voters:
        entry.command.configure.voters.add(name=voter.name, incarnation=voter.incarnation)


class ReplicationCase(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()

    def world(
        self, ours: Sequence[journal.Entry], theirs: Sequence[journal.Entry], *, epoch: int
    ) -> None:
        self.leader = Head(self.clock, A, ours)
        self.follower = Head(self.clock, B, theirs)
        self.pass_time(1)
        self.wire = Wire(self.clock, self.follower)
        self.linked = True
        self.replicator = LogReplicator(
            self.leader.runtime,
            self.leader.log,
            me=A,
            epoch=epoch,
            first_index=self.leader.log.last_index + 1,
            link_to=lambda member: cast(Link, self.wire) if self.linked and member == B else None,
            install=self.install,
            rollback=Mock(spec=RollbackDetector),
        )
        self.leader.log.grown = self.replicator.replicate
        self.leader.log.moved = self.replicator.advance_commit

    def follow(self) -> None:
        """Set up a leader and one follower that has caught up."""
        self.world(configured([1], A, B), [], epoch=1)
        self.replicator.set_followers({B})
        self.append(self.entry(1))
        self.pass_time(1)

    async def install(self, link: Link, epoch: int) -> int:
        raise AssertionError("the log is whole")

    def pass_time(self, seconds: float) -> None:
        end = self.clock.seconds() + seconds
        while self.clock.calls and self.clock.calls[0].getTime() <= end:
            self.clock.advance(max(0.0, self.clock.calls[0].getTime() - self.clock.seconds()))
        self.clock.advance(max(0.0, end - self.clock.seconds()))

    def adding(self, new: Sequence[journal.Entry]) -> Deferred[None]:
        logged = [EncodedEntry.of(one) for one in new]
        return Deferred.fromCoroutine(self.leader.log.append(logged, lambda: True))

    def append(self, new: Sequence[journal.Entry]) -> None:
        added = self.adding(new)
        self.pass_time(0.01)
        self.successResultOf(added)

    def entry(self, epoch: int) -> list[journal.Entry]:
        barrier = journal.Command(barrier=journal.Barrier(leader=f"{epoch}"))
        index = self.leader.log.last_index + 1
        return [journal.Entry(epoch=epoch, index=index, command=barrier)]

    def whole(self, head: Head) -> list[journal.Entry]:
        async def read() -> list[journal.Entry]:
            return [one.entry for one in await head.log.entries_from(1, 10_000)]

        reading = Deferred.fromCoroutine(read())
        self.pass_time(0.01)
        return self.successResultOf(reading)

    def finish(self) -> None:
        self.replicator.end()
        ended = Deferred.fromCoroutine(self.replicator.ended())
        self.pass_time(1)
        self.successResultOf(ended)


class Replicating(ReplicationCase):
    def test_commits(self) -> None:
        """An entry of the leader's own epoch that a majority holds is committed, along with all
        earlier entries (R4).
        """
        self.world(configured([1, 1, 2], A, B, C), [], epoch=3)
        self.replicator.set_followers({B, C})
        self.pass_time(1)
        self.assertEqual(self.follower.log.last_index, 3)
        self.assertEqual(self.leader.log.commit_index, 0)  # although a majority has all the entries
        self.append(self.entry(3))
        self.pass_time(0.1)
        self.assertEqual(self.leader.log.commit_index, 4)
        self.assertEqual(self.follower.log.commit_index, 4)
        self.assertEqual(self.follower.log.applied_index, 4)
        self.finish()

    def test_restarted_follower(self) -> None:
        """A restarted follower learns the commit index even if there are no new entries."""
        self.follow()
        self.follower = Head(self.clock, B, self.whole(self.follower))
        self.wire = Wire(self.clock, self.follower)
        self.replicator.set_followers({B})
        self.pass_time(1)
        self.assertEqual(self.follower.log.applied_index, 2)
        count = len(self.wire.sent)
        self.replicator.set_followers({B})
        self.pass_time(1)
        self.assertEqual(len(self.wire.sent), count)
        self.finish()

    def test_not_without_a_majority(self) -> None:
        """An entry that only the leader holds is never committed."""
        self.world(configured([1], A, B, C), [], epoch=2)
        self.linked = False
        self.replicator.set_followers({B, C})
        self.append(self.entry(2))
        self.pass_time(10)
        self.assertEqual(self.leader.log.commit_index, 0)
        self.linked = True
        self.pass_time(1)
        self.assertEqual(self.leader.log.commit_index, 2)
        self.finish()

    def test_refused_and_sent_again(self) -> None:
        """The leader finds where a follower's log diverges and overwrites it from there."""
        self.world(configured([1, 1, 1, 3, 3, 3], A, B), configured([1, 1, 2, 2], A, B), epoch=4)
        self.replicator.set_followers({B})
        self.append(self.entry(4))
        self.pass_time(1)
        self.assertEqual(self.whole(self.follower), self.whole(self.leader))
        self.assertEqual(self.leader.log.commit_index, 7)
        self.finish()

    def test_long_divergence(self) -> None:
        """Thousands of divergent entries, as left by a partitioned leader, are skipped in a few
        round trips.
        """
        self.world(configured([1] * 99 + [3] * 3000, A, B), configured([1] * 99 + [2] * 2500, A, B),
                   epoch=4)  # fmt: skip
        self.replicator.set_followers({B})
        self.pass_time(2)
        self.assertEqual(self.whole(self.follower), self.whole(self.leader))
        sought = [one.prev_index for one in self.wire.sent if one.prev_index > 99]
        self.assertLess(len(self.wire.sent), 3000 / shipping_module.MAX_ENTRIES + 30, sought)
        self.finish()

    def test_not_beyond_the_log(self) -> None:
        """The search for the point of divergence does not go below the leader's first entry."""
        self.patch(HeadLog, "first_index", 90)
        self.world(configured([1] * 99 + [3] * 100, A, B), configured([1] * 99 + [2] * 80, A, B),
                   epoch=4)  # fmt: skip
        self.replicator.set_followers({B})
        self.pass_time(1)
        self.assertEqual(self.whole(self.follower), self.whole(self.leader))
        self.assertEqual(min(one.prev_index for one in self.wire.sent), 90)
        self.finish()

    def test_far_behind(self) -> None:
        """A follower that lacks thousands of entries receives them in bounded messages, without a
        search.
        """
        self.world(configured([1] * 5000, A, B), [], epoch=1)
        self.replicator.set_followers({B})
        self.pass_time(2)
        self.assertEqual(self.follower.log.last_index, 5000)
        most = max(len(request.entries) for request in self.wire.sent)
        self.assertLessEqual(most, shipping_module.MAX_ENTRIES)
        self.assertLess(len(self.wire.sent), 5000 / most + 10)
        self.finish()

    def test_large_entries(self) -> None:
        """A message is limited in bytes but always carries at least one entry."""
        self.patch(shipping_module, "MAX_BYTES", 100)
        log = configured([1] * 9, A, B)
        for one in log[3:5]:
            one.command.barrier.leader = "x" * 200
        self.world(log, [], epoch=1)
        self.replicator.set_followers({B})
        self.pass_time(1)
        self.assertEqual(self.follower.log.last_index, 9)
        self.finish()

    def test_unexpected_error(self) -> None:
        """Any unexpected error in replication stops the leader, which would otherwise keep renewing
        its lease while the followers fall behind.
        """
        self.follow()
        self.wire.fate = Mock(side_effect=MemoryError)
        self.adding(self.entry(1)).addErrback(lambda _: None)
        self.pass_time(0.1)
        self.assertEqual(len(self.leader.fatal), 1)
        self.finish()

    def test_follower_of_another_leader(self) -> None:
        """Replies from a head that follows another leader do not count."""
        self.world(configured([1], A, B), configured([1], A, B), epoch=2)
        self.wire.obeyed = False
        self.replicator.set_followers({B})
        self.append(self.entry(2))
        self.pass_time(1)
        self.assertEqual(self.leader.log.commit_index, 0)
        self.assertLess(len(self.wire.sent), 50)
        self.finish()

    def test_unanswered(self) -> None:
        """Entries whose reply was lost are sent again and stored only once."""
        self.world(configured([1], A, B), [], epoch=2)
        fates = iter(["unanswered", "lost"])
        self.wire.fate = lambda: next(fates, "arrives")
        self.replicator.set_followers({B})
        self.append(self.entry(2))
        self.pass_time(1)
        self.assertEqual(self.whole(self.follower), self.whole(self.leader))
        self.assertEqual(self.leader.log.commit_index, 2)
        self.finish()

    def test_idle(self) -> None:
        """No messages are sent while there are no new entries."""
        self.follow()
        sent = len(self.wire.sent)
        self.pass_time(60)
        self.assertEqual(len(self.wire.sent), sent)
        self.finish()

    def test_no_waiting(self) -> None:
        """A new entry is sent immediately, even while a commit notification is being delayed."""
        self.world(configured([1], A, B), [], epoch=1)
        self.replicator.set_followers({B})
        self.append(self.entry(1))
        for _ in range(10):
            begun = self.clock.seconds()
            adding = self.adding(self.entry(1))
            while self.leader.log.commit_index < self.leader.log.last_index:
                self.pass_time(0.0001)
            self.assertLess(self.clock.seconds() - begun, 0.002)
            self.successResultOf(adding)
        self.finish()

    def test_removed(self) -> None:
        """A head receives the entry that removes its vote only after that entry is committed."""
        self.world(configured([1], A, B, C), [], epoch=1)
        self.replicator.set_followers({B, C})
        self.append(self.entry(1))
        self.pass_time(1)
        without = self.entry(1)
        name_voters(without[0], A, C)
        sent = len(self.wire.sent)
        self.append(without)
        self.pass_time(60)
        self.assertEqual((self.leader.log.last_index, self.follower.log.last_index), (3, 2))
        self.assertLess(len(self.wire.sent) - sent, 5)
        self.leader.log.commit_to(3)
        self.replicator.replicate()
        self.pass_time(1)
        self.assertEqual(self.follower.log.last_index, 3)
        self.assertEqual(self.follower.log.commit_index, 3)
        self.finish()

    def test_new_head_before_any_commit(self) -> None:
        """An empty non-voting head receives no entries, and few messages, before the term's first
        commit.
        """
        self.world(configured([1], A, C), [], epoch=2)
        self.replicator.set_followers({B, C})
        self.append(self.entry(2))
        self.pass_time(10)
        self.assertEqual(self.follower.log.last_index, 0)
        self.assertLess(len(self.wire.sent), 5)
        self.finish()

    def test_pipelining(self) -> None:
        """Messages are sent without waiting for earlier replies, up to a limit on those in
        flight.
        """
        self.follow()
        self.wire.seconds = 1.0
        sent = len(self.wire.sent)
        first = self.leader.log.last_index
        for _ in range(6):
            self.append(self.entry(1))
        self.assertEqual(len(self.wire.sent) - sent, shipping_module.MAX_IN_FLIGHT)
        self.pass_time(1)
        self.assertEqual(self.leader.log.commit_index, first + shipping_module.MAX_IN_FLIGHT)
        self.pass_time(1.1)
        self.assertEqual(self.leader.log.commit_index, first + 6)
        self.finish()

    def test_lost_in_flight(self) -> None:
        """If one of several messages in flight is lost, it and all later ones are sent again."""
        self.follow()
        self.wire.seconds = 1.0
        fates = iter(["arrives", "lost", "arrives", "unanswered"])
        self.wire.fate = lambda: next(fates, "arrives")
        for _ in range(6):
            self.append(self.entry(1))
        self.pass_time(10)
        self.assertEqual(self.whole(self.follower), self.whole(self.leader))
        self.assertEqual(self.leader.log.commit_index, self.leader.log.last_index)
        self.finish()

    def test_after_the_end(self) -> None:
        """After the term has ended, the replicator sends and commits nothing."""
        self.world(configured([1], A, B), [], epoch=2)
        self.linked = False
        self.replicator.set_followers({B})
        self.append(self.entry(2))
        self.replicator.end()
        self.linked = True
        self.pass_time(1)
        self.assertEqual(self.wire.sent, [])
        self.replicator.advance_commit()
        self.assertEqual(self.leader.log.commit_index, 0)
        self.finish()

    def test_end_while_reading(self) -> None:
        """Entries being read when the term ends are not sent, since they may come from two
        different logs.
        """
        self.world(configured([1] * 3, A, B), [], epoch=2)
        self.leader.log._cache.clear()  # so that the log is read from the disk
        self.replicator.set_followers({B})
        self.replicator.end()
        self.pass_time(1)
        self.assertEqual(self.wire.sent, [])
        self.finish()

    def test_follower_leaves_and_returns(self) -> None:
        """A head that has left receives no entries, and catches up when it returns."""
        self.world(configured([1], A, B), [], epoch=1)
        self.replicator.set_followers({B})
        self.pass_time(1)
        self.replicator.set_followers(set())
        self.append(self.entry(1))
        self.pass_time(1)
        self.assertEqual(self.follower.log.last_index, 1)
        self.assertEqual(self.replicator.matched(B), 0)
        self.replicator.set_followers({B})
        self.pass_time(1)
        self.assertEqual(self.follower.log.last_index, 2)
        self.finish()


class RandomLogs(ReplicationCase):
    @settings(max_examples=40, deadline=None, database=None)
    @given(
        shared=st.integers(1, 6),
        ours=st.lists(st.integers(2, 6), max_size=8),
        theirs=st.lists(st.integers(2, 6), max_size=8),
        seconds=st.sampled_from((0.0, 0.1)),
        seed=st.integers(0, 2**16),
    )
    def test_logs_converge(
        self, shared: int, ours: list[int], theirs: list[int], seconds: float, seed: int
    ) -> None:
        """The follower's log converges to the leader's for any initial logs and any message
        loss.
        """
        rng = random.Random(seed)
        # Each epoch has one leader, whose entries are the same in every log. Even epochs are the
        # leader's and odd epochs the follower's.
        mine = configured([1] * shared + sorted(epoch * 2 for epoch in ours), A, B)
        other = configured([1] * shared + sorted(epoch * 2 + 1 for epoch in theirs), A, B)
        self.world(mine, other, epoch=20)
        self.wire.fate = lambda: rng.choice(("arrives", "arrives", "lost", "unanswered"))
        self.wire.seconds = seconds
        self.replicator.set_followers({B})
        for _ in range(6):
            self.append(self.entry(20))
        self.pass_time(20)
        self.assertEqual(self.whole(self.follower), self.whole(self.leader))
        self.assertEqual(self.leader.log.commit_index, self.leader.log.last_index)
        self.assertEqual(self.follower.log.applied_index, self.leader.log.last_index)
        self.assertEqual([*self.leader.fatal, *self.follower.fatal], [])
        self.finish()
