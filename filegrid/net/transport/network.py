"""The real network: mutual TLS over TCP."""

from __future__ import annotations

import errno
from typing import Any

from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.defer import CancelledError, Deferred, maybeDeferred
from twisted.internet.endpoints import HostnameEndpoint, TCP4ClientEndpoint, TCP6ClientEndpoint
from twisted.internet.error import (
    CannotListenError,
    ConnectError,
    ConnectingCancelledError,
    ConnectionRefusedError,
    DNSLookupError,
)
from twisted.internet.interfaces import (
    IListeningPort,
    IProtocol,
    IReactorTime,
    IStreamClientEndpoint,
)

from filegrid.errors import Unavailable
from filegrid.model import Address
from filegrid.net.pki.credentials import Credentials
from filegrid.net.transport.handshake import Build, ClientSide, Connections, ServerSide
from filegrid.net.transport.records import Slabs
from filegrid.runtime import Listener
from filegrid.storage.descriptors import descriptor_limit_error

BACKLOG = 512
"""The listen backlog. With a smaller one, connections are lost when all clients reconnect at
once.
"""


class TlsNetwork:
    """The real :class:`filegrid.runtime.Network`, over TCP.

    :param reactor: makes the TCP connections.
    :param clock: the runtime's clock, which times handshakes and connection attempts.
    """

    def __init__(self, reactor: object, credentials: Credentials, clock: IReactorTime) -> None:
        # Endpoints need IReactorTCP and other interfaces, which mypy cannot combine.
        self._reactor: Any = reactor
        self._credentials = credentials
        self._clock = clock
        self._slabs = Slabs()
        self.connections = Connections()

    def listen(self, address: Address, build: Build) -> Deferred[Listener]:
        return Deferred.fromCoroutine(self._listen(address, build))

    async def _listen(self, address: Address, build: Build) -> Listener:
        side = ServerSide(self._credentials, build, self._clock, self._slabs, self.connections)
        try:
            port = self._reactor.listenTCP(
                address.port, side, backlog=BACKLOG, interface=address.host
            )
        except CannotListenError as error:
            raise cannot_listen(address, error) from None
        return _Port(port, side)

    def connect(
        self, address: Address, build: Build, *, timeout_seconds: float
    ) -> Deferred[IProtocol]:
        def too_late(result: object, timeout: float) -> IProtocol:
            raise Unavailable(f"the connection timed out after {timeout:g} s", str(address))

        attempt = Deferred.fromCoroutine(self._connect(address, build, timeout_seconds))
        return attempt.addTimeout(timeout_seconds, self._clock, onTimeoutCancel=too_late)

    async def _connect(self, address: Address, build: Build, timeout_seconds: float) -> IProtocol:
        side = ClientSide(
            self._credentials, build, self._clock, self._slabs, str(address), self.connections
        )
        try:
            await self._endpoint(address, timeout_seconds).connect(side)
        except ConnectingCancelledError:
            raise CancelledError from None
        except (ConnectError, DNSLookupError, ValueError) as error:
            raise _cannot_connect(address, error) from None
        return await side.up

    def _endpoint(self, address: Address, timeout_seconds: float) -> IStreamClientEndpoint:
        where = (self._reactor, address.host, address.port, timeout_seconds)
        if isIPAddress(address.host):
            return TCP4ClientEndpoint(*where)
        if isIPv6Address(address.host):
            return TCP6ClientEndpoint(*where)
        return HostnameEndpoint(*where)


class _Port:
    """A listening port and its pending handshakes."""

    def __init__(self, port: IListeningPort, side: ServerSide) -> None:
        self._port = port
        self._side = side
        host: Any = port.getHost()
        self.address = Address(host.host, host.port)

    def close(self) -> Deferred[None]:
        self._side.close()
        return maybeDeferred(self._port.stopListening).addCallback(lambda _: None)


def cannot_listen(address: Address, error: CannotListenError) -> Unavailable:
    cause = error.socketError
    code = getattr(cause, "errno", None)
    if code == errno.EADDRINUSE:
        advice = "stop the program that uses it, or configure another port"
        return Unavailable(f"port {address.port} is already in use", str(address), advice=advice)
    if code == errno.EACCES:
        advice = "use a port above 1023"
        return Unavailable(
            f"listening on port {address.port} requires root", str(address), advice=advice
        )
    return Unavailable(f"cannot listen: {getattr(cause, 'strerror', cause)}", str(address))


def _cannot_connect(address: Address, error: Exception) -> Unavailable:
    if getattr(error, "osError", None) in (errno.EMFILE, errno.ENFILE):
        return descriptor_limit_error("this process")  # not the peer's fault
    if isinstance(error, ConnectionRefusedError):
        return Unavailable(
            "connection refused", str(address), advice="check that the node is running"
        )
    if isinstance(error, DNSLookupError):
        return Unavailable("cannot resolve the host name", str(address))
    return Unavailable(f"cannot connect: {str(error).rstrip('.')}", str(address))
