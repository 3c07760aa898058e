"""Tests for the timeouts between the servers of a write pipeline."""

from __future__ import annotations

from itertools import pairwise

from twisted.trial.unittest import SynchronousTestCase

from filegrid.net.chunks.write import HOP_SECONDS, max_silence_seconds


class Silence(SynchronousTestCase):
    def test_timeouts_shrink_along_pipeline(self) -> None:
        """For any pipeline length and caller timeout, the server nearest to a hung disk times out
        before those upstream.
        """
        for servers in range(2, 12):
            for timeout in (1.0, 10.0, 30.0, 600.0):
                waits = [timeout]
                for behind in reversed(range(servers - 1)):
                    waits.append(max_silence_seconds(behind, waits[-1]))
                self.assertTrue(all(after < 0.95 * one for one, after in pairwise(waits)), waits)

    def test_last_hop_gets_full_timeout(self) -> None:
        """With the caller's timeout for three replicas, the last hop gets the full HOP_SECONDS."""
        self.assertEqual(max_silence_seconds(0, max_silence_seconds(1, 16.0)), HOP_SECONDS)
