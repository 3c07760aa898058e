"""Tests for shrinking a failing run to fewer faults."""

from __future__ import annotations

from collections.abc import Sequence

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation.shrinking import shrink


class Shrinking(SynchronousTestCase):
    @settings(max_examples=100, deadline=None, database=None)
    @given(st.sets(st.integers(1, 60), max_size=4))
    def test_finds_minimal_set(self, guilty: set[int]) -> None:
        """Shrinking keeps exactly the faults that cause the failure."""
        found = shrink(range(1, 61), lambda some: guilty <= set(some), max_tries=10_000)
        self.assertEqual(set(found), guilty)

    def test_bounded(self) -> None:
        """Shrinking stops at its limit on attempts, with a set that is known to fail."""
        tried: list[Sequence[int]] = []

        def fails(some: Sequence[int]) -> bool:
            tried.append(some)
            return {7, 31} <= set(some)

        found = shrink(range(100), fails, max_tries=5)
        self.assertEqual(len(tried), 5)
        self.assertLessEqual({7, 31}, set(found))
