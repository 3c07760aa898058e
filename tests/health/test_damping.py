"""Tests for when the coordinator issues a verdict."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.opinion import Opinion, Opinions
from filegrid.election.quorum import Member
from filegrid.health.damping import (
    SAME_HEAD_INTERVAL_SECONDS,
    VERDICT_INTERVAL_SECONDS,
    Verdict,
    VerdictDamper,
)

NAMES = ("health-1", "health-2", "health-3")
A, B = Member("head-1", b"i"), Member("head-2", b"i")


class DampingCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.now = 50.0
        self.opinions = Opinions(NAMES)
        self.deliberation = VerdictDamper()

    def turn(self, leader: Member, epoch: int, *against: str) -> Verdict | None:
        """Advance by 0.2 seconds and decide, with only the nodes in `against` finding the leader
        unfit.
        """
        self.now += 0.2
        for name in NAMES:
            evidence = f"seen by {name}" if name in against else ""
            opinion = Opinion(leader=leader, epoch=epoch, evidence=evidence)
            self.opinions.hold(name, opinion, self.now)
        return self.deliberation.decide(self.opinions, epoch, self.now)

    def turns(self, count: int, leader: Member, epoch: int, *against: str) -> list[Verdict]:
        found = (self.turn(leader, epoch, *against) for _ in range(count))
        return [verdict for verdict in found if verdict is not None]


class Damping(DampingCase):
    def test_minority(self) -> None:
        """One of three health nodes never causes a verdict, however long it persists."""
        self.assertEqual(self.turns(100, A, 5, "health-2"), [])

    def test_majority(self) -> None:
        """Two of three nodes cause a verdict on the second tick, with the evidence of both."""
        self.assertIsNone(self.turn(A, 5, "health-1", "health-3"))
        evidence = {"health-1": "seen by health-1", "health-3": "seen by health-3"}
        verdict = Verdict(leader=A, epoch=5, evidence=evidence)
        self.assertEqual(self.turn(A, 5, "health-1", "health-3"), verdict)

    def test_transient(self) -> None:
        """A condition that lasts only one tick causes no verdict."""
        for _ in range(50):
            self.assertIsNone(self.turn(A, 5, *NAMES))
            self.assertIsNone(self.turn(A, 5))

    def test_once(self) -> None:
        """A verdict is issued once, and repeated only after the quiet period."""
        turns = round(SAME_HEAD_INTERVAL_SECONDS / 0.2)
        self.assertEqual(len(self.turns(turns, A, 5, *NAMES)), 1)
        self.assertEqual(len(self.turns(turns, A, 5, *NAMES)), 1)

    def test_flapping(self) -> None:
        """A head that becomes leader again gets no new verdict during the quiet period."""
        self.assertEqual(len(self.turns(2, A, 5, *NAMES)), 1)
        self.assertEqual(self.turns(20, A, 7, *NAMES), [])

    def test_next_leader(self) -> None:
        """The next leader has a grace period before any verdict."""
        self.assertEqual(len(self.turns(2, A, 5, *NAMES)), 1)
        self.assertEqual(self.turns(round(VERDICT_INTERVAL_SECONDS / 0.2) - 1, B, 6, *NAMES), [])
        self.assertEqual(len(self.turns(2, B, 6, *NAMES)), 1)

    def test_previous_coordinator(self) -> None:
        """A new coordinator takes the previous coordinator's verdicts into account."""
        self.deliberation.given(A.name, self.now)
        self.assertEqual(self.turns(20, A, 7, *NAMES), [])

    def test_past_epoch(self) -> None:
        """No verdict is issued about a past epoch."""
        self.turn(A, 5, *NAMES)
        self.assertIsNone(self.deliberation.decide(self.opinions, 6, self.now + 0.2))

    def test_different_terms(self) -> None:
        """Opinions on different terms do not add up."""
        self.now += 1
        for name, epoch in zip(NAMES, (5, 6, 7), strict=True):
            opinion = Opinion(leader=A, epoch=epoch, evidence="silent")
            self.opinions.hold(name, opinion, self.now)
        self.assertIsNone(self.opinions.condemned(self.now))
