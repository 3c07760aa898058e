"""Test the throughput of large files over high-latency links between racks."""

from __future__ import annotations

from itertools import permutations

from filegrid.client.grid import GridClient
from filegrid.model import Role
from tests.grid.case import GridCase, content

MIB = 1024 * 1024

FAR_SECONDS = 0.01
"""The one-way latency between racks; a round trip takes 20 ms."""

CHUNKS = 12


class Far(GridCase):
    """A grid with 100 Mbit/s per connection, so that a chunk takes a third of a second."""

    chunk_servers = 6
    settings = {"chunk_bytes": 4 * MIB}

    def setUp(self) -> None:
        super().setUp()
        self.rack_of = {one.name: one.settings.node.rack for one in self.grid.chunk_servers}
        self.rack_of |= dict.fromkeys(("head-1", "client-2"), "dc1/r1")
        runtime, identity = self.grid.client_runtime("client-2", Role.CLIENT)
        heads = [*self.grid.head_addresses]
        self.near = GridClient(runtime, identity, heads, rack="dc1/r1")

    def tearDown(self) -> None:
        self.run_(self.near.close())
        super().tearDown()

    def set_way(self, seconds: float) -> None:
        for way in permutations(self.rack_of, 2):
            conditions = self.grid.network.conditions(*way)
            conditions.bytes_per_second, conditions.window_bytes = 12.5e6, 4 * MIB
            if self.rack_of[way[0]] != self.rack_of[way[1]]:
                conditions.latency_seconds = seconds

    def seconds(self, path: str) -> tuple[float, float]:
        """Return the seconds taken to write a file and to read it."""
        data = content(4 * MIB) * CHUNKS
        begun = self.grid.clock.seconds()
        self.run_(self.near.write_bytes(path, data))
        written = self.grid.clock.seconds()
        self.assertEqual(self.run_(self.near.read_bytes(path)), data)
        return written - begun, self.grid.clock.seconds() - written

    def test_large_file(self) -> None:
        """Latency barely slows a large transfer, because enough chunks are in flight at once."""
        self.set_way(0.0002)
        near = self.seconds("/near")
        self.set_way(FAR_SECONDS)
        far = self.seconds("/far")
        self.assertLess(far[0], 1.3 * near[0])
        self.assertLess(far[1], 1.1 * near[1])
