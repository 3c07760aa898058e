"""Unit tests for :mod:`filegrid.head.servers.connectivity`, which grid tests also cover."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.servers.connectivity import count_joined
from filegrid.head.servers.liveness import State
from filegrid.protocol.wire.chunk_pb2 import JoinedHead, Load
from filegrid.protocol.wire.frame_pb2 import Hello


class Joined(SynchronousTestCase):
    def test_joined(self) -> None:
        """A live server counts as not joined to a head only if it reports so; servers of earlier
        releases report nothing.
        """
        head = JoinedHead(name="head-2", boot_count=7)
        before = JoinedHead(name="head-2", boot_count=6)
        link: Any = SimpleNamespace(peer=SimpleNamespace(name="head-2"), peer_hello=Hello())
        link.peer_hello.boot_count = 7
        for heads, found in (
            ([], (0, 0)),
            ([[]], (1, 1)),
            ([[head], [head]], (2, 2)),
            ([[before], [head]], (1, 2)),
            ([[before], [], []], (2, 3)),  # missing one of three is not down
        ):
            roster: Any = MagicMock()
            roster.__iter__.return_value = [
                SimpleNamespace(name="", load=Load(heads=h)) for h in heads
            ]
            roster.state.return_value = State.LIVE
            self.assertEqual(count_joined(roster, link), found)
