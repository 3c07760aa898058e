"""Mutual TLS over any transport: nothing of ours meets a peer that has not proved who it is.

A gate stands where the application's protocol will. It sees the handshake through, within a
deadline, takes the peer's identity from its certificate, and only then has the application's
protocol built, whose transport it is from then on. :class:`ServerSide` and :class:`ClientSide` are
ordinary protocol factories; the transport beneath may be TCP or a pair in memory.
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
from filegrid.storage.descriptors import check_room, most_open

Build = Callable[[Identity], IProtocol]
"""Makes the application's protocol for a peer, or raises a GridError to refuse it."""

HANDSHAKE_SECONDS = 10.0
"""A peer that is slower than this holds a descriptor for nothing."""
MAX_HANDSHAKES = 256
"""At once, at one listener; above it strangers could use up all descriptors and memory."""
MAX_OF_ONE_HOST = MAX_HANDSHAKES // 2
"""Of these: one host alone keeps nobody else out."""

MAX_TOLD = 30
TOLD_SECONDS = 60.0
"""So many refusals are logged in so long: a stranger shall not fill the disk with them."""

_SERVING = (Role.HEAD, Role.CHUNK, Role.HEALTH)
"""Whose certificates serve: with a user's, one could otherwise pose as a head."""

_ASK_FOR_RENEWAL = "renew it where the grid's authority is: filegrid ca renew FILE"
_EXPIRED = 10
_VERDICTS = {  # X509_V_ERR_..., see openssl-verification-options(1)
    7: ("its certificate's signature is false", ""),
    9: ("its certificate is not valid yet", "compare the machines' clocks"),
    _EXPIRED: ("its certificate has expired", _ASK_FOR_RENEWAL),
    18: ("its certificate is of an unknown authority", "is it a node of this grid?"),
    19: ("its certificate is of an unknown authority", "is it a node of this grid?"),
    20: ("its certificate is of an unknown authority", "is it a node of this grid?"),
    21: ("its certificate is of an unknown authority", "is it a node of this grid?"),
}


def explain(reason: Failure) -> GridError:
    """What the loss of a connection inside TLS means."""
    if reason.check(ConnectionClosed):
        return Unavailable("it closed the connection during the handshake")
    if not reason.check(SSL.Error):
        return Unavailable(reason.getErrorMessage())
    text = _openssl_text(reason.value)
    if "did not return a certificate" in text:
        return NotPermitted("it showed no certificate")
    if "certificate verify failed" in text:
        return NotPermitted(
            "its certificate is not valid", advice="check that it is of this grid and not expired"
        )
    if "alert" in text and ("certificate" in text or "unknown ca" in text):
        said = text.rpartition("alert ")[2]
        return NotPermitted(
            f"it refused our certificate ({said})",
            advice="is it of this grid, and still valid? See: filegrid ca list",
        )
    return Unavailable(f"TLS 1.3 with it failed ({text})")


def _openssl_text(error: BaseException | None) -> str:
    """The last word of OpenSSL's error queue: [(library, function, reason), ...]."""
    queue = error.args[0] if error is not None and error.args else None
    return str(queue[-1][-1]) if isinstance(queue, list) and queue else "broken off"


class Connections:
    """Those of one network that are not over yet."""

    def __init__(self) -> None:
        self._open: set[Gate] = set()
        self._waiting: list[Deferred[None]] = []

    def made(self, gate: Gate) -> None:
        self._open.add(gate)

    def lost(self, gate: Gate) -> None:
        self._open.discard(gate)
        if not self._open:
            waiting, self._waiting = self._waiting, []
            for one in waiting:
                one.callback(None)

    def over(self) -> Deferred[None]:
        """Fires once there is none."""
        if not self._open:
            return succeed(None)
        self._waiting.append(over := Deferred[None]())
        return over


