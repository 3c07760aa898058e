"""``GET /metrics``: how the whole grid is, and what this gateway serves, for Prometheus."""

from __future__ import annotations

import math
from collections.abc import Coroutine
from contextlib import suppress
from hashlib import sha256
from typing import Any, TypeVar

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.client import GridClient
from filegrid.errors import GridError, NotPermitted, Unavailable, one_line
from filegrid.gateway.callers import Callers
from filegrid.gateway.grid_metrics import figures
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.status_request import ASK_SECONDS, Glance
from filegrid.http.messages import Answer, HttpError, Request
from filegrid.monitoring.exposition import CONTENT_TYPE, exposition
from filegrid.monitoring.process import process_figures

T = TypeVar("T")

KNOWN_SECONDS = 300.0
"""Without a leader nobody can say whether a key is good: whoever was let in so short a time before
is let in again. That is when metrics matter."""
MOST_KNOWN = 100


class Metrics:
    """Whoever has a key or a certificate may read them, as `filegrid status`.

    :param client: the gateway's own.
    """

    def __init__(
        self, client: GridClient, callers: Callers, latencies: Latencies, glance: Glance
    ) -> None:
        self._glance = glance
        self._callers = callers
        self._latencies = latencies
        self._clock = client.runtime.clock
        self._known: dict[bytes, float] = {}  # callers, and when they were let in

    async def answer(self, request: Request) -> Answer:
        """:raises HttpError: 401 for who shows no key, 405 for all but reading."""
        if request.method not in ("GET", "HEAD"):
            raise HttpError(405, "metrics can only be read", [("Allow", "GET, HEAD")])
        caller = _digest(request)
        now = self._clock.seconds()
        is_known = now - self._known.get(caller, -math.inf) <= KNOWN_SECONDS
        if not is_known:
            await self._prove(request)
        status = await self._glance.status()
        if is_known and status is not None and status["leader"] is not None:
            with suppress(GridError):  # that leader has gone as well
                await self._prove(request)
        if len(self._known) >= MOST_KNOWN:
            self._known.clear()
        self._known[caller] = now
        body = exposition([*figures(status), *self._latencies.families(), *process_figures()])
        return Answer(headers=[("Content-Type", CONTENT_TYPE)], body=body)

    async def _prove(self, request: Request) -> None:
        """:raises HttpError: where he is none of the grid's, or no more."""
        try:
            client = await self._soon(self._callers.client_for(request))
            if request.identity is not None:  # whether it was revoked only the heads know
                await self._soon(client.status())
        except (HttpError, NotPermitted) as error:
            self._known.pop(_digest(request), None)
            if isinstance(error, NotPermitted):
                raise HttpError(403, one_line(error)) from None
            raise

    async def _soon(self, asking: Coroutine[Deferred[Any], Any, T]) -> T:
        """:raises Unavailable: where it takes too long."""
        try:
            return await Deferred.fromCoroutine(asking).addTimeout(ASK_SECONDS, self._clock)
        except TimeoutError:
            raise Unavailable("the heads do not answer", advice="see 'filegrid status'") from None


def _digest(request: Request) -> bytes:
    """Of what the caller showed."""
    shown = f"{request.identity}\n{request.headers.get('authorization')}"
    return sha256(shown.encode()).digest()
