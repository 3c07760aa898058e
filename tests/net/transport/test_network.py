"""Tests for listening, connecting and connect timeouts, on an in-memory reactor."""

from __future__ import annotations

import errno
from typing import Any

from twisted.internet.address import IPv4Address
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.error import CannotListenError, ConnectionRefusedError
from twisted.internet.interfaces import IProtocol
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock, RaisingMemoryReactor
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import Unavailable
from filegrid.model import Address, Identity, Role
from filegrid.net.transport.network import TlsNetwork
from tests.net.memory_transports import Wire, join, pump
from tests.net.pki_fixtures import GRID_ID, credentials

HEAD = Address("10.0.0.1", 7000)


class Application(Protocol):
    def __init__(self, identity: Identity) -> None:
        self.identity = identity


def accept(reactor: MemoryReactorClock) -> IProtocol:
    """Return the listener's protocol for a new connection."""
    protocol = reactor.tcpServers[0][1].buildProtocol(IPv4Address("TCP", "10.0.0.9", 40000))
    assert protocol is not None
    return protocol


class ListenTests(SynchronousTestCase):
    def test_port(self) -> None:
        """A listener reports its address, and closing it aborts pending handshakes."""
        reactor = MemoryReactorClock()
        network = TlsNetwork(reactor, credentials("head-1"), reactor)
        listener = self.successResultOf(network.listen(HEAD, Application))
        # MemoryReactor always reports this
        self.assertEqual(listener.address, Address("0.0.0.0", 7000))
        port, _, _, interface = reactor.tcpServers[0]
        self.assertEqual((port, interface), (7000, "10.0.0.1"))
        _, far = join(Protocol(), accept(reactor))
        self.assertIsNone(self.successResultOf(listener.close()))
        self.assertTrue(far.aborted)

    def test_port_in_use(self) -> None:
        """The error for a port in use names the port and suggests a fix."""
        self.assertIn("port 7000 is already in use; ", self.refusal(errno.EADDRINUSE))

    def test_privileged_port(self) -> None:
        """The error for a privileged port states that it requires root."""
        self.assertIn("port 7000 requires root", self.refusal(errno.EACCES))

    def test_other_listen_error(self) -> None:
        """Other listen errors include the operating system's message."""
        self.assertIn("Cannot assign", self.refusal(errno.EADDRNOTAVAIL))

    def refusal(self, code: int) -> str:
        cause = OSError(code, "Cannot assign requested address")
        reactor = RaisingMemoryReactor(CannotListenError(HEAD.host, HEAD.port, cause))
        network = TlsNetwork(reactor, credentials("head-1"), Clock())
        failure = self.failureResultOf(network.listen(HEAD, Application), Unavailable)
        return str(failure.value)


class ConnectTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.reactor = MemoryReactorClock()
        self.network = TlsNetwork(self.reactor, credentials("head-1"), self.reactor)
        self.successResultOf(self.network.listen(HEAD, Application))

    def connect(self, host: str = HEAD.host) -> Deferred[IProtocol]:
        return self.network.connect(Address(host, 7000), Application, timeout_seconds=5)

    def attempt(self) -> Any:
        """Return the client factory of the pending connection attempt."""
        return self.reactor.tcpClients[-1][2]

    def answer(self, server: IProtocol) -> tuple[Wire, Wire]:
        return join(self.attempt().buildProtocol(IPv4Address("TCP", "10.0.0.1", 7000)), server)

    def test_connects(self) -> None:
        """`connect` fires with the connected protocol after mutual authentication."""
        up = self.connect()
        wires = self.answer(accept(self.reactor))
        self.assertNoResult(up)
        pump(*wires)
        application = self.successResultOf(up)
        assert isinstance(application, Application)
        self.assertEqual(application.identity, Identity(GRID_ID, Role.HEAD, "head-1"))
        self.assertIsNotNone(application.transport)
        self.reactor.advance(3600)
        self.assertFalse(wires[0].closing)

    def test_ipv6(self) -> None:
        """An IPv6 address is passed to the reactor unchanged."""
        self.connect("::1").addErrback(lambda _: None)
        self.assertEqual(self.reactor.tcpClients[-1][:2], ("::1", 7000))

    def test_connection_refused(self) -> None:
        """The error for a refused connection gives the address and the cause."""
        up = self.connect()
        self.attempt().clientConnectionFailed(None, Failure(ConnectionRefusedError()))
        text = str(self.failureResultOf(up, Unavailable).value)
        self.assertEqual(text, "10.0.0.1:7000: connection refused; check that the node is running")

    def test_connect_timeout(self) -> None:
        """A connection attempt fails at its timeout."""
        up = self.connect()
        self.reactor.advance(5)
        text = str(self.failureResultOf(up, Unavailable).value)
        self.assertEqual(text, "10.0.0.1:7000: the connection timed out after 5 s")

    def test_handshake_timeout(self) -> None:
        """The connect timeout includes the handshake, and the connection is aborted when it
        expires.
        """
        up = self.connect()
        self.reactor.advance(3)
        near, _ = self.answer(Protocol())
        self.reactor.advance(2)
        self.failureResultOf(up, Unavailable)
        self.assertTrue(near.aborted)
        self.assertEqual(self.reactor.getDelayedCalls(), [])

    def test_cancelled(self) -> None:
        """An attempt can be cancelled, before and during the handshake."""
        for answered in (False, True):
            up = self.connect()
            if answered:
                self.answer(Protocol())
            up.cancel()
            self.failureResultOf(up, CancelledError)
            self.assertEqual(self.reactor.getDelayedCalls(), [])
