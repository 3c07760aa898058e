"""``GET /metrics``: Prometheus metrics for the whole grid and for this gateway."""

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
from filegrid.gateway.grid_metrics import grid_metrics
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.status_request import STATUS_TIMEOUT_SECONDS, StatusPoller
from filegrid.http.messages import Answer, HttpError, Request
from filegrid.monitoring.exposition import CONTENT_TYPE, exposition
from filegrid.monitoring.process import process_metrics

T = TypeVar("T")

AUTH_CACHE_SECONDS = 300.0
"""How long a caller stays authenticated while there is no leader to verify credentials. Metrics
matter most during such an outage.
"""
MAX_CACHED_CALLERS = 100


class MetricsEndpoint:
    """The handler for ``/metrics``. Like `filegrid status`, it is open to any key or certificate.

    :param client: the gateway's own client.
    """

    def __init__(
        self, client: GridClient, callers: Callers, latencies: Latencies, poller: StatusPoller
    ) -> None:
        self._poller = poller
        self._callers = callers
        self._latencies = latencies
        self._clock = client.runtime.clock
        self._known: dict[bytes, float] = {}  # when each caller was last accepted

    async def answer(self, request: Request) -> Answer:
        """Respond with the current metrics.

        :raises HttpError: 401 without valid credentials, or 405 unless the method is GET or HEAD.
        """
        if request.method not in ("GET", "HEAD"):
            raise HttpError(
                405, "method not allowed; use GET or HEAD for /metrics", [("Allow", "GET, HEAD")]
            )
        caller = _digest(request)
        now = self._clock.seconds()
        is_known = now - self._known.get(caller, -math.inf) <= AUTH_CACHE_SECONDS
        if not is_known:
            await self._authenticate(request)
        status = await self._poller.status()
        if is_known and status is not None and status["leader"] is not None:
            with suppress(GridError):  # the leader may just have failed
                await self._authenticate(request)
        if len(self._known) >= MAX_CACHED_CALLERS:
            self._known.clear()
        self._known[caller] = now
        body = exposition([*grid_metrics(status), *self._latencies.families(), *process_metrics()])
        return Answer(headers=[("Content-Type", CONTENT_TYPE)], body=body)

    async def _authenticate(self, request: Request) -> None:
        """Verify the caller's credentials with the heads.

        :raises HttpError: if the credentials are invalid or revoked.
        """
        try:
            client = await self._with_timeout(self._callers.client_for(request))
            if request.identity is not None:  # only the heads know whether it is revoked
                await self._with_timeout(client.status())
        except (HttpError, NotPermitted) as error:
            self._known.pop(_digest(request), None)
            if isinstance(error, NotPermitted):
                raise HttpError(403, one_line(error)) from None
            raise

    async def _with_timeout(self, asking: Coroutine[Deferred[Any], Any, T]) -> T:
        """Await a request to the heads with a timeout.

        :raises Unavailable: if the request times out.
        """
        try:
            return await Deferred.fromCoroutine(asking).addTimeout(
                STATUS_TIMEOUT_SECONDS, self._clock
            )
        except TimeoutError:
            raise Unavailable(
                "the heads are not responding", advice="see 'filegrid status'"
            ) from None


def _digest(request: Request) -> bytes:
    """Return a hash of the caller's credentials."""
    shown = f"{request.identity}\n{request.headers.get('authorization')}"
    return sha256(shown.encode()).digest()
