"""A node's own monitoring endpoints: ``/metrics``, ``/health/live`` and ``/health/ready``.

They serve supervisors, and Prometheus if no gateway runs, and are off unless node.monitor is set.
On a loopback address, they use plain HTTP without authentication. On any other address, they use
HTTPS, and ``/metrics`` requires a certificate of the grid.

The metric names differ from those that a gateway exports for all nodes, so nothing is counted twice
if both are scraped.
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
from filegrid.http.connection import Connection, close_oldest_idle
from filegrid.http.messages import Answer, HttpError, Request
from filegrid.model import Address, Identity
from filegrid.monitoring.exposition import CONTENT_TYPE, Family, exposition, sample
from filegrid.monitoring.process import process_metrics
from filegrid.net.transport.network import cannot_listen
from filegrid.net.transport.public_listener import PublicCredentials, PublicListener, PublicSide
from filegrid.net.transport.records import Slabs
from filegrid.runtime import Runtime

MAX_CONNECTIONS = 50
"""The connection limit. Beyond it, the oldest idle connection is closed, so that idle clients
cannot make the node look dead to its supervisor.
"""


@runtime_checkable
class Monitored(Protocol):
    """A node that reports its readiness and metrics from memory, even if its disk hangs."""

    def trouble(self) -> str:
        """Return the reason why the node is not ready, or an empty string if it is."""

    def figures(self) -> Iterable[Family]: ...


class Monitor:
    """The monitoring HTTP server of one node.

    :param expires_ms: returns the expiry time of the node's certificate, in ms since 1970.
    :ivar started: whether the node has finished starting.
    """

    def __init__(
        self, runtime: Runtime, node: Monitored, identity: Identity, expires_ms: Callable[[], int]
    ) -> None:
        self.started = False
        self._runtime = runtime
        self._node = node
        self._identity = identity
        self._expires_ms = expires_ms
        self._connections: dict[Connection, None] = {}
        self._port: Any = None

    def listen(self, reactor: Any, address: Address, settings: Settings) -> None:
        """Start listening. Raise Unavailable if the port is in use."""
        if is_local(address):
            try:
                self._port = reactor.listenTCP(
                    address.port, _PlainHttpFactory(self), interface=address.host
                )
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
        """Accept a connection. Raise Busy if the limit is reached and none is idle."""
        if len(self._connections) >= MAX_CONNECTIONS and not close_oldest_idle(self._connections):
            raise Busy(f"too many monitoring connections (the limit is {MAX_CONNECTIONS})")

        async def answer(request: Request) -> Answer:
            return self.answer(request, is_local=is_local)

        connection = Connection(
            answer,
            self._runtime.clock,
            self._runtime.wall_seconds,
            peer,
            identity,
            self._on_closed,
        )
        self._connections[connection] = None
        return connection

    def _on_closed(self, connection: Connection) -> None:
        self._connections.pop(connection, None)

    def answer(self, request: Request, *, is_local: bool) -> Answer:
        """Handle a request. Raise HttpError if it is not permitted or the path is unknown."""
        if request.method not in ("GET", "HEAD"):
            raise HttpError(405, "only GET and HEAD are allowed", [("Allow", "GET, HEAD")])
        if request.path == b"/metrics":
            self._check(request.identity, is_local)
            body = exposition(self._figures())
            return Answer(headers=[("Content-Type", CONTENT_TYPE)], body=body)
        if request.path == b"/health/ready":
            trouble = self._node.trouble() if self.started else "the node is starting"
            if trouble:
                raise HttpError(503, trouble)
        elif request.path != b"/health/live":
            raise HttpError(
                404, "not found; the endpoints are /metrics, /health/live and /health/ready"
            )
        return Answer(headers=[("Content-Type", "text/plain; charset=utf-8")], body=b"ok\n")

    def _check(self, identity: Identity | None, is_local: bool) -> None:
        if is_local:
            return
        if identity is None:
            raise HttpError(403, "a client certificate of this grid is required")
        try:
            self._runtime.revocations.check(identity)
        except NotPermitted as error:
            raise HttpError(403, str(error)) from None

    def _figures(self) -> Iterator[Family]:
        info = Family(
            "filegrid_own_info", "The node's role, name and release, as labels; always 1."
        )
        info.add(1, role=self._identity.role.value, node=self._identity.name, release=__version__)
        yield info
        ready = self.started and not self._node.trouble()
        yield sample("filegrid_own_ready", "Whether the node is ready to serve.", ready)
        ends = "filegrid_own_certificate_expires_timestamp_seconds"
        yield sample(
            ends, "The expiry time of the node's certificate.", self._expires_ms() / 1000 or None
        )
        yield from self._node.figures()
        yield self._runtime.tracer.calls.family()
        yield from process_metrics()


def is_local(address: Address) -> bool:
    """Return whether `address` is a loopback address."""
    try:
        return ip_address(address.host).is_loopback
    except ValueError:
        return address.host == "localhost"


class _PlainHttpFactory(Factory):
    """The factory for plain HTTP connections on a loopback address."""

    noisy = False

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor

    def buildProtocol(self, addr: IAddress | None) -> Connection | None:
        try:
            return self._monitor.connect("this machine", None, is_local=True)
        except Busy:
            return None
