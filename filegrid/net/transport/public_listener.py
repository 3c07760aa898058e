"""A TLS listener for third-party clients: TLS 1.2 or 1.3, with optional client certificates.

The server presents a certificate from the grid's authority that names its hosts. A client may
present one from the same authority. Any other certificate, or an expired one, is rejected.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from cryptography import x509
from OpenSSL import SSL
from OpenSSL.crypto import X509
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.internet.tcp import Port

from filegrid.model import Address, Identity
from filegrid.net.pki.certificates import Key
from filegrid.net.pki.credentials import Credentials
from filegrid.net.transport.handshake import ServerSide, TlsConnection
from filegrid.net.transport.network import BACKLOG, cannot_listen
from filegrid.net.transport.records import Slabs

CIPHERS = b"ECDHE+AESGCM:ECDHE+CHACHA20"
"""The TLS 1.2 cipher suites, all of which have forward secrecy."""

Build = Callable[[str, Identity | None], IProtocol]
"""Builds the protocol for a client from its HOST:PORT and its identity, which is None if it
presented no certificate.
"""


class PublicCredentials(Credentials):
    """:class:`Credentials` that also accept TLS 1.2 and clients without a certificate."""

    def _context(
        self,
        certificate: x509.Certificate,
        key: Key,
        authority: x509.Certificate,
        delegates: Sequence[x509.Certificate],
    ) -> SSL.Context:
        context = super()._context(certificate, key, authority, delegates)
        context.set_min_proto_version(SSL.TLS1_2_VERSION)
        context.set_cipher_list(CIPHERS)
        context.set_options(SSL.OP_CIPHER_SERVER_PREFERENCE)  # clients prefer 256-bit keys
        context.set_verify(SSL.VERIFY_PEER)
        context.add_client_ca(X509.from_cryptography(authority))  # so browsers offer only these
        return context


class PublicSide(ServerSide):
    """The factory for incoming connections with optional client certificates."""

    def __init__(
        self, credentials: PublicCredentials, build: Build, clock: IReactorTime, slabs: Slabs
    ) -> None:
        super().__init__(credentials, partial(build, ""), clock, slabs)
        self._build = build

    def application(self, gate: TlsConnection) -> IProtocol:
        has_one = gate.getHandle().get_peer_certificate(as_cryptography=True) is not None
        return self._build(gate.peer, self.admit(gate) if has_one else None)


class SharedPort(Port):
    """A port that processes of the same user share (SO_REUSEPORT), each getting some
    connections.
    """

    def createInternetSocket(self) -> socket.socket:
        made: socket.socket = super().createInternetSocket()  # type: ignore[no-untyped-call]
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        return made


class PublicListener:
    """A TLS listener at `address`.

    :param shared: whether to share the port with other processes that also set this.
    :raises Unavailable: if the port cannot be bound.
    """

    def __init__(self, reactor: Any, address: Address, side: PublicSide, *, shared: bool) -> None:
        kind = SharedPort if shared else Port
        self._side = side
        self._port: Any = kind(address.port, side, BACKLOG, address.host, reactor)
        try:
            self._port.startListening()
        except CannotListenError as error:
            raise cannot_listen(address, error) from None

    def close(self) -> Deferred[None]:
        """Stop accepting connections. Established connections stay open."""
        self._side.close()
        return maybeDeferred(self._port.stopListening).addCallback(lambda _: None)
