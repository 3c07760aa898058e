"""Tests for redundancy schemes and their integer encoding."""

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.state.redundancy_scheme import Replicated, decode_scheme
from filegrid.model import MAX_REPLICATION


class Replication(SynchronousTestCase):
    def test_round_trip(self):
        for replication in range(MAX_REPLICATION + 1):
            self.assertEqual(decode_scheme(replication), Replicated(replication))
            self.assertEqual(decode_scheme(replication).encode(), replication)

    def test_write_quorum(self):
        """A write never waits for more replicas than the file wants."""
        self.assertEqual([Replicated(count).write_quorum(2) for count in (1, 2, 3)], [1, 2, 2])

    def test_critical(self):
        """A last replica is critical only if the file wants more than one."""
        self.assertEqual([left for left in range(4) if Replicated(3).is_critical(left)], [1])
        self.assertFalse(Replicated(1).is_critical(1))
