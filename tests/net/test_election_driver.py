"""Tests for :mod:`filegrid.net.election_driver`, which carries out an election's effects."""

from __future__ import annotations

import errno
import random
from typing import cast

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial import unittest

from filegrid.election.codec import from_wire
from filegrid.election.events import Received, Tick
from filegrid.election.lease import Timing
from filegrid.election.messages import (
    Ballot,
    Coordinator,
    Election,
    LeaseGrant,
    LogPosition,
    PreVote,
    Vote,
    VoteRequest,
)
from filegrid.election.messages import Message as Said
from filegrid.election.quorum import Member
from filegrid.errors import DiskFailed, GridError
from filegrid.model import Role
from filegrid.net.election_driver import NO_SPACE_RETRY_SECONDS, ElectionDriver, peer_member
from filegrid.net.rpc.flow_control import SendGate
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import election_pb2, frame_pb2
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.ballot_file import BallotFile
from tests.head.manual_threads import SteppedThreads, runtime_of

A, B, C = (Member(name, b"1") for name in ("head-1", "head-2", "head-3"))
TIMING = Timing(lease_seconds=1.0)
STANDS_SECONDS = TIMING.grant_seconds + TIMING.settle_seconds
"""The time from startup until a head stands for election."""


class Electorate:
    voters = frozenset({A, B, C})
    position = LogPosition(1, 5)


class Part:
    """A participant that records its callbacks."""

    def __init__(self) -> None:
        self.told: list[tuple[object, ...]] = []

    def lead(self, epoch: int) -> None:
        self.told.append(("lead", epoch))

    def step_down(self, epoch: int, reason: str) -> None:
        self.told.append(("step down", epoch))

    def follow(self, leader: Member, epoch: int) -> None:
        self.told.append(("follow", leader.name, epoch))

    def hand_over_to(self, target: Member) -> None:
        self.told.append(("hand over", target.name))


class FakeLink:
    """A link that records each message with the ballot that was durable when it was sent."""

    def __init__(self, case: CouncilTests, to: Member) -> None:
        self.gate = SendGate()
        self._case = case
        self._to = to

    def tell(self, request: Message) -> None:
        assert isinstance(request, election_pb2.ElectionMessage)
        stored = BallotFile(self._case.disk, "/node/ballot").read()
        self._case.said.append((self._to, from_wire(request), stored))


