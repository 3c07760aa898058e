"""How long servers of a pipeline wait for each other."""

from __future__ import annotations

from itertools import pairwise

from twisted.trial.unittest import SynchronousTestCase

from filegrid.net.chunks.write import HOP_SECONDS, max_silence_seconds


class Silence(SynchronousTestCase):
    def test_nearest_acts_first(self) -> None:
        """However many servers, and however short the caller's patience: whoever is nearest to a
        disk that hangs gives it up before anybody gives up him."""
        for servers in range(2, 12):
            for patience in (1.0, 10.0, 30.0, 600.0):
                waits = [patience]
                for behind in reversed(range(servers - 1)):
                    waits.append(max_silence_seconds(behind, waits[-1]))
                self.assertTrue(all(after < 0.95 * one for one, after in pairwise(waits)), waits)

    def test_slow_disks_have_their_time(self) -> None:
        """Where the caller waits as long as he does for three replicas."""
        self.assertEqual(max_silence_seconds(0, max_silence_seconds(1, 16.0)), HOP_SECONDS)
