"""Mutual TLS over any transport. The application protocol only ever sees authenticated peers.

A :class:`TlsConnection` completes the handshake within a deadline and takes the peer's identity
from its certificate. Only then does it build the application protocol and become its transport.
:class:`ServerSide` and :class:`ClientSide` are ordinary protocol factories, and the underlying
transport may be TCP or an in-memory pair.
"""

from __future__ import annotations

from collections.abc import Callable

from OpenSSL import SSL
from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.error import ConnectionClosed, ConnectionDone
from twisted.internet.interfaces import IAddress, IDelayedCall, IProtocol, IReactorTime
from twisted.internet.protocol import Factory, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.errors import Busy, GridError, NotPermitted, Unavailable
from filegrid.model import Address, Identity, Role
from filegrid.net.pki.certificates import identity_of
from filegrid.net.pki.credentials import Credentials
from filegrid.net.transport.records import Slabs
from filegrid.net.transport.socket_tls import TlsTransport
from filegrid.storage.descriptors import check_reserve, open_file_limit

Build = Callable[[Identity], IProtocol]
"""Builds the application protocol for a peer, or raises a GridError to reject the peer."""

HANDSHAKE_SECONDS = 10.0
"""The handshake timeout, which keeps a slow peer from holding a descriptor."""
MAX_HANDSHAKES = 256
"""The most concurrent handshakes per listener, so that strangers cannot exhaust resources."""
MAX_HANDSHAKES_PER_HOST = MAX_HANDSHAKES // 2
"""The most concurrent handshakes from one host, so that it cannot lock out others."""

MAX_LOGGED = 30
LOG_INTERVAL_SECONDS = 60.0
"""At most ``MAX_LOGGED`` rejections are logged per interval, so that they cannot fill the disk."""

_SERVING = (Role.HEAD, Role.CHUNK, Role.HEALTH)
"""The roles that may act as servers. Otherwise a user's certificate could impersonate a head."""

_ASK_FOR_RENEWAL = "renew it on the machine with the certificate authority: filegrid ca renew FILE"
_EXPIRED = 10
_VERDICTS = {  # X509_V_ERR_..., see openssl-verification-options(1)
    7: ("the peer's certificate has an invalid signature", ""),
    9: ("the peer's certificate is not valid yet", "compare the clocks of the two machines"),
    _EXPIRED: ("the peer's certificate has expired", _ASK_FOR_RENEWAL),
    18: (
        "the peer's certificate is from an unknown authority",
        "check that the peer belongs to this grid",
    ),
    19: (
        "the peer's certificate is from an unknown authority",
        "check that the peer belongs to this grid",
    ),
    20: (
        "the peer's certificate is from an unknown authority",
        "check that the peer belongs to this grid",
    ),
    21: (
        "the peer's certificate is from an unknown authority",
        "check that the peer belongs to this grid",
    ),
}


def explain(reason: Failure) -> GridError:
    """Convert the reason for a lost TLS connection into a GridError."""
    if reason.check(ConnectionClosed):
        return Unavailable("the peer closed the connection during the TLS handshake")
    if not reason.check(SSL.Error):
        return Unavailable(reason.getErrorMessage())
    text = _openssl_text(reason.value)
    if "did not return a certificate" in text:
        return NotPermitted("the peer presented no certificate")
    if "certificate verify failed" in text:
        return NotPermitted(
            "the peer's certificate is not valid",
            advice="check that it belongs to this grid and has not expired",
        )
    if "alert" in text and ("certificate" in text or "unknown ca" in text):
        alert = text.rpartition("alert ")[2]
        return NotPermitted(
            f"the peer rejected our certificate ({alert})",
            advice="check that it belongs to this grid and is still valid with: filegrid ca list",
        )
    return Unavailable(f"the TLS 1.3 connection failed ({text})")


def _openssl_text(error: BaseException | None) -> str:
    """Return the last reason in OpenSSL's error queue of (library, function, reason) entries."""
    queue = error.args[0] if error is not None and error.args else None
    return str(queue[-1][-1]) if isinstance(queue, list) and queue else "connection interrupted"


class Connections:
    """The open connections of one network."""

    def __init__(self) -> None:
        self._open: set[TlsConnection] = set()
        self._waiting: list[Deferred[None]] = []

    def made(self, gate: TlsConnection) -> None:
        self._open.add(gate)

    def lost(self, gate: TlsConnection) -> None:
        self._open.discard(gate)
        if not self._open:
            waiting, self._waiting = self._waiting, []
            for one in waiting:
                one.callback(None)

    def over(self) -> Deferred[None]:
        """Return a Deferred that fires once no connection is open."""
        if not self._open:
            return succeed(None)
        self._waiting.append(over := Deferred[None]())
        return over


