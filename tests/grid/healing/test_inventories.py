"""Test chunk inventories, which are sent in full once per connection and then as deltas."""

from __future__ import annotations

from unittest import mock

from filegrid.chunk.head_links import HeadLinks
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.service import ChunkServer
from filegrid.head.servers import inventories
from filegrid.model import Chunk
from tests.grid.multi_head_case import HeadsCase


class Handover(HeadsCase):
    """Handovers to a head that already has every inventory."""

    def setUp(self) -> None:
        super().setUp()
        self.patch(inventories, "PAGE_CHUNKS", 4)
        self.pages = 0
        page = Inventory.page

        def counted(inventory: Inventory, after: bytes, limit: int) -> tuple[list[Chunk], bool]:
            self.pages += 1
            return page(inventory, after, limit)

        self.patch(Inventory, "page", counted)
        for number in range(20):
            self.put(f"/{number}", b"some")

    def hand_over(self) -> None:
        """Hand over right after a write, and assert that the new leader knows every replica."""
        old = self.leader()
        self.put("/last", b"last")
        target = self.node(self.standbys()[0])._election.me
        self.node(old)._election.hand_over(target)
        leader = self.node(self.until_another_leads(old))
        self.until(lambda: leader._roster.complete)
        for machine in self.grid.chunk_servers:
            assert isinstance(machine.node, ChunkServer)
            held = machine.node._inventory.ids()
            known, following = leader._fleet.locations.of_server(machine.name, b"")
            self.assertEqual((known, following), (held, None))

    def test_once(self) -> None:
        """A new leader learns the latest changes without any full inventory being sent again."""
        self.pages = 0
        self.hand_over()
        self.assertEqual(self.pages, 0)

    def test_earlier_release(self) -> None:
        """The full inventory is read again from chunk servers of an earlier release."""
        with mock.patch.object(HeadLinks, "flush_changes", lambda *_: False):
            self.hand_over()
        self.assertGreater(self.pages, 0)
