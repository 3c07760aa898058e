"""Tests for which unreferenced chunks the garbage collector examines."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.healing.garbage_collector import FIRST_COPIED, unreferenced_since
from filegrid.head.servers.redundancy import UnreferencedChunk
from filegrid.model import ChunkId


class UnreferencedSince(SynchronousTestCase):
    def test_any_number(self) -> None:
        """Every chunk that is old enough is returned, however many old and new chunks there are."""
        for count in (0, 1, FIRST_COPIED - 1, FIRST_COPIED, 5 * FIRST_COPIED):
            ids = [ChunkId(number.to_bytes(16, "big")) for number in range(count)]
            known = {one: UnreferencedChunk(since=number // 2) for number, one in enumerate(ids)}
            for old in {0, 1, count // 2, count}:
                expected = ids[: 2 * (old + 1)]
                self.assertEqual(unreferenced_since(known, old), expected, (count, old))
            self.assertEqual(unreferenced_since(known, -1), [])
