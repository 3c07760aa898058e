"""A door for programs that know nothing of FileGrid: TLS 1.2 or 1.3, and no certificate needed.

The server shows one of the grid's authority that names its hosts. A client may show one of that
authority too; any other one, or an expired one, is refused as everywhere.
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
from filegrid.net.transport.handshake import Gate, ServerSide
from filegrid.net.transport.network import BACKLOG, cannot_listen
from filegrid.net.transport.records import Slabs

CIPHERS = b"ECDHE+AESGCM:ECDHE+CHACHA20"
"""Of TLS 1.2: those whose sessions stay secret when the key is lost later."""

Build = Callable[[str, Identity | None], IProtocol]
"""Makes the protocol that speaks with a client, of its HOST:PORT and of whom its certificate names;
None where it showed none."""


class PublicCredentials(Credentials):
    """:class:`Credentials` by which everybody may call."""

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
        context.set_options(SSL.OP_CIPHER_SERVER_PREFERENCE)  # they ask for 256 bits
        context.set_verify(SSL.VERIFY_PEER)
        context.add_client_ca(X509.from_cryptography(authority))  # browsers offer no other ones
        return context


class PublicSide(ServerSide):
    """Accepts clients with and without a certificate."""

    def __init__(
        self, credentials: PublicCredentials, build: Build, clock: IReactorTime, slabs: Slabs
    ) -> None:
        super().__init__(credentials, partial(build, ""), clock, slabs)
        self._build = build

    def application(self, gate: Gate) -> IProtocol:
        has_one = gate.getHandle().get_peer_certificate(as_cryptography=True) is not None
        return self._build(gate.peer, self.admit(gate) if has_one else None)


class SharedPort(Port):
    """One that other processes of the same user may listen on as well: the kernel gives each
    connection to one of them."""

    def createInternetSocket(self) -> socket.socket:
        made: socket.socket = super().createInternetSocket()  # type: ignore[no-untyped-call]
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        return made


class PublicListener:
    """Listens at `address`.

    :param shared: with other processes that say the same.
    :raises Unavailable: where the port cannot be taken.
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
        """Accept nobody more; connections that are up stay up."""
        self._side.close()
        return maybeDeferred(self._port.stopListening).addCallback(lambda _: None)
