"""Tests for when a preferred member requests leadership."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.preference import (
    LOSS_WINDOW_SECONDS,
    MAX_STABLE_SECONDS,
    STABLE_SECONDS,
    Preference,
    losses,
    stable_seconds,
)


class StablePeriod(SynchronousTestCase):
    def asked(self, *, lost: int, steady: range | None = None, seconds: int = 400) -> list[int]:
        """Return the seconds at which the member requests leadership, if it is stable during
        `steady`.
        """
        preference = Preference()
        return [
            now
            for now in range(seconds)
            if preference.asks(
                steady=steady is None or now in steady, lost=lambda: lost, now=float(now)
            )
        ]

    def test_first(self) -> None:
        """A member requests leadership after a stable period, and repeats the request if nothing
        happens.
        """
        self.assertEqual(self.asked(lost=0, seconds=16), [5, 10, 15])

    def test_damped(self) -> None:
        """Each loss of leadership doubles the wait, up to a limit."""
        self.assertEqual(self.asked(lost=3, seconds=100), [40, 80])
        self.assertEqual(stable_seconds(10**6), MAX_STABLE_SECONDS)

    def test_interrupted(self) -> None:
        """A member that does not follow the leader for a full stable period never requests
        leadership.
        """
        self.assertEqual(self.asked(lost=0, steady=range(2, 7)), [])
        self.assertEqual(self.asked(lost=0, steady=range(2, 8)), [7])


class Losses(SynchronousTestCase):
    def test_counted(self) -> None:
        """A loss is counted when another member succeeds this one; re-election is not a loss."""
        elections = [("a", 1.0), ("b", 2.0), ("a", 3.0), ("a", 4.0), ("b", 5.0), ("c", 6.0)]
        self.assertEqual(losses(elections, "a", 10.0), 2)
        self.assertEqual(losses(elections, "b", 10.0), 2)
        self.assertEqual(losses(elections, "c", 10.0), 0)

    def test_forgotten(self) -> None:
        """A loss expires after a window that is longer than the longest wait."""
        elections = [("a", 1.0), ("b", 2.0)]
        self.assertEqual(losses(elections, "a", 3.0 + LOSS_WINDOW_SECONDS), 0)
        self.assertGreater(LOSS_WINDOW_SECONDS, MAX_STABLE_SECONDS + STABLE_SECONDS)