class Gate(TlsTransport):
    """Sees one handshake through, and then carries the application's bytes."""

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
            lambda: self.refuse(Unavailable(f"no handshake within {HANDSHAKE_SECONDS:.0f} s")),
        )
        self._side.connections.made(self)
        super().connectionMade()
        self._side.made(self)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        super().connectionLost(reason)
        self._side.connections.lost(self)

    @property
    def resumed(self) -> bool:
        """Whether the peer may have shown its certificate only on an earlier connection."""
        return self._records.resumed

    def _explain(self, reason: Failure) -> GridError:
        """OpenSSL's error queue does not say what is wrong with a certificate."""
        verdict = self._records.verdict
        if not verdict or not reason.check(SSL.Error):
            return explain(reason)
        what, advice = _VERDICTS.get(verdict, (f"its certificate is bad (X.509 {verdict})", ""))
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
        """Drop the peer; a second reason is not reported."""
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
        self.gates: set[Gate] = set()
        self.is_client = is_client
        self.slabs = slabs
        self.connections = connections or Connections()

    def behind_gate(self, peer: str) -> Gate:
        gate = Gate(self, peer)
        self.gates.add(gate)
        return gate

    def made(self, gate: Gate) -> None:
        """A connection is there, and nobody has proved anything yet."""

    def application(self, gate: Gate) -> IProtocol:
        """Who speaks with this peer.

        :raises GridError: where nobody does.
        """
        return self.build(self.admit(gate))

    def admit(self, gate: Gate) -> Identity:
        """:raises NotPermitted: where the peer is not of this grid."""
        certificate = gate.getHandle().get_peer_certificate(as_cryptography=True)
        if certificate is None:
            raise NotPermitted("it showed no certificate")
        if gate.resumed and self.credentials.has_expired(certificate):
            what, advice = _VERDICTS[_EXPIRED]
            raise NotPermitted(what, advice=advice)
        identity = identity_of(certificate)
        if identity.grid_id != self.credentials.identity.grid_id:
            raise NotPermitted(f"it is of another grid, {identity.grid_id}")
        return identity

    def opened(self, application: IProtocol) -> None:
        raise NotImplementedError

    def refused(self, gate: Gate, error: GridError) -> None:
        raise NotImplementedError

    def ended(self, gate: Gate, *, well: bool) -> None:
        raise NotImplementedError


class ServerSide(_Side):
    """Accepts peers; logs each that is refused, once."""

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
        self._told = 0
        self._told_since = clock.seconds()

    def buildProtocol(self, addr: IAddress | None) -> Gate | None:
        peer = _text(addr)
        host = peer.rpartition(":")[0]
        from_there = sum(gate.peer.rpartition(":")[0] == host for gate in self.gates)
        if len(self.gates) >= MAX_HANDSHAKES or from_there >= MAX_OF_ONE_HOST:
            self._warn(peer, f"{len(self.gates)} handshakes are pending, {from_there} from there")
            return None  # the port closes the connection at once
        return self.behind_gate(peer)

    def made(self, gate: Gate) -> None:
        try:
            check_room(gate.descriptor, most_open())
        except Busy as error:
            gate.refuse(error)

    def opened(self, application: IProtocol) -> None:
        pass

    def refused(self, gate: Gate, error: GridError) -> None:
        self._warn(gate.peer, str(error))

    def ended(self, gate: Gate, *, well: bool) -> None:
        pass

    def close(self) -> None:
        """Drop the handshakes that are not done; connections that are up stay up."""
        for gate in list(self.gates):
            gate.refuse(Unavailable("this node is stopping"))

    def _warn(self, address: str, reason: str) -> None:
        now = self.clock.seconds()
        if now - self._told_since >= TOLD_SECONDS:
            self._told, self._told_since = 0, now
        self._told += 1
        if self._told <= MAX_TOLD:
            self._log.warn("{address} refused: {reason}", address=address, reason=reason)
        if self._told == MAX_TOLD:
            self._log.warn("whoever else is refused is not told of for a while")


class ClientSide(_Side):
    """For one connection to one peer.

    :ivar up: fires with the application's protocol once it is connected, or fails with
        NotPermitted or Unavailable. Cancelling it drops the connection.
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

    def buildProtocol(self, addr: IAddress | None) -> Gate:
        return self.behind_gate(self._peer)

    def admit(self, gate: Gate) -> Identity:
        identity = super().admit(gate)
        if identity.role not in _SERVING:
            raise NotPermitted(f"it is {identity}, which may not serve")
        return identity

    def opened(self, application: IProtocol) -> None:
        self.up.callback(application)

    def refused(self, gate: Gate, error: GridError) -> None:
        error.subject = error.subject or self._peer
        if not self.up.called:
            self.up.errback(error)

    def ended(self, gate: Gate, *, well: bool) -> None:
        # A server that refuses a session drops the connection; it says why to whoever begins anew.
        if well:
            self.credentials.keep_session(gate.peer, gate.getHandle())
        else:
            self.credentials.end_session(gate.peer)

    def _cancelled(self, up: Deferred[IProtocol]) -> None:
        up.errback(CancelledError())
        for gate in list(self.gates):
            gate.refuse(Unavailable("given up"))


def _text(address: IAddress | None) -> str:
    host, port = getattr(address, "host", None), getattr(address, "port", None)
    return str(address) if host is None or port is None else str(Address(host, port))
