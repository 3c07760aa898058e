"""Tests for the repair delay: when it starts, how long it lasts, and what ends it."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.servers.repair_delay import WINDOW_SECONDS, RepairDelay

RACKS = {f"c{number}": f"r{number % 3}" for number in range(9)}


class RepairDelays(SynchronousTestCase):
    def setUp(self) -> None:
        self.repair_delay = RepairDelay(15.0)

    def die(self, now: float, *names: str, racks: dict[str, str] = RACKS) -> float:
        self.repair_delay.died(names, racks, now)
        return self.repair_delay.seconds_left(now)

    def test_one(self) -> None:
        """The death of one server never delays repair, even if it is a whole rack or half the
        grid.
        """
        self.assertEqual(self.die(0.0, "c0"), 0)
        self.assertEqual(self.die(100.0, "a", racks={"a": "r1", "b": "r2"}), 0)

    def test_third(self) -> None:
        """Repair is delayed when more than a third of the servers die."""
        self.assertEqual(self.die(0.0, "c0", "c1", "c2"), 0)
        self.assertEqual(self.die(1.0, "c3"), 15)
        self.assertEqual(self.repair_delay.vanished, ["c0", "c1", "c2", "c3"])

    def test_rack(self) -> None:
        """Repair is delayed when a whole rack dies, even a small one."""
        racks = {**RACKS, "d1": "r9", "d2": "r9"}
        self.assertEqual(self.die(0.0, "d1", racks=racks), 0)
        self.assertEqual(self.die(0.5, "d2", racks=racks), 15)

    def test_one_after_another(self) -> None:
        """Deaths that are far apart in time are independent and do not delay repair."""
        racks = {f"c{number}": "r" for number in range(5)}
        self.assertEqual(self.die(0.0, "c0", racks=racks), 0)
        del racks["c0"]
        self.assertEqual(self.die(WINDOW_SECONDS + 1, "c1", racks=racks), 0)

    def test_ends(self) -> None:
        """The delay ends when it expires, when a dead server returns, or when the operator ends
        it.
        """
        self.assertEqual(self.die(0.0, "c0", "c1", "c2", "c3"), 15)
        self.assertEqual(self.repair_delay.seconds_left(5.0), 10)
        self.assertEqual(self.repair_delay.seconds_left(15.0), 0)
        self.assertEqual(self.die(100.0, "c0", "c1", "c2", "c3"), 15)
        self.repair_delay.returned("c8")
        self.assertEqual(self.repair_delay.seconds_left(100.0), 15)
        self.repair_delay.returned("c2")
        self.assertEqual(self.repair_delay.seconds_left(100.0), 0)
        self.assertEqual(self.die(200.0, "c0", "c1", "c2", "c3"), 15)
        self.repair_delay.cancel()
        self.assertEqual(self.repair_delay.seconds_left(200.0), 0)

    @settings(max_examples=50, deadline=None, database=None)
    @given(
        st.lists(
            st.tuples(st.integers(0, 30), st.sampled_from(sorted(RACKS))), min_size=1, max_size=30
        )
    )
    def test_bounded(self, deaths: list[tuple[int, str]]) -> None:
        """For any sequence of deaths, repair resumes within the configured delay after the last
        one.
        """
        self.repair_delay, now = RepairDelay(15.0), 0.0
        for seconds, name in deaths:
            now += seconds
            self.repair_delay.died([name], RACKS, now)
            self.assertLessEqual(self.repair_delay.seconds_left(now), 15.0)
        self.assertEqual(self.repair_delay.seconds_left(now + 15.0), 0)
