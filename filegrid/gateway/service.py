"""A gateway: the files of a grid for programs that speak HTTPS or S3, and nothing of FileGrid.

It has no state but its connections: run as many as you like. One port serves both.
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
from filegrid.gateway.s3.router import S3
from filegrid.gateway.web import Web
from filegrid.http.connection import Connection, make_room
from filegrid.http.messages import Answer, Request
from filegrid.model import Identity
from filegrid.net.tasks import shielded
from filegrid.trace import current

_IN_QUERY = re.compile(rb"(^|&)(X-Amz-Signature|AWSAccessKeyId)=")
"""The second is version 2, which S3's door refuses by name."""

STOP_SECONDS = 10.0
"""In which requests that are under way may come to their end when the gateway stops."""


LEAVE_SECONDS = 5.0
"""For what the clients of the grid still have to say; all that matters has been answered."""

UPLOADS_BYTES = 384 * 1024 * 1024
"""Of all chunks that come in. In half of it twenty parts of 8 MiB, as programs send them at once,
need no files."""

MAX_CONNECTIONS = 5000
"""Of 50 KiB each while they are idle. For more, the oldest idle one has to go."""


_log = Logger()


class Door(Protocol):
    """Where clients come in."""

    def close(self) -> Deferred[None]:
        """Let nobody in any more; whoever is in may stay."""


OpenDoor = Callable[[Callable[[str, Identity | None], Connection]], Door]
"""Begins to listen, with what makes a connection of a client's HOST:PORT and certificate.

:raises Unavailable: where the port cannot be taken."""


class Gateway:
    """:class:`filegrid.service.node.Node`.

    :param client: with a gateway's certificate; closed when the gateway stops.
    :param hosts: the host names in that certificate.
    """

    def __init__(
        self, client: GridClient, open_door: OpenDoor, hosts: Collection[str] = ()
    ) -> None:
        self.renew = client.renew_certificate
        self._client = client
        self._runtime = client.runtime
        self._open_door = open_door
        self._door: Door | None = None
        self._connections: dict[Connection, None] = {}
        client.limit_spool(UPLOADS_BYTES)
        self._callers = Callers(client)
        latencies = Latencies(self._runtime.clock.seconds)
        self._web = Web(client, self._callers, latencies)
        self._s3 = latencies.measured("s3", S3(client, self._callers, hosts))

    async def start(self) -> None:
        self._door = self._open_door(self._connect)
        self._web.start()

    async def stop(self) -> None:
        """Answer what is under way, as far as that is soon done, and take leave of the grid."""
        if self._door is not None:
            await self._door.close()
        await self._web.stop()
        for connection in list(self._connections):
            connection.stop()
        latest_at = self._runtime.clock.seconds() + STOP_SECONDS
        while self._connections and self._runtime.clock.seconds() < latest_at:
            await self._runtime.sleep(0.05)
        for connection in list(self._connections):
            connection.abort()
        try:  # what is cancelled may have its own way to the end
            await shielded(self._leave()).addTimeout(LEAVE_SECONDS, self._runtime.clock)
        except TimeoutError:
            _log.warn("the grid lets nobody go; stopped without taking leave")

    async def _leave(self) -> None:
        await self._callers.close()
        await self._client.close()

    async def answer(self, request: Request) -> Answer:
        """S3's clients sign what they ask; all else is plain HTTPS.

        :raises HttpError, GridError: why there is no better answer.
        """
        if not is_signed(request):
            return await self._web.answer(request)
        answer = await self._s3(request)
        if (trace := current()) is not None:  # which its clients show with errors
            answer = replace(answer, headers=[*answer.headers, ("x-amz-request-id", trace.name)])
        return answer

    def _connect(self, peer: str, identity: Identity | None) -> Connection:
        """:raises Busy: where there is no room, and all others are at work."""
        if len(self._connections) >= MAX_CONNECTIONS and not make_room(self._connections):
            raise Busy(f"{MAX_CONNECTIONS} requests are under way", advice="run more gateways")
        runtime = self._runtime
        connection = Connection(
            self.answer,
            runtime.clock,
            runtime.wall_seconds,
            peer,
            identity,
            self._gone,
            tracer=runtime.tracer,
            told=told,
        )
        self._connections[connection] = None
        return connection

    def _gone(self, connection: Connection) -> None:
        self._connections.pop(connection, None)


def told(request: Request) -> str:
    """What the log may have of a request. Links that open something have their secret in the path,
    or in the query."""
    is_file = is_signed(request) or request.path.startswith(b"/files/")
    path = request.path if is_file else b"/" + request.path[1:].partition(b"/")[0]
    return f"{request.method} {path.decode('latin-1')}"


def is_signed(request: Request) -> bool:
    """Whether it has a signature of AWS, in a header or, as links do, in its query."""
    said = request.headers.get("authorization") or ""
    return said.startswith("AWS") or _IN_QUERY.search(request.query) is not None
