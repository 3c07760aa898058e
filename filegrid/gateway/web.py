"""Route plain HTTPS requests by the first segment of their path.

``/files/PATH`` serves files, and ``/metrics`` serves Prometheus. ``/health/live`` and
``/health/ready`` are for load balancers and need no credentials. ``/`` is the web page, with its
assets and API below ``/page/``. ``/share/...`` serves share links.
"""

from __future__ import annotations

from collections.abc import Mapping

from filegrid.client import GridClient
from filegrid.gateway.callers import Callers
from filegrid.gateway.files import FilesApi
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.metrics import MetricsEndpoint
from filegrid.gateway.page.router import PageRouter
from filegrid.gateway.page.sessions import Sessions
from filegrid.gateway.shares import ShareLinks
from filegrid.gateway.status_request import StatusPoller
from filegrid.http.messages import Answer, Handler, HttpError, Request


class WebRouter:
    """The router for all requests other than S3.

    :param client: the gateway's own client.
    """

    def __init__(self, client: GridClient, callers: Callers, latencies: Latencies) -> None:
        self._poller = StatusPoller(client)
        files = FilesApi(callers.client_for)
        self._page = PageRouter(client, Sessions(client, callers), self._poller, latencies)
        page = latencies.measured("page", self._page.answer)
        self._routes: Mapping[bytes, Handler] = {
            b"": page,
            b"page": page,
            b"files": latencies.measured("files", files.answer),
            b"share": latencies.measured("share", ShareLinks(client).answer),
            b"health": self._health,
            b"metrics": MetricsEndpoint(client, callers, latencies, self._poller).answer,
        }

    def start(self) -> None:
        self._page.status_cache.start()

    async def stop(self) -> None:
        """Stop polling the status, and end the event streams of open pages."""
        await self._page.status_cache.stop()
        await self._poller.stop()

    async def answer(self, request: Request) -> Answer:
        """Pass a request to the handler for its path.

        :raises HttpError, GridError: if the request fails.
        """
        first = request.path[1:].partition(b"/")[0]
        handler = self._routes.get(first)
        if handler is None:
            raise HttpError(404, "not found; files are below /files/")
        return await handler(request)

    async def _health(self, request: Request) -> Answer:
        if request.path == b"/health/ready":
            if not await self._poller.has_leader():
                raise HttpError(503, "the grid has no leader, or it cannot be reached")
        elif request.path != b"/health/live":
            raise HttpError(404, "not found; use /health/live or /health/ready")
        return Answer(headers=[("Content-Type", "text/plain; charset=utf-8")], body=b"ok\n")
