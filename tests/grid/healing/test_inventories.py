"""Heads learn what chunk servers hold: all of it once over each link, then only what changes."""

from __future__ import annotations

from unittest import mock

from filegrid.chunk.head_links import HeadLinks
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.service import ChunkServer
from filegrid.head.servers import inventories
from filegrid.model import Chunk
from tests.grid.multi_head_case import HeadsCase


class Handover(HeadsCase):
    """Another head leads, and has all lists already."""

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
        """Right after a change of which the standbys have not heard: they are told later."""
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
        """No list is sent anew, and the new leader knows all the same what came last."""
        self.pages = 0
        self.hand_over()
        self.assertEqual(self.pages, 0)

    def test_earlier_release(self) -> None:
        """Chunk servers that tell all again whatever they are asked are read again."""
        with mock.patch.object(HeadLinks, "flush_changes", lambda *_: False):
            self.hand_over()
        self.assertGreater(self.pages, 0)
