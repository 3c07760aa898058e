"""Tests for how one health node forms its opinion of the leader."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.opinion import Opinion
from filegrid.election.quorum import Member
from filegrid.health.judge import FORGOTTEN_SECONDS, STARTUP_GRACE_SECONDS, Judge, ProbeResponse

TURN = 0.2
SILENT = 0.7
STUCK = 3.0

A, B, C = (Member(f"head-{number}", b"i") for number in (1, 2, 3))


class Heads:
    """Three fake heads led by A. Each replies to the judge on every tick unless it is silenced."""

    def __init__(self, heads: int = 3, stuck_seconds: float = STUCK) -> None:
        self.now = 100.0
        self.judge = Judge(
            heads,
            silent_seconds=SILENT,
            stuck_seconds=stuck_seconds,
            max_gap_seconds=2 * TURN,
            now=self.now,
        )
        self.answers = {
            member: ProbeResponse(
                member=member, leader=A, epoch=5, serves=member == A, last_index=7, applied_index=7
            )
            for member in (A, B, C)[:heads]
        }

    def change(self, member: Member, **fields: object) -> None:
        self.answers[member] = replace(self.answers[member], **fields)  # type: ignore[arg-type]

    def turns(self, count: int, silent: tuple[Member, ...] = ()) -> Opinion | None:
        """Run `count` ticks and return the judge's last opinion."""
        opinion = None
        for _ in range(count):
            self.now += TURN
            opinion = self.judge.judge(self.now)
            for member, answer in self.answers.items():
                if member not in silent:
                    self.judge.heard(answer)
        return opinion


class JudgeCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.heads = Heads()
        self.heads.turns(30)

    def assertFit(self, opinion: Opinion | None) -> None:
        self.assertEqual(opinion, Opinion(leader=A, epoch=5))

    def assertUnfit(self, opinion: Opinion | None, why: str) -> None:
        assert opinion is not None
        self.assertEqual(opinion.term, (A, 5))
        self.assertIn(why, opinion.evidence)


class Restored(JudgeCase):
    def test_earlier_epoch(self) -> None:
        """Heads restored from a backup continue from its older epoch, and are judged once no head
        has reported the newer epoch for a while.
        """
        self.heads.turns(5, silent=(A, B, C))
        for member in (A, B, C):
            self.heads.change(member, leader=B, epoch=3, serves=member == B)
        self.assertFit(self.heads.turns(5))  # the previous leader may only be partitioned
        opinion = self.heads.turns(round(FORGOTTEN_SECONDS / TURN) + 2)
        self.assertEqual(opinion, Opinion(leader=B, epoch=3))
        opinion = self.heads.turns(10, silent=(B,))
        assert opinion is not None
        self.assertEqual((opinion.term, bool(opinion.evidence)), ((B, 3), True))

    def test_late_answer(self) -> None:
        """A deposed leader that still claims to lead is not treated as the leader."""
        self.heads.change(B, leader=B, epoch=4, serves=True)
        self.assertFit(self.heads.turns(100))


class Silence(JudgeCase):
    def test_idle_leader(self) -> None:
        """An idle leader that replies to probes stays fit indefinitely."""
        self.assertFit(self.heads.turns(100))

    def test_lost_probe(self) -> None:
        """One or two lost probes in a row do not make the leader unfit, however often that
        happens.
        """
        self.assertFit(self.heads.turns(2, silent=(A,)))
        for _ in range(20):
            self.assertFit(self.heads.turns(1))
            self.assertFit(self.heads.turns(2, silent=(A,)))

    def test_silent(self) -> None:
        """A leader that misses three probes in a row is unfit until it replies again."""
        self.assertUnfit(self.heads.turns(4, silent=(A,)), "no answer for 0.")
        self.heads.turns(1)
        self.assertFit(self.heads.turns(1))

    def test_standby(self) -> None:
        """A silent standby does not affect the opinion of the leader."""
        self.assertFit(self.heads.turns(20, silent=(B,)))

    def test_cut_off(self) -> None:
        """A judge that cannot reach a majority of the heads besides the leader has no opinion."""
        self.assertIsNone(self.heads.turns(10, silent=(A, B, C)))
        self.heads.turns(10)
        self.assertIsNone(self.heads.turns(10, silent=(A, B)))

    def test_only_head(self) -> None:
        """The only head of a grid is never declared unfit, since no other could replace it."""
        alone = Heads(1)
        alone.turns(30)
        self.assertIsNone(alone.turns(30, silent=(A,)))
        alone.change(A, disk_waits_seconds=60.0)
        self.assertIsNone(alone.turns(30))

    def test_judge_was_paused(self) -> None:
        """Time during which the judge was paused does not count against the leader (R18)."""
        self.heads.now += 3600
        self.assertFit(self.heads.turns(1))
        self.assertFit(self.heads.turns(10))

    def test_judge_started(self) -> None:
        """A newly started judge allows time for its links to connect."""
        heads = Heads()
        turns = round(STARTUP_GRACE_SECONDS / TURN)
        self.assertFit(heads.turns(turns, silent=(A,)))
        self.assertUnfit(heads.turns(5, silent=(A,)), "no answer")

    def test_another_leads(self) -> None:
        """A new leader's silence from before its term does not count against it."""
        self.heads.turns(10, silent=(B,))
        for member in (A, C):
            self.heads.change(member, leader=B, epoch=6, serves=False)
        opinion = self.heads.turns(3, silent=(B,))
        self.assertEqual(opinion, Opinion(leader=B, epoch=6))
        opinion = self.heads.turns(3, silent=(B,))
        assert opinion is not None
        self.assertIn("no answer", opinion.evidence)

    def test_older_epoch(self) -> None:
        """A lagging head's report of an older leader is ignored."""
        self.heads.change(B, leader=C, epoch=4)
        self.assertFit(self.heads.turns(10))
        self.assertUnfit(self.heads.turns(5, silent=(A,)), "no answer")


