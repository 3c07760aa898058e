"""Tests for lease and quorum arithmetic."""

from __future__ import annotations

import math

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.lease import Abstention, LeaderLease, Timing
from filegrid.election.quorum import Member, Membership

A, B, C, D, E = (Member(name, b"1") for name in "abcde")
FIVE = Membership(frozenset((A, B, C, D, E)))
TIMING = Timing(lease_seconds=8.0, clock_rate_bound=1.25)


class QuorumTests(SynchronousTestCase):
    """Which members count toward a quorum, and how many are needed."""

    def test_majority(self) -> None:
        """A majority is more than half of all voters, reachable or not."""
        sizes = {n: Membership(frozenset(map(Member, "abcdefg"[:n]))).majority for n in range(1, 8)}
        self.assertEqual(sizes, {1: 1, 2: 2, 3: 2, 4: 3, 5: 3, 6: 4, 7: 4})

    def test_incarnations(self) -> None:
        """Wiped members, non-members and learners do not count toward a majority (R2)."""
        learner = Member("f", b"1")
        membership = Membership(FIVE.voters, frozenset((learner,)))
        others = (Member("c", b"2"), Member("x", b"1"), learner)
        self.assertFalse(membership.has_majority((A, B, *others)))
        self.assertTrue(membership.has_majority((A, B, D, *others)))
        self.assertEqual(membership.besides(A), [B, C, D, E, learner])
        self.assertEqual(membership.voters_besides(A), [B, C, D, E])

    def test_neighbours_share_a_member(self) -> None:
        """The majorities of two memberships that differ by one voter always overlap (R7)."""
        for n in range(1, 8):
            smaller = Membership(frozenset(map(Member, "abcdefgh"[:n])))
            larger = Membership(frozenset(map(Member, "abcdefgh"[: n + 1])))
            self.assertGreater(smaller.majority + larger.majority, n + 1)


class LeaderLeaseTests(SynchronousTestCase):
    """The leader's view of its lease."""

    def test_counts_from_sending(self) -> None:
        """A grant is valid for one lease from when its renewal was sent, however late it arrives
        (R5).
        """
        hold = LeaderLease(TIMING, 100.0)
        first = hold.renew(100.0)
        hold.granted(B, first)
        self.assertEqual(hold.until(A, FIVE), -math.inf)
        hold.granted(C, first)
        self.assertEqual(hold.until(A, FIVE), 108.0)

    def test_least_of_the_majority(self) -> None:
        """The lease ends with the oldest grant that a majority needs."""
        hold = LeaderLease(TIMING, 0.0)
        numbers = [hold.renew(at) for at in (0.0, 1.0, 2.0)]
        for member, number in zip((B, C, D), numbers, strict=True):
            hold.granted(member, number)
        self.assertEqual(hold.until(A, FIVE), 9.0)
        hold.granted(D, numbers[0])  # superseded by the later grant
        self.assertEqual(hold.until(A, FIVE), 9.0)
        hold.granted(Member("e", b"2"), numbers[2])
        self.assertEqual(hold.until(A, FIVE), 9.0)

    def test_forgets(self) -> None:
        """Grants for renewals that are older than one lease, or were never sent, are ignored."""
        hold = LeaderLease(TIMING, 0.0)
        old = hold.renew(0.0)
        hold.renew(8.0)
        for number in (old, 77):
            hold.granted(B, number)
            hold.granted(C, number)
        self.assertEqual(hold.until(A, FIVE), -math.inf)

    def test_different_lease_settings(self) -> None:
        """A leader's lease lasts no longer than its followers abstain, whatever its own setting is
        (R5).
        """
        hold = LeaderLease(TIMING, 0.0)
        late, early = hold.renew(0.0), hold.renew(2.0)
        hold.granted(B, early, 4.0)
        self.assertEqual(hold.renew_at, 3.0)  # four renewals within the shorter lease
        hold.granted(C, early, 60.0)
        self.assertEqual(hold.until(A, FIVE), 6.0)
        hold.granted(B, late, 8.0)  # superseded, so its lease length is ignored
        self.assertEqual(hold.until(A, FIVE), 6.0)
        hold.renew(3.0)
        self.assertEqual(hold.renew_at, 4.0)  # even if the grant for this renewal is lost

    def test_lapse(self) -> None:
        """A new leader has one lease period to get its first majority; after that the granted lease
        applies.
        """
        hold = LeaderLease(TIMING, 10.0)
        self.assertEqual(hold.lapses_at(A, FIVE), 18.0)
        number = hold.renew(12.0)
        hold.granted(B, number)
        hold.granted(C, number)
        self.assertEqual(hold.lapses_at(A, FIVE), 20.0)

    def test_alone(self) -> None:
        """A single voter needs no grants."""
        self.assertEqual(LeaderLease(TIMING, 0.0).until(A, Membership(frozenset((A,)))), math.inf)


class AbstentionTests(SynchronousTestCase):
    """The followers' view of a lease."""

    def test_after_start(self) -> None:
        """After a start, a member does not vote for one lease times the clock rate bound (R5)."""
        abstention = Abstention(TIMING, 5.0)
        self.assertEqual(abstention.ends_at(), 15.0)
        self.assertFalse(abstention.allows(B, 1, 14.9))
        self.assertTrue(abstention.allows(B, 1, 15.0))

    def test_while_a_grant_runs(self) -> None:
        """While a lease is valid, only its leader can get a vote, and only for a later epoch
        (R5).
        """
        abstention = Abstention(TIMING, 0.0)
        abstention.granted(B, 3, 20.0)
        self.assertEqual(abstention.ends_at(), 30.0)
        self.assertFalse(abstention.allows(C, 4, 29.9))
        self.assertFalse(abstention.allows(B, 3, 29.9))
        self.assertTrue(abstention.allows(B, 4, 29.9))
        self.assertTrue(abstention.allows(C, 4, 30.0))

    def test_release(self) -> None:
        """A grant ends early only if its leader releases it for that epoch or a later one."""
        for leader, epoch, ended in ((C, 3, False), (B, 2, False), (B, 3, True), (B, 4, True)):
            abstention = Abstention(TIMING, 0.0)
            abstention.granted(B, 3, 20.0)
            abstention.released(leader, epoch)
            self.assertEqual(abstention.allows(D, 9, 20.0), ended)

    @settings(max_examples=50, deadline=None, database=None)
    @given(
        lease=st.floats(0.1, 60),
        bound=st.floats(1, 2),
        leader_rate=st.floats(0, 1),
        grantor_rate=st.floats(0, 1),
        way=st.floats(0, 100),
    )
    def test_ends_before_another_vote(
        self, lease: float, bound: float, leader_rate: float, grantor_rate: float, way: float
    ) -> None:
        """With clock drift within the bound, no follower may vote before the leader's lease has
        ended.
        """
        timing = Timing(lease_seconds=lease, clock_rate_bound=bound)
        leader_clock, grantor_clock = (1 + r * (bound - 1) for r in (leader_rate, grantor_rate))
        hold = LeaderLease(timing, 0.0)
        hold.granted(B, hold.renew(0.0))
        ended_at = hold.until(A, Membership(frozenset((A, B, C)))) / leader_clock
        abstention = Abstention(timing, -1000.0)
        abstention.granted(A, 1, way * grantor_clock)
        self.assertLessEqual(ended_at, abstention.ends_at() / grantor_clock * (1 + 1e-9))
