"""Tests for :mod:`filegrid.client.edit.byte_ranges`."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.edit.byte_ranges import ByteRanges

MOST = 30

_place = st.integers(0, MOST)


class AgainstASet(SynchronousTestCase):
    @given(st.lists(st.tuples(st.booleans(), _place, _place), max_size=12), _place, _place)
    def test_matches_a_set_of_offsets(
        self, changes: list[tuple[bool, int, int]], start: int, end: int
    ) -> None:
        """The ranges hold exactly the offsets that were added and not cut, and are merged."""
        held, places = ByteRanges(), set[int]()
        for is_added, first, last in changes:
            (held.add if is_added else held.cut)(first, last)
            here = range(first, last)
            places = places.union(here) if is_added else places.difference(here)
        ranges = [*held]
        self.assertEqual({one for first, last in ranges for one in range(first, last)}, places)
        self.assertEqual((held.size, len(held)), (len(places), len(ranges)))
        self.assertTrue(all(first < last for first, last in ranges))
        self.assertTrue(all(a[1] < b[0] for a, b in pairwise(ranges)))
        pieces = [*held.split(start, end)]
        found = [(one, is_here) for first, last, is_here in pieces for one in range(first, last)]
        self.assertEqual(found, [(one, one in places) for one in range(start, end)])
