"""Run a node as a Twisted service, which opens it at startup and stops it cleanly."""

from __future__ import annotations

import gc
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Protocol

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from filegrid.config.known_heads import KnownHeads
from filegrid.config.settings import Settings
from filegrid.errors import GridError, NotPermitted
from filegrid.model import Address, Identity, Role
from filegrid.net.certificate_renewal import Renewal
from filegrid.net.pki.credentials import Credentials
from filegrid.net.reactor import detach_dns_lookups, make_runtime
from filegrid.net.systemd import Supervisor
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.runtime import Runtime
from filegrid.service.monitor import Monitor, Monitored
from filegrid.start import check_port, fail_start


class Node(Protocol):
    """The interface that heads, chunk servers, health nodes and gateways implement."""

    def start(self) -> Coroutine[Deferred[Any], Any, None]: ...

    def stop(self) -> Coroutine[Deferred[Any], Any, None]: ...

    def renew(self, request: Renew) -> Coroutine[Deferred[Any], Any, Renewed]:
        """Ask a head to sign this node's next certificate."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeArguments:
    """The arguments with which a node is opened."""

    runtime: Runtime
    settings: Settings
    identity: Identity
    certificate_expires_ms: Callable[[], int]
    create: bool
    on_fatal: Callable[[GridError], None]


class NodeService(Service):
    """The twistd service that runs a head, chunk server, health node or gateway.

    The constructor performs every check that is possible before twistd daemonizes.

    :param open_node: a blocking function that opens the data folder and builds the node.
    :param create: whether a missing data folder or grid may be created.
    :param config: the configuration file, next to which the node stores the known heads. Without
        one, they are stored next to the certificate.
    :raises GridError: if the certificate or the listening address cannot be used.
    """

    def __init__(
        self,
        role: Role,
        settings: Settings,
        open_node: Callable[[NodeArguments], Node],
        *,
        create: bool,
        config: str | Path | None = None,
    ) -> None:
        self._command = f"filegrid-{role.value}"
        self._settings = settings
        self._open_node = open_node
        self._create = create
        self._node: Node | None = None
        self._renewal: Renewal | None = None
        self._supervisor: Supervisor | None = None
        self._credentials = Credentials(settings.tls.certificate, settings.tls.authority)
        identity = self._credentials.identity
        if (identity.role, identity.name) != (role, settings.node.name):
            raise NotPermitted(
                f"this certificate is for {identity}, not for {role.value} {settings.node.name}",
                str(settings.tls.certificate),
                advice="correct tls.certificate or node.name",
            )
        self._known_heads = KnownHeads.beside(config or settings.tls.certificate, identity.grid_id)
        if settings.gateway.shared_port == "no":
            check_port(settings.node.listen)
        monitor = settings.node.monitor
        self._monitor_at = Address.parse(monitor) if monitor else None
        self._monitor: Monitor | None = None

    def startService(self) -> None:
        from twisted.internet import reactor

        detach_dns_lookups(reactor)  # type: ignore[arg-type]  # twistd's own
        runtime = replace(make_runtime(reactor, self._credentials), known_heads=self._known_heads)
        runtime.tracer.slow_seconds = self._settings.log.slow_seconds
        opening = NodeArguments(
            runtime=runtime,
            settings=self._settings,
            identity=self._credentials.identity,
            certificate_expires_ms=lambda: self._credentials.expires_ms(runtime.clock.seconds()),
            create=self._create,
            on_fatal=lambda error: fail_start(reactor, self._command, error),
        )
        self._node = self._open_node(opening)
        self._renewal = Renewal(runtime, self._credentials, self._node.renew)
        self._supervisor = Supervisor(runtime.clock)
        if self._monitor_at is not None:
            assert isinstance(self._node, Monitored)
            self._monitor = Monitor(
                runtime, self._node, opening.identity, opening.certificate_expires_ms
            )
            self._monitor.listen(reactor, self._monitor_at, self._settings)
        # Modules, classes and startup objects live until exit. Freeze them, because scanning them
        # pauses the process for tens of milliseconds at each full garbage collection.
        gc.collect()
        gc.freeze()
        super().startService()  # type: ignore[no-untyped-call]  # Twisted's
        starting = Deferred.fromCoroutine(self._start(self._node, self._renewal, self._supervisor))
        starting.addErrback(self._on_start_failed)

    def stopService(self) -> Deferred[None] | None:
        super().stopService()  # type: ignore[no-untyped-call]  # Twisted's
        if self._node is None or self._renewal is None or self._supervisor is None:
            return None
        return Deferred.fromCoroutine(self._stop(self._node, self._renewal, self._supervisor))

    async def _start(self, node: Node, renewal: Renewal, supervisor: Supervisor) -> None:
        await node.start()
        renewal.start()
        supervisor.ready()
        if self._monitor is not None:
            self._monitor.started = True

    async def _stop(self, node: Node, renewal: Renewal, supervisor: Supervisor) -> None:
        supervisor.stopping()
        await renewal.stop()
        await node.stop()
        if self._monitor is not None:
            await self._monitor.stop()
        supervisor.stopped()

    def _on_start_failed(self, failure: Failure) -> None:
        from twisted.internet import reactor

        assert failure.value is not None
        fail_start(reactor, self._command, failure.value)
