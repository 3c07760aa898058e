"""Tests for the disk usage of folders."""

from __future__ import annotations

import sys
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.tools.disk_usage import walk_usage
from filegrid.protocol.wire.head_pb2 import Listing, Total
from filegrid.protocol.wire.values_pb2 import NODE_KIND_FOLDER, Node


class DiskUsageTests(SynchronousTestCase):
    def test_deep(self) -> None:
        """The depth of a tree is not limited by Python's stack."""
        depth = sys.getrecursionlimit() + 10

        async def call(request, _):
            folder = Node(path=f"{request.path}/a", kind=NODE_KIND_FOLDER)
            return Listing(nodes=[folder], totals=[Total()])

        async def paths():
            client = Mock()
            client.access.session.call = call
            return [one.entry.path async for one in walk_usage(client, "/a", depth)]

        found = self.successResultOf(paths())
        self.assertEqual(found, ["/a" * (level + 1) for level in range(depth, 0, -1)])