class CouncilTests(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/node")
        self.disk.create("/node/node").close()
        self.clock = Clock()
        self.threads = SteppedThreads()
        self.part = Part()
        self.electorate = Electorate()
        self.fatal: list[GridError] = []
        self.said: list[tuple[Member, Said, Ballot]] = []
        self.election_driver = ElectionDriver(
            runtime_of(self.clock, self.disk, self.threads),
            self.electorate,
            self.part,
            me=A,
            role=Role.HEAD,
            others=[],
            member_of=peer_member,
            hello=frame_pb2.Hello,
            ballots=BallotFile(self.disk, "/node/ballot"),
            ballot=Ballot(),
            timing=TIMING,
            priority=0,
            on_fatal=self.fatal.append,
        )
        self.links = {member: FakeLink(self, member) for member in (B, C)}
        self.patch(
            self.election_driver, "link_to", lambda member: cast(Link, self.links.get(member))
        )
        self.election_driver.start()

    def messages(self, kind: type[Said]) -> list[tuple[Member, Ballot]]:
        return [(to, stored) for to, message, stored in self.said if isinstance(message, kind)]

    def test_silent_at_the_start(self) -> None:
        """After startup, a head neither votes nor stands for one lease times the clock bound
        (R5).
        """
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(9, 9))))
        self.clock.advance(STANDS_SECONDS - 0.01)
        self.assertEqual(self.said, [])
        self.clock.advance(0.02)
        self.assertEqual([to for to, _ in self.messages(Election)], [B, C])

    def test_vote(self) -> None:
        """A vote is on stable storage before it is sent."""
        self.clock.advance(STANDS_SECONDS)
        self.threads.stepped = True
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(1, 5))))
        self.assertEqual(self.messages(Vote), [])
        self.threads.step("ballot")
        self.assertEqual(self.messages(Vote), [(B, Ballot(4, B))])
        self.disk.crash()
        self.assertEqual(BallotFile(self.disk, "/node/ballot").read(), Ballot(4, B))

    def test_broken_link(self) -> None:
        """A candidate does not wait for a disconnected member; the remaining one is enough."""
        del self.links[B]
        self.clock.advance(STANDS_SECONDS)
        self.clock.advance(0)
        self.election_driver.handle(Received(C, PreVote(2)))
        self.assertEqual(self.messages(VoteRequest), [(C, Ballot(2, A))])

    def test_own_vote(self) -> None:
        """A candidate persists its own vote before requesting others, and needs a majority to
        lead.
        """
        self.clock.advance(STANDS_SECONDS)
        self.threads.stepped = True
        self.election_driver.handle(Received(B, PreVote(2)))
        self.election_driver.handle(Received(C, PreVote(2)))
        self.assertEqual(self.messages(VoteRequest), [])
        self.threads.step("ballot")
        self.assertEqual(self.messages(VoteRequest), [(B, Ballot(2, A)), (C, Ballot(2, A))])
        self.assertEqual(self.part.told, [])
        self.election_driver.handle(Received(C, Vote(2)))
        self.assertEqual(self.part.told, [("lead", 2)])
        self.assertEqual([to for to, _ in self.messages(Coordinator)], [B, C])
        self.assertFalse(self.election_driver.may_serve())
        self.election_driver.handle(Received(B, LeaseGrant(2, 1)))
        self.assertTrue(self.election_driver.may_serve())
        self.clock.pump([0.1] * 20)
        self.assertFalse(self.election_driver.may_serve())
        self.assertEqual(self.part.told, [("lead", 2), ("step down", 2)])

    def test_paused(self) -> None:
        """A leader that was paused past its lease stops serving before any timer runs."""
        self.test_leads()
        self.clock.rightNow += 5  # no timer ran
        self.assertFalse(self.election_driver.may_serve())
        self.election_driver.handle(Tick())
        self.assertEqual(self.part.told[-1], ("step down", 2))

    def test_leads(self) -> None:
        """A candidate with a majority of votes and lease grants may serve."""
        self.clock.advance(STANDS_SECONDS)
        self.election_driver.handle(Received(B, PreVote(2)))
        self.election_driver.handle(Received(C, PreVote(2)))
        self.election_driver.handle(Received(C, Vote(2)))
        self.election_driver.handle(Received(C, LeaseGrant(2, 1)))
        self.assertTrue(self.election_driver.may_serve())

    def test_follow(self) -> None:
        """A follower grants a lease and obeys the leader only after persisting the new epoch."""
        self.threads.stepped = True
        self.election_driver.handle(Received(B, Coordinator(7, 1, 0)))
        self.assertEqual(self.said, [])
        self.assertFalse(self.election_driver.accepts_entries_from(B, 7))
        self.threads.step("ballot")
        self.assertEqual(self.messages(LeaseGrant), [(B, Ballot(7))])
        self.assertTrue(self.election_driver.accepts_entries_from(B, 7))
        self.assertFalse(self.election_driver.accepts_entries_from(C, 7))
        self.assertFalse(self.election_driver.accepts_entries_from(B, 6))
        self.assertEqual(self.part.told, [("follow", "head-2", 7)])

    def test_disk_fails(self) -> None:
        """A vote that cannot be persisted is not sent, and the error is fatal (R16)."""
        self.clock.advance(STANDS_SECONDS)
        self.disk.fail_next("datasync", errno.EIO)
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(1, 5))))
        self.assertEqual(self.messages(Vote), [])
        self.assertEqual([type(error) for error in self.fatal], [DiskFailed])

    def test_disk_full(self) -> None:
        """On a full disk, the vote is delayed until there is free space."""
        self.clock.advance(STANDS_SECONDS)
        disk, capacity_bytes = self.disk, self.disk.capacity_bytes
        disk.capacity_bytes = 1
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(1, 5))))
        self.clock.advance(2 * NO_SPACE_RETRY_SECONDS)
        self.assertEqual((self.messages(Vote), self.fatal), ([], []))
        disk.capacity_bytes = capacity_bytes
        self.clock.advance(NO_SPACE_RETRY_SECONDS)
        self.assertEqual(self.messages(Vote), [(B, Ballot(4, B))])

    def test_shorter_log(self) -> None:
        """A vote goes only to a candidate whose log is at least as long as the voter's current
        log.
        """
        self.clock.advance(STANDS_SECONDS)
        self.electorate.position = LogPosition(1, 6)
        self.election_driver.log_moved()
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(1, 5))))
        self.assertEqual(self.messages(Vote), [])
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(1, 6))))
        self.assertEqual(len(self.messages(Vote)), 1)

    def test_stopped(self) -> None:
        """A stopped driver sends no messages and leaves no timers."""
        self.successResultOf(Deferred.fromCoroutine(self.election_driver.stop()))
        self.clock.advance(60)
        self.election_driver.handle(Received(B, VoteRequest(4, LogPosition(1, 5))))
        self.assertEqual(self.said, [])
        self.assertEqual(self.clock.getDelayedCalls(), [])
