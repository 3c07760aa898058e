"""Test gray failures: servers that answer heartbeats but do not serve data."""

from __future__ import annotations

from functools import partial
from itertools import permutations
from typing import Any

from filegrid.errors import Unavailable
from filegrid.model import Address
from filegrid.protocol.wire.head_pb2 import ServerStatus
from filegrid.simulation.machine.network import HostNetwork
from tests.grid.case import CHUNK, GridCase, content

BAD = "chunk-2"


class Gray(GridCase):
    chunk_servers = 6

    def shown(self, name: str = BAD) -> ServerStatus:
        return next(one for one in self.status().chunk_servers if one.name == name)

    def setUp(self) -> None:
        super().setUp()
        self.other = self.new_client("client-2")

    def tearDown(self) -> None:
        self.run_(self.other.close())
        super().tearDown()

    def read_until_suspect(self, path: str, seconds: float = 60.0) -> float:
        """Read a file with two clients until the bad server is suspect; return the seconds
        elapsed.
        """
        begun = self.grid.clock.seconds()
        while self.shown().state != "suspect":
            if self.grid.clock.seconds() - begun > seconds:
                self.fail(f"still {self.shown().state} after {seconds} s")
            self.assertEqual(self.read(path), content(8 * CHUNK))
            self.assertEqual(self.run_(self.other.read_bytes(path)), content(8 * CHUNK))
            self.grid.advance(1)
        return self.grid.clock.seconds() - begun

    def cut_clients(self) -> None:
        for name in ("client-1", "client-2"):
            self.grid.network.cut(name, BAD)

    def test_one_client(self) -> None:
        """Failures that only one client sees do not make a server suspect or block that client."""
        self.grid.network.cut("client-1", BAD)
        for number in range(10):
            self.put(f"/f{number}", content(CHUNK, number))
            self.assertEqual(self.read(f"/f{number}"), content(CHUNK, number))
            self.grid.advance(3)
            self.assertEqual((self.shown().state, self.shown().reason), ("live", ""))
        self.assertIn(BAD, [name for number in range(10) for name in self.holders(f"/f{number}")])

    def test_leader(self) -> None:
        """One client's complaint makes a server suspect if the leader's own probe fails too."""
        self.put("/f", content(8 * CHUNK))
        real = HostNetwork.connect

        async def connect(network: HostNetwork, address: Address, *others: Any, **more: Any) -> Any:
            if address.host == BAD:  # data connections fail; its link to the head stays up
                raise Unavailable("connection refused", str(address))
            return await real(network, address, *others, **more)

        self.grid.network.reset("client-1")
        self.patch(HostNetwork, "connect", connect)
        while self.shown().state != "suspect":
            self.assertLess(self.grid.clock.seconds(), 60)
            self.assertEqual(self.read("/f"), content(8 * CHUNK))
            self.grid.advance(1)
        self.assertIn(
            "client-1 and head-1 reported failures: connection refused", self.shown().reason
        )

    def test_not_read_from(self) -> None:
        """A server that clients cannot reach is suspect and gets no chunks until it recovers."""
        self.put("/f", content(8 * CHUNK))
        self.cut_clients()
        self.read_until_suspect("/f")
        self.assertIn("client-1 at client-1 and client-2 at client-2 report", self.shown().reason)
        for number in range(12):
            self.put(f"/new{number}", b"x")
            self.assertNotIn(BAD, self.holders(f"/new{number}"))
        self.grid.network.reconnect("client-1", BAD)
        self.grid.network.reconnect("client-2", BAD)
        self.grid.advance(90)
        self.assertEqual((self.shown().state, self.shown().reason), ("live", ""))

    def test_slow(self) -> None:
        """A server that responds much more slowly than the others becomes suspect."""
        self.put("/f", content(8 * CHUNK))
        for name in ("client-1", "client-2"):
            self.grid.network.conditions(BAD, name).latency_seconds = 2.0
        self.read_until_suspect("/f")
        self.assertIn("on other servers", self.shown().reason)

    def test_peers(self) -> None:
        """A server that only its peers cannot reach is reported, but stays in service.

        Clients write to it directly, and repair copies between other servers.
        """
        for one in self.grid.chunk_servers:
            if one.name != BAD:
                self.grid.network.cut(one.name, BAD)
        self.grid.advance(10)
        for number in range(20):
            self.put(f"/f{number}", content(CHUNK, number))
            self.assertEqual(len(self.holders(f"/f{number}")), 3)
        self.assertIn(BAD, [name for number in range(20) for name in self.holders(f"/f{number}")])
        self.assertEqual((self.shown().state, len(self.shown().not_reached)), ("live", 5))
        self.assertEqual([*self.shown("chunk-1").not_reached], [BAD])
        self.assertEqual(self.status().condition, "yellow")
        self.grid.machine("chunk-1").kill()
        self.grid.advance(8)
        self.until_healthy(30)
        self.grid.network.rejoin(BAD)
        self.grid.advance(30)
        self.assertFalse([*self.shown().not_reached])

    def test_peers_fall_silent(self) -> None:
        """If links between servers stall silently, a write still gets all its replicas in seconds.

        The first server of the pipeline reports the stall before the client times out on that
        server.
        """
        self.grid.advance(5)  # the leader has just checked connectivity and will not soon again
        write = partial(self.client.write_bytes, data=content(CHUNK), replication=4)
        for upload in [self.begin(write(f"/f{number}")) for number in range(40)]:
            self.grid.wait(upload)  # most servers are now connected to each other
        for here, there in permutations([one.name for one in self.grid.chunk_servers], 2):
            self.grid.network.cut(here, there, both_ways=False)
        begun = self.grid.clock.seconds()
        self.run_(write("/f"))
        self.assertLess(self.grid.clock.seconds() - begun, 8)
        self.assertEqual(len(self.holders("/f")), 4)

    def test_first_falls_silent(self) -> None:
        """A write fails over within seconds if its first server is silently cut off mid-chunk.

        This is faster than the timeout for a slow disk.
        """
        for one in self.grid.chunk_servers:
            self.grid.network.conditions("client-1", one.name).bytes_per_second = 1e6
        begun = self.grid.clock.seconds()
        upload = self.begin(self.client.write_bytes("/f", content(4 * CHUNK)))
        self.grid.advance(0.1)
        network = self.grid.network
        first = next(
            one.name
            for one in self.grid.chunk_servers
            for side in network._hosts["client-1"].connections
            if side.peer.host.name == one.name and side.unsent_bytes
        )
        network.isolate(first)
        self.grid.wait(upload)
        self.assertLess(self.grid.clock.seconds() - begun, 9)
        self.assertEqual(self.read("/f"), content(4 * CHUNK))

    def test_better_than_none(self) -> None:
        """A suspect server still gets new chunks if there are too few other servers."""
        self.put("/f", content(8 * CHUNK))
        self.cut_clients()
        self.read_until_suspect("/f")
        self.grid.network.reconnect("client-1", BAD)
        self.put("/six", b"x", replication=6)
        self.assertIn(BAD, self.holders("/six"))

    def test_killed_server_is_not_suspect_when_it_returns(self) -> None:
        """A server that died and restarted is not suspect."""
        self.put("/f", content(8 * CHUNK))
        machine = self.grid.machine(BAD)
        machine.kill()
        self.read("/f")
        self.grid.advance(2)
        self.read("/f")
        self.assertIn("last seen", self.shown().reason)
        self.grid.wait(machine.start())
        self.grid.advance(3)
        self.assertEqual((self.shown().state, self.shown().reason), ("live", ""))
