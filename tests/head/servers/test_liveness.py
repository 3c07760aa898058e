"""Tests for chunk server liveness: silence, lost links, rejoining, and a paused head."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.servers.liveness import Liveness, State


class JudgeCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.liveness = Liveness(suspect_seconds=2, dead_seconds=5, max_gap_seconds=1)
        self.liveness.joined("a", 0.0)
        self.liveness.judge(0.0)

    def judge(self, start: float, end: float) -> list[tuple[float, str]]:
        """Check liveness every half second, as the head does. Return the time and name of each
        death.
        """
        died = []
        now = start
        while now <= end:
            died += [(now, name) for name in self.liveness.judge(now)]
            now += 0.5
        return died


class Judging(JudgeCase):
    def test_silence(self) -> None:
        """A silent server is suspect after 2 s and dead after 5 s, once."""
        self.judge(0.5, 1.5)
        self.assertIs(self.liveness.state("a"), State.LIVE)
        self.judge(2.0, 2.0)
        self.assertIs(self.liveness.state("a"), State.SUSPECT)
        self.assertEqual(self.judge(2.5, 9.0), [(5.0, "a")])
        self.assertIs(self.liveness.state("a"), State.DEAD)

    def test_heard_again(self) -> None:
        """A suspect server becomes live again when it replies."""
        self.judge(0.5, 3.0)
        self.liveness.heard("a", 3.0)
        self.assertIs(self.liveness.state("a"), State.LIVE)
        self.assertEqual(self.judge(3.5, 7.5), [])

    def test_lost_link(self) -> None:
        """A server whose link is lost is suspect at once, and stays suspect until it rejoins."""
        self.liveness.link_lost("a")
        self.assertIs(self.liveness.state("a"), State.SUSPECT)
        self.liveness.heard("a", 0.5)  # a reply that was already in flight
        self.assertIs(self.liveness.state("a"), State.SUSPECT)
        self.assertIs(self.liveness.joined("a", 1.0), State.SUSPECT)
        self.assertIs(self.liveness.state("a"), State.LIVE)

    def test_dead_server_rejoins(self) -> None:
        """When a dead server rejoins, its previous state is reported as dead rather than
        suspect.
        """
        self.judge(0.5, 6.0)
        self.assertIs(self.liveness.joined("a", 6.0), State.DEAD)
        self.assertIs(self.liveness.state("a"), State.LIVE)

    def test_paused_head(self) -> None:
        """Time during which the head itself was paused does not count as a server's silence
        (R18).
        """
        self.judge(0.5, 1.0)
        self.assertEqual(self.liveness.judge(60.0), [])
        self.assertIs(self.liveness.state("a"), State.SUSPECT)
        self.assertEqual(self.judge(60.5, 62.0), [])
        self.assertEqual([name for _, name in self.judge(62.5, 64.5)], ["a"])

    def test_new_term(self) -> None:
        """A new leader gives each server as long to join as a silent server has to reply."""
        self.liveness.begin(0.0, ["a", "b"])
        self.assertIs(self.liveness.state("b"), State.SUSPECT)
        self.liveness.joined("a", 0.0)
        self.assertEqual(self.judge(0.5, 4.5), [])
        self.liveness.heard("a", 4.5)
        self.assertEqual([name for _, name in self.judge(5.0, 6.0)], ["b"])


class Leaving(JudgeCase):
    def test_clean_shutdown(self) -> None:
        """A server that announces its shutdown is suspect at once, and dead when its grace period
        ends.
        """
        self.liveness.left("a", 30.0)
        self.assertIs(self.liveness.state("a"), State.SUSPECT)
        self.liveness.heard("a", 0.5)  # a reply that was already in flight
        self.assertIs(self.liveness.state("a"), State.SUSPECT)
        self.assertEqual(self.judge(0.5, 29.5), [])
        self.assertEqual(self.liveness.away_seconds("a", 29.5), 0.5)
        self.assertEqual(self.judge(30.0, 31.0), [(30.0, "a")])
        self.assertEqual(self.liveness.away_seconds("a", 31.0), 0)

    def test_return_in_time(self) -> None:
        """A server that returns within its grace period is subject to the normal timeouts again."""
        self.liveness.left("a", 30.0)
        self.judge(0.5, 3.0)
        self.assertIs(self.liveness.joined("a", 3.0), State.SUSPECT)
        self.assertEqual(self.judge(3.5, 9.0), [(8.0, "a")])

    def test_grace_period_survives_new_term(self) -> None:
        """A grace period carries over into a new term, and `give_up` ends it early."""
        self.liveness.left("a", 30.0)
        self.liveness.begin(1.0, ["a"])
        self.assertEqual(self.judge(1.5, 20.0), [])
        self.liveness.give_up(20.0)
        self.assertEqual(self.judge(20.5, 21.0), [(20.5, "a")])
