"""Tests for the public listener, which accepts no client certificate or a valid one."""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import Any

from OpenSSL import SSL
from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol
from twisted.internet.tcp import Port
from twisted.trial.unittest import SynchronousTestCase

from filegrid.http.connection import Connection
from filegrid.http.messages import Answer, Request
from filegrid.model import Identity
from filegrid.net.transport.public_listener import Build, PublicCredentials, PublicSide, SharedPort
from filegrid.net.transport.records import Slabs
from tests.net.pki_fixtures import folder
from tests.net.sockets import Turner, attach, pair


class Greeter(Protocol):
    """A protocol that sends the peer's address and identity."""

    def __init__(self, peer: str, identity: Identity | None) -> None:
        self.greeting = f"{peer} {identity}".encode()

    def connectionMade(self) -> None:
        transport: Any = self.transport
        transport.write(self.greeting)


class PublicTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.turner = Turner()
        root = folder()
        credentials = PublicCredentials(root / "head-1.pem", root / "ours" / "ca.pem")
        self.build: Build = Greeter
        self.side = PublicSide(credentials, lambda *who: self.build(*who), self.turner, Slabs())

    def greeted(self, version: int, certificate: str = "") -> bytes:
        """Connect with the given TLS version, and return the greeting."""
        client = self.call(version, certificate)
        heard: bytes = self.work(lambda: client.recv(1000))
        return heard

    def call(self, version: int, certificate: str = "") -> SSL.Connection:
        context = SSL.Context(SSL.TLS_METHOD)
        context.set_max_proto_version(version)
        context.load_verify_locations(str(folder() / "ours" / "ca.pem"))
        context.set_verify(SSL.VERIFY_PEER)
        if certificate:
            context.use_certificate_file(str(folder() / certificate))
            context.use_privatekey_file(str(folder() / certificate))
        near, far = pair()
        self.addCleanup(near.close)
        self.addCleanup(far.close)
        protocol = self.side.buildProtocol(IPv4Address("TCP", "10.0.0.9", 40000))
        assert protocol is not None
        attach(self.turner, far, protocol)
        client = SSL.Connection(context, near)
        client.set_connect_state()
        return client

    def work(self, call: Callable[[], Any]) -> Any:
        for _ in range(20):
            try:
                return call()
            except SSL.WantReadError:
                self.turner.settle()
        raise AssertionError("it says nothing")

    def test_without_certificate(self) -> None:
        """Clients without a certificate connect anonymously over TLS 1.2 and 1.3, but not 1.1."""
        for version in (SSL.TLS1_2_VERSION, SSL.TLS1_3_VERSION):
            self.assertEqual(self.greeted(version), b"10.0.0.9:40000 None")
        self.assertRaises(SSL.Error, self.greeted, SSL.TLS1_1_VERSION)

    def test_half_closed(self) -> None:
        """A client that half-closes after its request still receives the whole response."""
        answer: Deferred[Answer] = Deferred()

        async def handle(request: Request) -> Answer:
            return await answer

        self.build = lambda peer, _: Connection(handle, self.turner, lambda: 0.0, peer)
        client = self.call(SSL.TLS1_3_VERSION)
        self.work(client.do_handshake)
        client.send(b"GET / HTTP/1.1\r\nHost: grid\r\n\r\n")
        client.shutdown()
        self.turner.settle()
        body = bytes(3_000_000)
        answer.callback(Answer(body=body))
        received = bytearray()
        try:
            while True:
                received += self.work(lambda: client.recv(100_000))
        except SSL.ZeroReturnError:
            pass
        self.assertTrue(received.endswith(b"\r\n\r\n" + body))

    def test_shared_port(self) -> None:
        """SO_REUSEPORT is set only on a SharedPort."""
        for kind, expected in ((Port, False), (SharedPort, True)):
            with kind(0, self.side, reactor=self.turner).createInternetSocket() as made:
                found = made.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT)
            self.assertEqual(bool(found), expected)

    def test_with_certificate(self) -> None:
        """A valid client certificate identifies the peer; a foreign or expired one is rejected."""
        for version in (SSL.TLS1_2_VERSION, SSL.TLS1_3_VERSION):
            self.assertEqual(self.greeted(version, "alice.pem"), b"10.0.0.9:40000 client alice")
            for wrong in ("stranger.pem", "old.pem"):
                self.assertRaises(SSL.Error, self.greeted, version, wrong)
