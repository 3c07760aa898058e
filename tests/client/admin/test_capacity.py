"""Tests for :mod:`filegrid.client.admin.capacity`."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.admin.capacity import capacity_of
from filegrid.client.stat import FolderPolicy
from filegrid.protocol.wire.head_pb2 import ServerStatus

SERVERS = [
    ServerStatus(state="live", capacity_bytes=3000, free_bytes=1500),
    ServerStatus(state="suspect", capacity_bytes=3000, free_bytes=600),
    ServerStatus(state="dead", capacity_bytes=9000, free_bytes=9000),
]


def policy(path: str, **said: int) -> FolderPolicy:
    values = dict.fromkeys(("replication", "spread", "trash_seconds", "quota_bytes", "quota_files"))
    return FolderPolicy(path=path, **{**values, "used_bytes": 0, "used_files": 0, **said})  # type: ignore[arg-type]


class Capacities(SynchronousTestCase):
    def test_replicas(self) -> None:
        """Capacity is divided by the replication factor of the nearest folder that sets one."""
        policies = [policy("/a", replication=2), policy("/a/b", replication=1), policy("/ab")]
        self.assertEqual(capacity_of("/", 3, SERVERS, policies), (2000, 700, None, None))
        self.assertEqual(capacity_of("/a/c", 3, SERVERS, policies)[:2], (3000, 1050))
        self.assertEqual(capacity_of("/a/b", 3, SERVERS, policies)[:2], (6000, 2100))

    def test_quotas(self) -> None:
        """The quota that leaves the least free space applies, and an exceeded quota leaves none."""
        policies = [
            policy("/a", quota_bytes=1000, used_bytes=900, quota_files=10, used_files=4),
            policy("/a/b", quota_bytes=5000, used_bytes=0, quota_files=100, used_files=99),
        ]
        self.assertEqual(capacity_of("/a/b", 3, SERVERS, policies), (1000, 100, 100, 1))
        self.assertEqual(capacity_of("/a", 3, SERVERS, policies), (1000, 100, 10, 6))
        self.assertEqual(capacity_of("/", 3, SERVERS, policies)[:2], (2000, 700))
        passed = [policy("/", quota_bytes=10, used_bytes=20)]
        self.assertEqual(capacity_of("/", 3, SERVERS, passed)[:2], (10, 0))
