"""The gateway service, which serves the grid's files over plain HTTPS and S3 on one port.

A gateway is stateless apart from its connections, so any number of them can run.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from dataclasses import replace
from typing import Protocol

from twisted.internet.defer import Deferred, TimeoutError
from twisted.logger import Logger

from filegrid.client import GridClient
from filegrid.errors import Busy
from filegrid.gateway.callers import Callers
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.s3.router import S3Router
from filegrid.gateway.web import WebRouter
from filegrid.http.connection import Connection, close_oldest_idle
from filegrid.http.messages import Answer, Request
from filegrid.model import Identity
from filegrid.net.tasks import shielded
from filegrid.trace import current

_IN_QUERY = re.compile(rb"(^|&)(X-Amz-Signature|AWSAccessKeyId)=")
"""Matches a presigned URL. AWSAccessKeyId is signature version 2, which gets a specific S3
error.
"""

STOP_SECONDS = 10.0
"""The grace period for in-flight requests when the gateway stops."""


CLOSE_SECONDS = 5.0
"""The timeout for closing the grid clients at shutdown, after all responses have been sent."""

UPLOADS_BYTES = 384 * 1024 * 1024
"""The limit on upload data that the gateway buffers for the chunk servers. Half of it holds twenty
concurrent 8 MiB parts in memory, as S3 clients send them.
"""

MAX_CONNECTIONS = 5000
"""The connection limit, at which the oldest idle connection is closed. An idle one uses 50 KiB."""


_log = Logger()


class Listener(Protocol):
    """The gateway's listening socket."""

    def close(self) -> Deferred[None]:
        """Stop accepting connections. Existing connections stay open."""


Listen = Callable[[Callable[[str, Identity | None], Connection]], Listener]
"""Starts listening, given a factory that makes a connection from a client's HOST:PORT and identity.

:raises Unavailable: if the port cannot be bound.
"""


class Gateway:
    """The gateway as a :class:`filegrid.service.node.Node`.

    :param client: a client with a gateway certificate. It is closed when the gateway stops.
    :param hosts: the host names in that certificate.
    """

    def __init__(self, client: GridClient, listen: Listen, hosts: Collection[str] = ()) -> None:
        self.renew = client.renew_certificate
        self._client = client
        self._runtime = client.runtime
        self._listen = listen
        self._listener: Listener | None = None
        self._connections: dict[Connection, None] = {}
        client.limit_spool(UPLOADS_BYTES)
        self._callers = Callers(client)
        latencies = Latencies(self._runtime.clock.seconds)
        self._web = WebRouter(client, self._callers, latencies)
        self._s3 = latencies.measured("s3", S3Router(client, self._callers, hosts))

    async def start(self) -> None:
        self._listener = self._listen(self._connect)
        self._web.start()

    async def stop(self) -> None:
        """Stop accepting requests, give those in flight a grace period, and close the grid
        clients.
        """
        if self._listener is not None:
            await self._listener.close()
        await self._web.stop()
        for connection in list(self._connections):
            connection.stop()
        latest_at = self._runtime.clock.seconds() + STOP_SECONDS
        while self._connections and self._runtime.clock.seconds() < latest_at:
            await self._runtime.sleep(0.05)
        for connection in list(self._connections):
            connection.abort()
        try:  # shielded, because cancelled work may take its own time to end
            await shielded(self._close_clients()).addTimeout(CLOSE_SECONDS, self._runtime.clock)
        except TimeoutError:
            _log.warn("could not close the grid sessions in time; stopping anyway")

    async def _close_clients(self) -> None:
        await self._callers.close()
        await self._client.close()

    async def answer(self, request: Request) -> Answer:
        """Route a signed request to the S3 API, and any other to plain HTTPS.

        :raises HttpError, GridError: if the request fails.
        """
        if not is_signed(request):
            return await self._web.answer(request)
        answer = await self._s3(request)
        if (trace := current()) is not None:  # S3 clients show this id with errors
            answer = replace(answer, headers=[*answer.headers, ("x-amz-request-id", trace.name)])
        return answer

    def _connect(self, peer: str, identity: Identity | None) -> Connection:
        """Create the connection for a new client.

        :raises Busy: if the connection limit is reached and no connection is idle.
        """
        if len(self._connections) >= MAX_CONNECTIONS and not close_oldest_idle(self._connections):
            raise Busy(
                f"the gateway has reached its limit of {MAX_CONNECTIONS} active connections",
                advice="run more gateways",
            )
        runtime = self._runtime
        connection = Connection(
            self.answer,
            runtime.clock,
            runtime.wall_seconds,
            peer,
            identity,
            self._gone,
            tracer=runtime.tracer,
            describe=describe_request,
        )
        self._connections[connection] = None
        return connection

    def _gone(self, connection: Connection) -> None:
        self._connections.pop(connection, None)


def describe_request(request: Request) -> str:
    """Describe a request for the log, omitting the secrets in share links and presigned URLs."""
    is_file = is_signed(request) or request.path.startswith(b"/files/")
    path = request.path if is_file else b"/" + request.path[1:].partition(b"/")[0]
    return f"{request.method} {path.decode('latin-1')}"


def is_signed(request: Request) -> bool:
    """Return whether a request has an AWS signature, in a header or in its query."""
    authorization = request.headers.get("authorization") or ""
    return authorization.startswith("AWS") or _IN_QUERY.search(request.query) is not None