class Progress(JudgeCase):
    def test_disk(self) -> None:
        """A leader whose disk hangs is unfit, even though it replies to probes."""
        self.heads.change(A, disk_waits_seconds=STUCK - 0.1)
        self.assertFit(self.heads.turns(2))
        self.heads.change(A, disk_waits_seconds=STUCK)
        self.assertUnfit(self.heads.turns(2), "a write to its log has been pending for 3.0 s")

    def test_all_disks(self) -> None:
        """The judge has no opinion if the other heads' disks also hang, as on a shared machine."""
        for member in (A, B, C):
            self.heads.change(member, disk_waits_seconds=STUCK - 1)
        self.heads.turns(2)
        self.heads.change(A, disk_waits_seconds=STUCK)
        self.assertIsNone(self.heads.turns(2))

    def test_stuck(self) -> None:
        """A leader that accepts entries but cannot commit them becomes unfit after a timeout."""
        self.heads.change(A, last_index=9)
        self.assertFit(self.heads.turns(14))
        self.assertUnfit(self.heads.turns(3), "no progress for 3.")

    def test_busy(self) -> None:
        """A leader that always has a backlog but makes progress is fit."""
        for number in range(50):
            self.heads.change(A, last_index=100 + number, applied_index=50 + number)
            self.assertFit(self.heads.turns(1))

    def test_idle_before(self) -> None:
        """Idle time does not count as time without progress."""
        self.heads.turns(1000)
        self.heads.change(A, last_index=8)
        self.assertFit(self.heads.turns(10))

    def test_infrequent_probes(self) -> None:
        """The interval between two replies does not count as a stall, however long it is."""
        self.heads = Heads(stuck_seconds=TURN)
        self.assertFit(self.heads.turns(5))
        self.heads.change(A, last_index=8)
        self.assertFit(self.heads.turns(2))
        self.assertUnfit(self.heads.turns(1), "no progress for 0.2 s (pending entries: 1)")

    def test_serves_nothing(self) -> None:
        """A leader that does not serve for a long time is unfit, unless it is still making progress
        at startup.
        """
        self.heads.change(A, serves=False)
        self.assertFit(self.heads.turns(14))
        self.assertUnfit(self.heads.turns(3), "not been serving for 3.")
        self.heads.change(A, applied_index=8, last_index=99)
        self.heads.turns(1)
        self.assertFit(self.heads.turns(10))

    def test_stepped_down(self) -> None:
        """A leader that reports that it has stepped down is not declared unfit."""
        self.heads.change(A, leader=None, serves=False, disk_waits_seconds=9.0)
        self.assertFit(self.heads.turns(30))


class IrregularTicks(SynchronousTestCase):
    @given(st.lists(st.tuples(st.booleans(), st.floats(0, 5)), max_size=60))
    @settings(max_examples=50, deadline=None, database=None)
    def test_heard_lately(self, steps: list[tuple[bool, float]]) -> None:
        """A leader that replied on the previous tick is never considered silent, however irregular
        the ticks are.
        """
        heads = Heads()
        heads.turns(2)
        missed = 0
        for answers, seconds in steps:
            heads.now += seconds
            opinion = heads.judge.judge(heads.now)
            for member in (A, B, C) if answers else (B, C):
                heads.judge.heard(heads.answers[member])
            if missed == 0:
                self.assertEqual(opinion, Opinion(leader=A, epoch=5))
            missed = 0 if answers else missed + 1