class TlsConnection(TlsTransport):
    """One TLS connection, which performs the handshake and then carries application data."""

    def __init__(self, side: _Side, peer: str) -> None:
        server = peer if side.is_client else ""
        connection = side.credentials.connection(side.clock.seconds(), server)
        if side.is_client:
            connection.set_connect_state()
        else:
            connection.set_accept_state()
        super().__init__(connection, side.slabs, side.clock)
        self.peer = peer
        self._side = side
        self._deadline: IDelayedCall | None = None
        self._settled = False

    def connectionMade(self) -> None:
        self._deadline = self._side.clock.callLater(
            HANDSHAKE_SECONDS,
            lambda: self.refuse(
                Unavailable(f"the TLS handshake did not finish within {HANDSHAKE_SECONDS:.0f} s")
            ),
        )
        self._side.connections.made(self)
        super().connectionMade()
        self._side.made(self)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        super().connectionLost(reason)
        self._side.connections.lost(self)

    @property
    def resumed(self) -> bool:
        """Whether the session may have been resumed, so that the certificate was not checked
        again.
        """
        return self._records.resumed

    def _explain(self, reason: Failure) -> GridError:
        """Explain a failed handshake, adding the certificate error that the error queue omits."""
        verdict = self._records.verdict
        if not verdict or not reason.check(SSL.Error):
            return explain(reason)
        what, advice = _VERDICTS.get(
            verdict, (f"the peer's certificate is invalid (X.509 error {verdict})", "")
        )
        return NotPermitted(what, advice=advice)

    def shake_hands(self) -> None:
        if self._settled:
            return
        connection = self.getHandle()
        try:
            connection.do_handshake()
        except SSL.WantReadError:
            self.flush()
            return
        except SSL.Error:
            self.fail(Failure())
            return
        self.flush()
        try:
            application = self._side.application(self)
        except GridError as error:
            self.refuse(error)
            return
        self._settle()
        self.serve(application)
        self._side.opened(application)

    def refuse(self, error: GridError) -> None:
        """Abort the connection. Only the first error is reported."""
        if not self._settled:
            self._settle()
            self._side.refused(self, error)
        self.abortConnection()

    def lost(self, reason: Failure) -> Failure:
        self._side.ended(self, well=self._settled and bool(reason.check(ConnectionDone)))
        if not self._settled:
            self._settle()
            self._side.refused(self, self._explain(reason))
        if not reason.check(SSL.Error):
            return reason
        error = explain(reason)
        error.subject = self.peer
        return Failure(error)

    def _settle(self) -> None:
        self._settled = True
        if self._deadline is not None and self._deadline.active():
            self._deadline.cancel()
        self._side.gates.discard(self)


class _Side(Factory):
    noisy = False

    def __init__(
        self,
        credentials: Credentials,
        build: Build,
        clock: IReactorTime,
        slabs: Slabs,
        connections: Connections | None,
        *,
        is_client: bool,
    ) -> None:
        self.build = build
        self.clock = clock
        self.credentials = credentials
        self.gates: set[TlsConnection] = set()
        self.is_client = is_client
        self.slabs = slabs
        self.connections = connections or Connections()

    def new_connection(self, peer: str) -> TlsConnection:
        gate = TlsConnection(self, peer)
        self.gates.add(gate)
        return gate

    def made(self, gate: TlsConnection) -> None:
        """Handle a new connection whose peer is not yet authenticated."""

    def application(self, gate: TlsConnection) -> IProtocol:
        """Build the application protocol for the peer.

        :raises GridError: if the peer is rejected.
        """
        return self.build(self.admit(gate))

    def admit(self, gate: TlsConnection) -> Identity:
        """Return the peer's identity.

        :raises NotPermitted: if the peer has no valid certificate from this grid.
        """
        certificate = gate.getHandle().get_peer_certificate(as_cryptography=True)
        if certificate is None:
            raise NotPermitted("the peer presented no certificate")
        if gate.resumed and self.credentials.has_expired(certificate):
            what, advice = _VERDICTS[_EXPIRED]
            raise NotPermitted(what, advice=advice)
        identity = identity_of(certificate)
        if identity.grid_id != self.credentials.identity.grid_id:
            raise NotPermitted(f"the peer belongs to another grid, {identity.grid_id}")
        return identity

    def opened(self, application: IProtocol) -> None:
        raise NotImplementedError

    def refused(self, gate: TlsConnection, error: GridError) -> None:
        raise NotImplementedError

    def ended(self, gate: TlsConnection, *, well: bool) -> None:
        raise NotImplementedError


