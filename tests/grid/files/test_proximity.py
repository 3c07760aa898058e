"""Test that clients read from nearby servers, chosen by rack or by measured latency."""

from __future__ import annotations

from unittest import mock

from filegrid.client.grid import GridClient
from filegrid.client.servers.proximity import Proximity
from filegrid.model import Role
from tests.grid.case import CHUNK, GridCase, content

FAR_SECONDS = 0.01
"""The one-way latency between racks; a round trip takes 20 ms."""


class Near(GridCase):
    """A client in rack r1 with chunk-1 and chunk-4; all other chunk servers are distant."""

    chunk_servers = 6
    files = 12

    def setUp(self) -> None:
        super().setUp()
        for number in range(self.files):
            self.put(f"/f{number}", content(CHUNK, number))
        network = self.grid.network
        near = {"client-2", "client-3", "head-1", "chunk-1", "chunk-4"}
        for here in ("client-2", "client-3", *near):
            for there in ("chunk-2", "chunk-3", "chunk-5", "chunk-6"):
                for way in ((here, there), (there, here)):
                    network.conditions(*way).latency_seconds = FAR_SECONDS

    def client_in(self, name: str, rack: str) -> GridClient:
        runtime, identity = self.grid.client_runtime(name, Role.CLIENT)
        return GridClient(runtime, identity, [*self.grid.head_addresses], rack=rack)

    def far_reads(self, client: GridClient) -> int:
        """Read from every file, and return how many reads took a round trip to another rack."""
        far = 0
        for number in range(self.files):
            begun = self.grid.clock.seconds()
            data = self.run_(client.read_bytes(f"/f{number}", 70_000, 100))
            self.assertEqual(data, content(CHUNK, number)[70_000:70_100])
            far += self.grid.clock.seconds() - begun > 2 * FAR_SECONDS
        return far

    def test_by_rack(self) -> None:
        """A client that knows its rack always reads from a replica in that rack."""
        client = self.client_in("client-2", "dc1/r1")
        self.assertEqual(self.far_reads(client), 0)
        self.run_(client.close())

    def test_by_measure(self) -> None:
        """A client without a rack finds the nearby servers by measuring its first reads."""
        client = self.client_in("client-3", "")
        with mock.patch.object(
            Proximity, "note", autospec=True, side_effect=Proximity.note
        ) as note:
            # An unmeasured server is only chosen at random, so one pass may miss it.
            for _ in range(10):
                self.far_reads(client)
                if len({call.args[1] for call in note.call_args_list}) == self.chunk_servers:
                    break
        self.assertEqual(self.far_reads(client), 0)
        self.run_(client.close())

    def test_near_one_is_away(self) -> None:
        """Reads use distant servers while the nearby ones are down, and switch back afterwards."""
        client = self.client_in("client-2", "dc1/r1")
        for name in ("chunk-1", "chunk-4"):
            self.grid.machine(name).kill()
        self.assertGreater(self.far_reads(client), 0)
        for name in ("chunk-1", "chunk-4"):
            self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(15)
        self.assertEqual(self.far_reads(client), 0)
        self.run_(client.close())
