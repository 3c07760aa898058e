"""One node for whoever watches it alone: ``/metrics``, ``/health/live`` and ``/health/ready``.

It is for supervisors and for Prometheus where no gateway runs, and off unless it has an address. On
an address of this machine alone it speaks plain HTTP with everybody who is there. On any other it
speaks HTTPS, and tells its figures only to who shows a certificate of the grid.

Its metrics have other names than those that a gateway tells of all nodes: nothing counts twice
where both are read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from ipaddress import ip_address
from typing import Any, Protocol, runtime_checkable

from twisted.internet.defer import maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory

from filegrid import __version__
from filegrid.config.settings import Settings
from filegrid.errors import Busy, NotPermitted
from filegrid.http.connection import Connection, make_room
from filegrid.http.messages import Answer, HttpError, Request
from filegrid.model import Address, Identity
from filegrid.monitoring.exposition import CONTENT_TYPE, Family, exposition, sample
from filegrid.monitoring.process import process_figures
from filegrid.net.transport.network import cannot_listen
from filegrid.net.transport.public_listener import PublicCredentials, PublicListener, PublicSide
from filegrid.net.transport.records import Slabs
from filegrid.runtime import Runtime

MAX_CONNECTIONS = 50
"""Of a few that watch. For more, the oldest idle one has to go: who holds connections for nothing
shall not make a supervisor believe that the node is dead."""


@runtime_checkable
class Watched(Protocol):
    """What a node tells of itself; from memory, whatever its disk does."""

    def trouble(self) -> str:
        """Why it cannot do its part now; empty where it can."""

    def figures(self) -> Iterable[Family]: ...


class Monitor:
    """Of one node.

    :param expires_ms: says when its certificate ends, since 1970.
    :ivar started: whether the node has.
    """

    def __init__(
        self, runtime: Runtime, node: Watched, identity: Identity, expires_ms: Callable[[], int]
    ) -> None:
        self.started = False
        self._runtime = runtime
        self._node = node
        self._identity = identity
        self._expires_ms = expires_ms
        self._connections: dict[Connection, None] = {}
        self._port: Any = None

    def listen(self, reactor: Any, address: Address, settings: Settings) -> None:
        """:raises Unavailable: where the port is taken."""
        if is_local(address):
            try:
                self._port = reactor.listenTCP(address.port, _Plain(self), interface=address.host)
            except CannotListenError as error:
                raise cannot_listen(address, error) from None
            return
        credentials = PublicCredentials(settings.tls.certificate, settings.tls.authority)
        side = PublicSide(credentials, self.connect, self._runtime.clock, Slabs())
        self._port = PublicListener(reactor, address, side, shared=False)

    async def stop(self) -> None:
        if isinstance(self._port, PublicListener):
            await self._port.close()
        elif self._port is not None:
            await maybeDeferred(self._port.stopListening)
        for connection in list(self._connections):
            connection.abort()

    def connect(
        self, peer: str, identity: Identity | None, *, is_local: bool = False
    ) -> Connection:
        """:raises Busy: where too many watch already."""
        if len(self._connections) >= MAX_CONNECTIONS and not make_room(self._connections):
            raise Busy(f"{MAX_CONNECTIONS} watch this node already")

        async def answer(request: Request) -> Answer:
            return self.answer(request, is_local=is_local)

        connection = Connection(
            answer,
            self._runtime.clock,
            self._runtime.wall_seconds,
            peer,
            identity,
            self._gone,
        )
        self._connections[connection] = None
        return connection

    def _gone(self, connection: Connection) -> None:
        self._connections.pop(connection, None)

    def answer(self, request: Request, *, is_local: bool) -> Answer:
        """:raises HttpError: where it is not for whoever asks, or there is no such thing."""
        if request.method not in ("GET", "HEAD"):
            raise HttpError(405, "a node can only be looked at", [("Allow", "GET, HEAD")])
        if request.path == b"/metrics":
            self._check(request.identity, is_local)
            body = exposition(self._figures())
            return Answer(headers=[("Content-Type", CONTENT_TYPE)], body=body)
        if request.path == b"/health/ready":
            trouble = self._node.trouble() if self.started else "it is starting"
            if trouble:
                raise HttpError(503, trouble)
        elif request.path != b"/health/live":
            raise HttpError(404, "there are /metrics, /health/live and /health/ready")
        return Answer(headers=[("Content-Type", "text/plain; charset=utf-8")], body=b"ok\n")

    def _check(self, identity: Identity | None, is_local: bool) -> None:
        if is_local:
            return
        if identity is None:
            raise HttpError(403, "show a certificate of this grid")
        try:
            self._runtime.revocations.check(identity)
        except NotPermitted as error:
            raise HttpError(403, str(error)) from None

    def _figures(self) -> Iterator[Family]:
        info = Family("filegrid_own_info", "What there is to know of a node; always 1.")
        info.add(1, role=self._identity.role.value, node=self._identity.name, release=__version__)
        yield info
        ready = self.started and not self._node.trouble()
        yield sample("filegrid_own_ready", "Whether it can do its part.", ready)
        ends = "filegrid_own_certificate_expires_timestamp_seconds"
        yield sample(ends, "When its certificate ends.", self._expires_ms() / 1000 or None)
        yield from self._node.figures()
        yield self._runtime.tracer.calls.family()
        yield from process_figures()


def is_local(address: Address) -> bool:
    """Whether only this machine reaches it."""
    try:
        return ip_address(address.host).is_loopback
    except ValueError:
        return address.host == "localhost"


class _Plain(Factory):
    """Connections from this machine."""

    noisy = False

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor

    def buildProtocol(self, addr: IAddress | None) -> Connection | None:
        try:
            return self._monitor.connect("this machine", None, is_local=True)
        except Busy:
            return None
