"""Tests for real mutual TLS handshakes over in-memory transports."""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from pathlib import Path

from hypothesis import given, settings
from hypothesis import strategies as st
from OpenSSL import SSL
from twisted.internet.address import IPv4Address
from twisted.internet.defer import CancelledError
from twisted.internet.error import ConnectionDone
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IPushProducer
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.internet.task import Clock
from twisted.logger import LogEvent, capturedLogs
from twisted.protocols.tls import TLSMemoryBIOFactory, TLSMemoryBIOProtocol
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import implementer

from filegrid.errors import GridError, NotPermitted, Unavailable
from filegrid.model import Identity, Role
from filegrid.net.pki.authority import Authority
from filegrid.net.pki.credentials import Credentials
from filegrid.net.transport.handshake import (
    HANDSHAKE_SECONDS,
    LOG_INTERVAL_SECONDS,
    MAX_HANDSHAKES,
    MAX_HANDSHAKES_PER_HOST,
    MAX_LOGGED,
    ClientSide,
    ServerSide,
    TlsConnection,
)
from filegrid.net.transport.records import Slabs
from filegrid.net.transport.socket_tls import FULL_BYTES
from tests.net.memory_transports import Wire, join, pump
from tests.net.pki_fixtures import DAY, GRID_ID, credentials, credulous_stranger, folder, nameless

PEER = IPv4Address("TCP", "10.0.0.9", 40000)


class Application(Protocol):
    """A protocol that records received data and the disconnection reason."""

    def __init__(self, identity: Identity) -> None:
        self.identity = identity
        self.received = bytearray()
        self.lost: Failure | None = None

    @property
    def tls(self) -> TlsConnection:
        assert isinstance(self.transport, TlsConnection)
        return self.transport

    def dataReceived(self, data: bytes) -> None:
        self.received += data

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        assert self.lost is None
        self.lost = reason


@implementer(IOpenSSLClientConnectionCreator)
class Foreign:
    """A TLS client that does not use FileGrid's code."""

    def __init__(self, context: SSL.Context) -> None:
        self.context = context

    def clientConnectionForTLS(self, tlsProtocol: TLSMemoryBIOProtocol) -> SSL.Connection:
        return SSL.Connection(self.context)


@implementer(IPushProducer)
class Tap:
    def __init__(self) -> None:
        self.states: list[str] = []

    def pauseProducing(self) -> None:
        self.states.append("paused")

    def resumeProducing(self) -> None:
        self.states.append("resumed")

    def stopProducing(self) -> None:
        self.states.append("stopped")


