"""Which strays the collector looks at."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.healing.garbage_collector import FIRST_COPIED, known_until
from filegrid.head.servers.redundancy import Stray
from filegrid.model import ChunkId


class KnownUntil(SynchronousTestCase):
    def test_any_number(self) -> None:
        """All of that age, however many they and the others are."""
        for count in (0, 1, FIRST_COPIED - 1, FIRST_COPIED, 5 * FIRST_COPIED):
            ids = [ChunkId(number.to_bytes(16, "big")) for number in range(count)]
            known = {one: Stray(since=number // 2) for number, one in enumerate(ids)}
            for old in {0, 1, count // 2, count}:
                expected = ids[: 2 * (old + 1)]
                self.assertEqual(known_until(known, old), expected, (count, old))
            self.assertEqual(known_until(known, -1), [])