class ServerSide(_Side):
    """The factory for incoming connections. It logs each rejection once."""

    _log = Logger()

    def __init__(
        self,
        credentials: Credentials,
        build: Build,
        clock: IReactorTime,
        slabs: Slabs,
        connections: Connections | None = None,
    ) -> None:
        super().__init__(credentials, build, clock, slabs, connections, is_client=False)
        self._logged = 0
        self._logged_since = clock.seconds()

    def buildProtocol(self, addr: IAddress | None) -> TlsConnection | None:
        peer = _text(addr)
        host = peer.rpartition(":")[0]
        from_host = sum(gate.peer.rpartition(":")[0] == host for gate in self.gates)
        if len(self.gates) >= MAX_HANDSHAKES or from_host >= MAX_HANDSHAKES_PER_HOST:
            self._warn(
                peer,
                f"{len(self.gates)} handshakes are pending, {from_host} of them from this host",
            )
            return None  # the port closes the connection at once
        return self.new_connection(peer)

    def made(self, gate: TlsConnection) -> None:
        try:
            check_reserve(gate.descriptor, open_file_limit())
        except Busy as error:
            gate.refuse(error)

    def opened(self, application: IProtocol) -> None:
        pass

    def refused(self, gate: TlsConnection, error: GridError) -> None:
        self._warn(gate.peer, str(error))

    def ended(self, gate: TlsConnection, *, well: bool) -> None:
        pass

    def close(self) -> None:
        """Abort unfinished handshakes. Established connections stay open."""
        for gate in list(self.gates):
            gate.refuse(Unavailable("this node is stopping"))

    def _warn(self, address: str, reason: str) -> None:
        now = self.clock.seconds()
        if now - self._logged_since >= LOG_INTERVAL_SECONDS:
            self._logged, self._logged_since = 0, now
        self._logged += 1
        if self._logged <= MAX_LOGGED:
            self._log.warn(
                "rejected a connection from {address}: {reason}", address=address, reason=reason
            )
        if self._logged == MAX_LOGGED:
            self._log.warn(
                "too many rejected connections; not logging more of them for up to a minute"
            )


class ClientSide(_Side):
    """The factory for one outgoing connection.

    :ivar up: fires with the application protocol once it is connected, or fails with NotPermitted
        or Unavailable. Cancelling it aborts the connection.
    """

    def __init__(
        self,
        credentials: Credentials,
        build: Build,
        clock: IReactorTime,
        slabs: Slabs,
        peer: str,
        connections: Connections | None = None,
    ) -> None:
        super().__init__(credentials, build, clock, slabs, connections, is_client=True)
        self.up: Deferred[IProtocol] = Deferred(self._cancelled)
        self._peer = peer

    def buildProtocol(self, addr: IAddress | None) -> TlsConnection:
        return self.new_connection(self._peer)

    def admit(self, gate: TlsConnection) -> Identity:
        identity = super().admit(gate)
        if identity.role not in _SERVING:
            raise NotPermitted(f"the peer is {identity}, whose role may not act as a server")
        return identity

    def opened(self, application: IProtocol) -> None:
        self.up.callback(application)

    def refused(self, gate: TlsConnection, error: GridError) -> None:
        error.subject = error.subject or self._peer
        if not self.up.called:
            self.up.errback(error)

    def ended(self, gate: TlsConnection, *, well: bool) -> None:
        # A server that rejects a resumed session just disconnects. A full handshake gets the
        # reason.
        if well:
            self.credentials.keep_session(gate.peer, gate.getHandle())
        else:
            self.credentials.end_session(gate.peer)

    def _cancelled(self, up: Deferred[IProtocol]) -> None:
        up.errback(CancelledError())
        for gate in list(self.gates):
            gate.refuse(Unavailable("the connection attempt was cancelled"))


def _text(address: IAddress | None) -> str:
    host, port = getattr(address, "host", None), getattr(address, "port", None)
    return str(address) if host is None or port is None else str(Address(host, port))