class Case(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.built: list[Application] = []
        self.server = self.serve("head-1")

    def build(self, identity: Identity) -> Application:
        self.built.append(Application(identity))
        return self.built[-1]

    def serve(self, name: str | Credentials) -> ServerSide:
        return ServerSide(_papers_of(name), self.build, self.clock, Slabs())

    def accept(self) -> TlsConnection:
        protocol = self.server.buildProtocol(PEER)
        assert protocol is not None
        return protocol

    def call(self, name: str | Credentials) -> tuple[ClientSide, Wire, Wire]:
        side = ClientSide(_papers_of(name), Application, self.clock, Slabs(), "head-1:7000")
        wires = join(side.buildProtocol(None), self.accept())
        pump(*wires)
        return side, *wires

    def meet(self) -> tuple[Application, Application, Wire, Wire]:
        """Connect, and return the client and server protocols and their transports."""
        side, near, far = self.call("alice")
        client = self.successResultOf(side.up)
        assert isinstance(client, Application)
        return client, self.built[-1], near, far

    def foreigner(self, context: SSL.Context) -> list[str]:
        """Connect a third-party client with `context`, and return the logged refusals."""
        factory = TLSMemoryBIOFactory(
            Foreign(context), True, Factory.forProtocol(Protocol), self.clock
        )
        with capturedLogs() as events:
            pump(*join(factory.buildProtocol(None), self.accept()))
        self.assertEqual(self.built, [])
        return reasons(events)


def _papers_of(name: str | Credentials) -> Credentials:
    return credentials(name) if isinstance(name, str) else name


def reasons(events: Sequence[LogEvent]) -> list[str]:
    """Return the address and reason of each logged refusal."""
    return [f"{event['address']} {event['reason']}" for event in events if "reason" in event]


class AcceptedTests(Case):
    def test_identities(self) -> None:
        """Each side builds its protocol with the other's identity, on TLS 1.3."""
        client, server, *_ = self.meet()
        self.assertEqual(client.identity, Identity(GRID_ID, Role.HEAD, "head-1"))
        self.assertEqual(server.identity, Identity(GRID_ID, Role.CLIENT, "alice"))
        self.assertEqual(client.tls.getHandle().get_protocol_version_name(), "TLSv1.3")

    def test_memoryview(self) -> None:
        """A memoryview arrives intact, and its buffer can be reused once it has been sent."""
        client, server, *wires = self.meet()
        buffer = bytearray(bytes(range(256)) * 1200)
        expected = bytes(buffer)
        client.tls.write(memoryview(buffer))
        client.tls.write(b"tail")
        pump(*wires)
        buffer.clear()
        self.assertEqual(bytes(server.received), expected + b"tail")

    def test_write_at_once(self) -> None:
        """Small writes are sent without waiting for a timer."""
        client, server, *wires = self.meet()
        server.tls.write(b"x")
        pump(*wires)
        self.assertEqual(client.received, b"x")

    def test_data_sent_with_handshake(self) -> None:
        """Data that arrives with the last handshake message is delivered."""
        side = ClientSide(credentials("alice"), Eager, self.clock, Slabs(), "head-1:7000")
        pump(*join(side.buildProtocol(None), self.accept()))
        self.assertEqual(self.built[0].received, b"hello")

    def test_backpressure(self) -> None:
        """A producer is paused while the transport's buffer is full, and resumed after."""
        client, server, near, far = self.meet()
        tap = Tap()
        client.tls.registerProducer(tap, True)
        client.tls.write(bytes(2 * FULL_BYTES))
        self.assertEqual(tap.states, ["paused"])
        pump(near, far)
        self.assertEqual(tap.states, ["paused", "resumed"])
        client.tls.unregisterProducer()
        self.assertEqual(len(server.received), 2 * FULL_BYTES)

    def test_reading_stops(self) -> None:
        """Pausing the transport stops reading from the peer."""
        client, server, near, far = self.meet()
        server.tls.pauseProducing()
        client.tls.write(b"later")
        pump(near, far)
        self.assertEqual(server.received, b"")
        server.tls.resumeProducing()
        pump(near, far)
        self.assertEqual(server.received, b"later")

    def test_clean_close(self) -> None:
        """loseConnection delivers pending data and closes both sides cleanly."""
        client, server, *wires = self.meet()
        client.tls.write(b"last")
        client.tls.loseConnection()
        pump(*wires)
        self.assertEqual(server.received, b"last")
        for end in (client, server):
            assert end.lost is not None
            self.assertTrue(end.lost.check(ConnectionDone))

    def test_abort(self) -> None:
        """abortConnection closes both sides immediately."""
        client, server, *wires = self.meet()
        client.tls.abortConnection()
        pump(*wires)
        self.assertIsNotNone(client.lost)
        self.assertIsNotNone(server.lost)

    def test_no_deadline_after(self) -> None:
        """An established connection has no idle timer."""
        self.meet()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_renewal(self) -> None:
        """A renewed certificate is presented to the next peer without a restart."""
        file = Path(self.mktemp())
        shutil.copyfile(folder() / "head-1.pem", file)
        self.server = self.serve(Credentials(file, folder() / "ours" / "ca.pem"))
        first = self.meet()[0].tls.getHandle().get_peer_certificate(as_cryptography=True)
        Authority.load(folder() / "ours").renew(file)
        self.clock.advance(1)
        second = self.meet()[0].tls.getHandle().get_peer_certificate(as_cryptography=True)
        assert first is not None and second is not None
        self.assertNotEqual(first.serial_number, second.serial_number)


class ResumedTests(Case):
    """Tests for TLS session resumption."""

    def setUp(self) -> None:
        super().setUp()
        self.years_later = set[str]()
        self.alice = self.papers("alice")
        self.server = self.serve(self.papers("head-1"))

    def papers(self, name: str) -> Credentials:
        """Return renewable credentials whose clock the test can advance."""
        file = Path(self.mktemp())
        shutil.copyfile(folder() / f"{name}.pem", file)
        return Credentials(
            file,
            folder() / "ours" / "ca.pem",
            lambda: time.time() + 700 * DAY * (name in self.years_later),
        )

    def once(self, *, abort: bool = False) -> tuple[bool, Failure]:
        """Connect and disconnect. Return whether the session was resumed, and the close reason."""
        side, *wires = self.call(self.alice)
        client = self.successResultOf(side.up)
        assert isinstance(client, Application)
        self.assertEqual(client.identity.name, "head-1")
        resumed = client.tls.resumed
        if abort:
            client.tls.abortConnection()
        elif client.lost is None:
            client.tls.loseConnection()
        pump(*wires)
        assert client.lost is not None
        return resumed, client.lost

    def test_resumed(self) -> None:
        """Later connections resume the session, and both ends still know the peer's identity."""
        self.assertEqual([self.once()[0] for _ in range(3)], [False, True, True])
        self.assertEqual([end.identity.name for end in self.built], ["alice"] * 3)
        # Revocation checks need `valid_from`, so a resumed session must carry it too.
        (valid_from,) = {end.identity.valid_from for end in self.built}
        self.assertGreater(valid_from, 0)

    def test_not_resumed_after_abort(self) -> None:
        """The session of an aborted connection is not resumed."""
        self.once()
        self.assertEqual([self.once(abort=True)[0], self.once()[0]], [True, False])

    def test_other_server(self) -> None:
        """A server that does not know the session performs a full handshake."""
        self.once()
        self.server = self.serve("head-1")
        self.assertEqual([self.once()[0], self.once()[0]], [False, True])

    def test_renewed(self) -> None:
        """Renewing the certificate of either end forces a full handshake."""
        for ours in (self.alice, self.server.credentials):
            self.once()
            Authority.load(folder() / "ours").renew(ours.certificate_file)
            self.clock.advance(1)
            self.assertEqual([self.once()[0], self.once()[0]], [False, True])

    def test_expired(self) -> None:
        """A resumed session with an expired client certificate is dropped.

        The next connection uses a full handshake, so that OpenSSL can report the reason to the
        client.
        """
        self.once()
        self.years_later.add("head-1")
        with capturedLogs() as events:
            resumed, lost = self.once()
        self.assertEqual((resumed, len(self.built)), (True, 1))
        self.assertIn("certificate has expired", reasons(events)[0])
        self.assertFalse(lost.check(ConnectionDone))
        self.assertFalse(self.once()[0])

    def test_expired_server(self) -> None:
        """A client does not resume a session with a server whose certificate has expired."""
        self.once()
        self.years_later.add("alice")
        side, *_ = self.call(self.alice)
        refused = self.failureResultOf(side.up, NotPermitted)
        self.assertIn("certificate has expired", str(refused.value))


class Eager(Application):
    def connectionMade(self) -> None:
        self.tls.write(b"hello")


class RefusedClientTests(Case):
    """Tests that the server builds no protocol for a rejected client, and logs the reason once."""

    def assert_refused(self, found: list[str], why: str) -> None:
        self.assertEqual(len(found), 1, found)
        self.assertIn("10.0.0.9:40000", found[0])
        self.assertIn(why, found[0])

    def test_unknown_authority(self) -> None:
        """A certificate from another authority is rejected, even with the same grid id."""
        self.assert_refused(self.foreigner(credulous_stranger()), "unknown authority")

    def test_expired(self) -> None:
        """An expired certificate is rejected, and the client gets the reason on disconnection."""
        with capturedLogs() as events:
            side, *_ = self.call("old")
        self.assert_refused(reasons(events), "has expired")
        self.assertEqual(self.built, [])
        client = self.successResultOf(side.up)
        assert isinstance(client, Application) and client.lost is not None
        self.assertTrue(client.lost.check(NotPermitted))
        self.assertIn("rejected our certificate", str(client.lost.value))

    def test_certificate_without_role(self) -> None:
        """A certificate from our authority is rejected if it names no role."""
        self.assert_refused(self.foreigner(nameless()), "does not name a role")

    def test_no_certificate(self) -> None:
        """A client that presents no certificate is rejected."""
        self.assert_refused(self.foreigner(SSL.Context(SSL.TLS_METHOD)), "presented no certificate")

    def test_tls_1_2(self) -> None:
        """A client that does not support TLS 1.3 is rejected."""
        context = SSL.Context(SSL.TLS_METHOD)
        context.set_max_proto_version(SSL.TLS1_2_VERSION)
        self.assert_refused(self.foreigner(context), "the TLS 1.3 connection failed")

    def test_not_admitted(self) -> None:
        """A rejection by the application is logged with the application's reason."""

        def build(identity: Identity) -> Application:
            raise NotPermitted("heads only", str(identity))

        self.server = ServerSide(credentials("head-1"), build, self.clock, Slabs())
        with capturedLogs() as events:
            _, near, _ = self.call("alice")
        self.assert_refused(reasons(events), "client alice: heads only")
        self.assertTrue(near.aborted or near.closing)

    def test_peer_disconnects(self) -> None:
        """A peer that disconnects before sending anything is logged and leaves no timer."""
        with capturedLogs() as events:
            near, far = join(Protocol(), self.accept())
            near.loseConnection()
            pump(near, far)
        self.assert_refused(reasons(events), "closed the connection")
        self.assertEqual(self.clock.getDelayedCalls(), [])

    @given(st.lists(st.binary(min_size=1, max_size=80), min_size=1, max_size=4))
    @settings(max_examples=50, deadline=None, database=None)
    def test_garbage(self, pieces: list[bytes]) -> None:
        """A peer that sends non-TLS bytes is dropped by the handshake deadline."""
        with capturedLogs() as events:
            near, far = join(Protocol(), self.accept())
            for piece in pieces:
                near.write(piece)
                pump(near, far)
            self.clock.advance(HANDSHAKE_SECONDS)
            pump(near, far)
        self.assertTrue(far.closing)
        self.assert_refused(reasons(events), "")
        self.assertEqual((self.built, self.clock.getDelayedCalls()), ([], []))

    def test_silent(self) -> None:
        """A silent peer is dropped at the deadline, without affecting another peer."""
        with capturedLogs() as events:
            near, far = join(Protocol(), self.accept())
            _, served, *_ = self.meet()
            self.clock.advance(HANDSHAKE_SECONDS - 0.1)
            self.assertFalse(far.closing)
            self.clock.advance(0.1)
            pump(near, far)
        self.assertTrue(far.aborted)
        self.assertIsNone(served.lost)
        self.assert_refused(reasons(events), "did not finish within 10 s")

    def test_pending_handshake_limit(self) -> None:
        """Pending handshakes are limited per host and in total, and a closed one frees its slot."""
        waiting = [join(Protocol(), self.accept()) for _ in range(MAX_HANDSHAKES_PER_HOST)]
        with capturedLogs() as events:
            self.assertIsNone(self.server.buildProtocol(PEER))
        self.assert_refused(reasons(events), "handshakes are pending")
        for number in range(MAX_HANDSHAKES - MAX_HANDSHAKES_PER_HOST):
            other = IPv4Address("TCP", f"10.0.1.{number}", 40000)
            self.assertIsNotNone(self.server.buildProtocol(other))
        self.assertIsNone(self.server.buildProtocol(IPv4Address("TCP", "10.0.2.1", 40000)))
        waiting[0][0].loseConnection()
        pump(*waiting[0])
        self.meet()

    def test_refusal_log_is_rate_limited(self) -> None:
        """Refusals are logged at a limited rate, and logging resumes after the interval."""
        for _ in range(2):
            with capturedLogs() as events:
                for _ in range(3 * MAX_LOGGED):
                    near, far = join(Protocol(), self.accept())
                    near.loseConnection()
                    pump(near, far)
            self.assertEqual(len(events), MAX_LOGGED + 1)
            self.clock.advance(LOG_INTERVAL_SECONDS)

    def test_close(self) -> None:
        """Closing the server aborts pending handshakes but not established connections."""
        _, served, *_ = self.meet()
        _, far = join(Protocol(), self.accept())
        self.server.close()
        self.assertTrue(far.aborted)
        self.assertIsNone(served.lost)


class RefusedServerTests(Case):
    """Tests that a failed client connection reports the address and the cause."""

    def failure(self, side: ClientSide, kind: type[GridError]) -> str:
        text = str(self.failureResultOf(side.up, kind).value)
        self.assertTrue(text.startswith("head-1:7000: "), text)
        return text

    def test_unknown_authority(self) -> None:
        """A server with a certificate from another authority is rejected."""
        self.server = self.serve("stranger")
        side, *_ = self.call("alice")
        self.assertIn("unknown authority", self.failure(side, NotPermitted))
        self.assertEqual(self.built, [])

    def test_expired(self) -> None:
        """A server with an expired certificate is rejected, with advice to renew it."""
        self.server = self.serve("old")
        side, *_ = self.call("alice")
        self.assertIn("has expired; renew it", self.failure(side, NotPermitted))

    def test_user_posing_as_node(self) -> None:
        """A server that presents a user's certificate is rejected."""
        self.server = self.serve("alice")
        side, *_ = self.call("head-1")
        self.assertIn("may not act as a server", self.failure(side, NotPermitted))

    def test_not_tls(self) -> None:
        """Connecting to a non-TLS server raises Unavailable."""
        side = ClientSide(credentials("alice"), Application, self.clock, Slabs(), "head-1:7000")
        near, far = join(side.buildProtocol(None), Protocol())
        far.write(b"220 mail.example ESMTP\r\n")
        pump(near, far)
        self.assertIn("the TLS 1.3 connection failed", self.failure(side, Unavailable))

    def test_closed(self) -> None:
        """Connecting to a server that closes immediately raises Unavailable."""
        side = ClientSide(credentials("alice"), Application, self.clock, Slabs(), "head-1:7000")
        near, far = join(side.buildProtocol(None), Protocol())
        far.loseConnection()
        pump(near, far)
        self.assertIn("closed the connection", self.failure(side, Unavailable))

    def test_refused_by_application(self) -> None:
        """The application can reject a node other than the one it meant to reach."""

        def build(identity: Identity) -> Application:
            raise NotPermitted(f"this is {identity}, not head-2", "head-1:7000")

        side = ClientSide(credentials("alice"), build, self.clock, Slabs(), "head-1:7000")
        pump(*join(side.buildProtocol(None), self.accept()))
        self.assertIn("not head-2", self.failure(side, NotPermitted))

    def test_cancelled(self) -> None:
        """Cancelling drops the connection."""
        side = ClientSide(credentials("alice"), Application, self.clock, Slabs(), "head-1:7000")
        near, _ = join(side.buildProtocol(None), Protocol())
        side.up.cancel()
        self.failureResultOf(side.up, CancelledError)
        self.assertTrue(near.aborted)
