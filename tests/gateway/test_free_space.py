"""Tests for the web page's estimate of the space that files can use."""

from twisted.trial.unittest import SynchronousTestCase

from filegrid.gateway.page.free_space import free_space


def estimate(*live, replication=3, takes_writes=True):
    servers = [{"state": "live", "free_bytes": free} for free in live]
    servers += [{"state": one, "free_bytes": 999} for one in ("dead", "suspect", "draining")]
    status = {"chunk_servers": servers, "replication": replication, "takes_writes": takes_writes}
    found = free_space(status)
    return found["bytes"], found["replicas"]


class FreeSpace(SynchronousTestCase):
    def test_equal_servers(self):
        self.assertEqual(estimate(30, 30, 30, 30), (40, 3))

    def test_large_server_holds_one_replica(self):
        self.assertEqual(estimate(10, 900, 10, 10), (15, 3))
        self.assertEqual(estimate(900, 900, 10), (10, 3))

    def test_fewer_servers_than_replicas(self):
        self.assertEqual(estimate(30, 20), (20, 2))
        self.assertEqual(estimate(30, takes_writes=False), (0, 3))
        self.assertEqual(estimate(), (0, 3))

    def test_leader_of_earlier_release(self):
        self.assertEqual(estimate(30, 20, replication=None), (50, None))
