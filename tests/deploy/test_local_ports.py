"""Tests for choosing the ports of a local grid."""

from __future__ import annotations

import socket
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.deploy import local_ports
from filegrid.deploy.local_gateways import set_gateway_count
from filegrid.deploy.local_home import Shape, load_home
from filegrid.deploy.local_ports import HOST, free_ports
from filegrid.deploy.local_setup import make_home


class FreePorts(SynchronousTestCase):
    def setUp(self) -> None:
        self.held: list[socket.socket] = []
        self.patch(local_ports, "_held", self.held)
        self.addCleanup(self.release)

    def release(self) -> None:
        """Release the reserved ports, as process exit would."""
        while self.held:
            self.held.pop().close()

    def test_range(self) -> None:
        """The ports are distinct, unprivileged and below the ephemeral range."""
        ports = free_ports(20)
        self.assertEqual(len(set(ports)), 20)
        self.assertTrue(all(1024 < port < 32768 for port in ports))

    def test_held(self) -> None:
        """Reserved ports are not handed out again, but nodes can still listen on them."""
        ports = free_ports(2)
        self.patch(local_ports, "_PORTS", [*ports, *free_ports(1)])
        self.held.pop().close()
        self.assertNotIn(free_ports(1)[0], ports)
        for port in ports:
            with socket.socket() as listener:
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                listener.bind((HOST, port))
                listener.listen()

    def test_stopped_nodes(self) -> None:
        """A new gateway never gets the port of a stopped node or gateway."""
        self.patch(local_ports, "_PORTS", sorted(free_ports(4)))
        self.release()
        folder = Path(self.mktemp()).absolute()
        make_home(folder, Shape(heads=1, health=0, chunk_servers=1))
        self.release()
        set_gateway_count(folder, 1)
        self.release()
        set_gateway_count(folder, 2)
        home = load_home(folder)
        self.assertEqual(len({*home.ports.values(), *home.gateways.values()}), 4)
