"""Test half-open connections, which one end has dropped without the other end noticing."""

from __future__ import annotations

from filegrid.model import Role
from tests.grid.case import CHUNK, GridCase, content

BACK_SECONDS = 15.0
"""The time needed to detect a dead connection and reconnect."""


class VanishedCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.put("/f", content(4 * CHUNK))
        self.grid.advance(10)  # from now on, all connections are idle

    def assert_green(self) -> None:
        status = self.status()
        self.assertEqual((status.condition, [*status.because]), ("green", []))


class OneHead(VanishedCase):
    def test_all_cut_off(self) -> None:
        """Chunk servers that the head dropped during a partition reconnect soon after it heals."""
        self.grid.network.isolate(self.grid.head.name)
        self.grid.advance(12)
        self.grid.network.rejoin(self.grid.head.name)
        self.grid.advance(BACK_SECONDS)
        self.assert_green()


class ThreeHeads(VanishedCase):
    heads = 3

    def test_standby_lost_its_power(self) -> None:
        """After a power loss, a standby learns all chunk locations and can become the leader."""
        leader = self.grid.leader()
        standby = next(one for one in self.grid.heads if one is not leader)
        standby.crash()
        self.grid.advance(1)
        self.grid.wait(standby.start())
        self.grid.advance(BACK_SECONDS)
        self.assert_green()
        operator = self.new_client("ops", role=Role.OPERATOR)
        self.run_(operator.hand_over(standby.name))
        self.run_(operator.close())
        self.grid.advance(1)
        self.assertIs(self.grid.leader(), standby)
        self.assert_green()
