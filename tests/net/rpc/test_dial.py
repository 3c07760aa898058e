"""Tests for the data connection pool and for dialling the heads."""

from __future__ import annotations

from typing import Any
from unittest import mock

from filegrid.chunk.service import ChunkServer
from filegrid.errors import Unavailable
from filegrid.head.service import Head
from filegrid.model import Address
from filegrid.net.rpc import dial
from filegrid.net.rpc import link as net_link
from filegrid.net.rpc.link import Link
from filegrid.protocol.frames import Plane
from filegrid.simulation.machine.network import HostNetwork
from tests.grid.case import GridCase

AT_ONCE = dial.KEPT_PER_PEER + 5


class Pool(GridCase):
    chunk_servers = 1

    def setUp(self) -> None:
        super().setUp()
        self.pool = self.client.access.pool
        self.address = Address(self.grid.chunk_servers[0].name, 7000)

    def lend(self, count: int) -> list[Link]:
        acquiring = [self.begin(self.pool.acquire(self.address)) for _ in range(count)]
        return [self.grid.wait(one) for one in acquiring]

    def give_back(self, links: list[Link]) -> None:
        for link in links:
            self.pool.release(self.address, link)

    def test_used_again(self) -> None:
        """Recently released connections are reused instead of opening new ones."""
        links = self.lend(AT_ONCE)
        self.give_back(links)
        self.grid.advance(dial.SPARE_SECONDS / 2)
        self.assertEqual(set(self.lend(AT_ONCE)), set(links))

    def test_closed_in_time(self) -> None:
        """Spare connections are closed quickly, and the rest after the idle timeout."""
        links = self.lend(AT_ONCE)
        self.give_back(links)
        self.grid.advance(dial.SPARE_SECONDS + 0.1)
        self.assertEqual(sum(link.alive for link in links), dial.KEPT_PER_PEER)
        self.grid.advance(dial.IDLE_SECONDS)
        self.assertEqual([link for link in links if link.alive], [])

    def test_bounded(self) -> None:
        """The pool keeps at most MAX_IDLE_PER_PEER idle connections."""
        self.patch(dial, "MAX_IDLE_PER_PEER", AT_ONCE - 2)
        links = self.lend(AT_ONCE)
        self.give_back(links)
        self.grid.advance(0.1)
        self.assertEqual(sum(link.alive for link in links), AT_ONCE - 2)

    def test_cut_in_between(self) -> None:
        """A partition during connection setup fails within the connect timeout."""
        connect = HostNetwork.connect

        async def cut_then(network: HostNetwork, *how: Any, **more: Any) -> Any:
            made = await connect(network, *how, **more)
            self.grid.network.isolate("client-1")
            return made

        self.patch(HostNetwork, "connect", cut_then)
        begun = self.grid.clock.seconds()
        with self.assertRaises(Unavailable):
            self.lend(1)
        self.assertLess(self.grid.clock.seconds() - begun, dial.CONNECT_SECONDS + 0.1)
        self.grid.network.rejoin("client-1")

    def test_new_keys(self) -> None:
        """A connection that has sent MAX_KEY_BYTES is not reused."""
        (link,) = self.lend(1)
        self.patch(net_link, "MAX_KEY_BYTES", link._sent_bytes)
        self.give_back([link])
        self.assertNotEqual(self.lend(1), [link])


class Known(GridCase):
    chunk_servers = 1

    def test_two_addresses(self) -> None:
        """A head dialled at two addresses gets one link, and the second dialler records why."""
        server = self.grid.chunk_servers[0].node
        assert isinstance(server, ChunkServer)
        head, (address,) = self.grid.heads[0].node, self.grid.head_addresses
        assert isinstance(head, Head)
        other = Address(address.host, address.port + 1)
        build = dial.acceptor(Plane.CONTROL, head._runtime, head._hello, head)
        self.grid.wait(head._runtime.network.listen(other, build))
        server._heads.learn([str(other)])
        self.grid.advance(5)
        links = {str(one.address): one for one in server._heads._diallers}
        self.assertIsNotNone(links[str(address)].link)
        self.assertIn("a link to this head already exists", str(links[str(other)].trouble))

    def test_in_order(self) -> None:
        """Heads are dialled in the order in which their addresses were learned."""
        made: list[Address] = []

        def make(address: Address) -> mock.Mock:
            made.append(address)
            return mock.Mock(address=address)

        diallers = dial.Diallers(make, [Address("h", 1)])
        diallers.learn(Address("h", port) for port in (9, 3, 1, 7, 3))
        self.assertEqual([one.port for one in made], [1, 9, 3, 7])

    def test_replaced_again_and_again(self) -> None:
        """After many head replacements, the newest addresses and the connected head are kept."""
        head, ports = self.grid.head_addresses[0], range(1, 3 * dial.MAX_HEADS)
        diallers = self.client.access.session._heads._diallers
        for port in ports:
            diallers.learn([Address("gone", port)])
            self.grid.advance(0.1)
        dialled = {one.address for one in diallers}
        self.assertEqual(len(dialled), dial.MAX_HEADS)
        self.assertLessEqual({head, Address("gone", ports[-1])}, dialled)
        self.assertIsNotNone(next(iter(diallers)).link)

    def test_unexpected_error(self) -> None:
        """The dialler retries after an unexpected exception."""
        server = self.grid.chunk_servers[0].node
        assert isinstance(server, ChunkServer)
        (dialler,) = server._heads._diallers
        network = type(dialler._runtime.network)

        def connect(*_: object, **__: object) -> object:
            raise MemoryError("no memory")

        with mock.patch.object(network, "connect", connect):
            self.grid.network.reset(server._identity.name)
            self.grid.advance(5)
            self.assertIn("no memory", str(dialler.trouble))
        self.grid.advance(dial.MAX_BACKOFF_SECONDS + 1)
        self.assertIsNotNone(dialler.link)

    def test_new_keys(self) -> None:
        """A persistent link reconnects after MAX_KEY_BYTES without failing any call."""
        (dialler,) = self.client.access.session._heads._diallers
        self.run_(self.client.mkdir("/first"))
        link = dialler.link
        self.patch(net_link, "MAX_KEY_BYTES", 1000)
        for number in range(100):
            self.run_(self.client.mkdir(f"/{number}"))
        self.assertNotIn(dialler.link, (None, link))
