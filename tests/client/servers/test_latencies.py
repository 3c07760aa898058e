"""Tests for detecting slow chunk servers by comparing latencies."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.servers.latencies import Latencies


class Slow(SynchronousTestCase):
    def setUp(self) -> None:
        self.latencies = Latencies()

    def test_much_slower(self) -> None:
        """A server whose mean latency is far above the others' is reported as slow, with the
        comparison.
        """
        for name in ("a", "b", "c"):
            self.assertEqual(self.latencies.note(name, 0.02), "")
        reasons = [self.latencies.note("c", 4.0) for _ in range(3)]
        self.assertIn("on other servers", reasons[-1])
        self.assertEqual(self.latencies.note("a", 0.03), "")

    def test_all_slow(self) -> None:
        """No server is reported if all are equally slow."""
        for _ in range(5):
            for name in ("a", "b", "c"):
                self.assertEqual(self.latencies.note(name, 6.0), "")

    def test_nothing_to_compare_with(self) -> None:
        """Two servers are too few to decide that one is slow."""
        self.latencies.note("a", 0.01)
        self.assertEqual(self.latencies.note("b", 9.0), "")
