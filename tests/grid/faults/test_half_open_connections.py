"""Connections that are lost at one end only, as nobody could say so at the other."""

from __future__ import annotations

from filegrid.model import Role
from tests.grid.case import CHUNK, GridCase, content

BACK_SECONDS = 15.0
"""What it takes to notice, and to connect again."""


class VanishedCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.put("/f", content(4 * CHUNK))
        self.grid.advance(10)  # from now on nobody has news for anybody

    def assert_green(self) -> None:
        status = self.status()
        self.assertEqual((status.condition, [*status.because]), ("green", []))


class OneHead(VanishedCase):
    def test_all_cut_off(self) -> None:
        """Servers that the head gave up while it was cut off from them are back soon after."""
        self.grid.network.isolate(self.grid.head.name)
        self.grid.advance(12)
        self.grid.network.rejoin(self.grid.head.name)
        self.grid.advance(BACK_SECONDS)
        self.assert_green()


class ThreeHeads(VanishedCase):
    heads = 3

    def test_standby_lost_its_power(self) -> None:
        """Once it is back it knows where all chunks are, and can take the lead."""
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
