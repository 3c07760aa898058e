"""Plain HTTPS: which path is whose.

``/files/PATH`` are the files, and ``/metrics`` is for Prometheus; ``/health/live`` and
``/health/ready`` are for balancers, which need no key for them. ``/`` is the page for people, and
below ``/page/`` what it consists of; ``/share/...`` are links for people without an account.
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
from filegrid.gateway.shares import Shares
from filegrid.gateway.status_request import Glance
from filegrid.http.messages import Answer, Handler, HttpError, Request


class Web:
    """Answers what is no request of S3.

    :param client: the gateway's own.
    """

    def __init__(self, client: GridClient, callers: Callers, latencies: Latencies) -> None:
        self._glance = Glance(client)
        files = FilesApi(callers.client_for)
        self._page = PageRouter(client, Sessions(client, callers), self._glance, latencies)
        page = latencies.measured("page", self._page.answer)
        self._doors: Mapping[bytes, Handler] = {
            b"": page,
            b"page": page,
            b"files": latencies.measured("files", files.answer),
            b"share": latencies.measured("share", Shares(client).answer),
            b"health": self._health,
            b"metrics": MetricsEndpoint(client, callers, latencies, self._glance).answer,
        }

    def start(self) -> None:
        self._page.lookout.start()

    async def stop(self) -> None:
        """End what would go on for as long as somebody looks."""
        await self._page.lookout.stop()
        await self._glance.stop()

    async def answer(self, request: Request) -> Answer:
        """:raises HttpError, GridError: what is wrong with the request, or the grid."""
        first = request.path[1:].partition(b"/")[0]
        door = self._doors.get(first)
        if door is None:
            raise HttpError(404, "nothing is here; files are below /files/")
        return await door(request)

    async def _health(self, request: Request) -> Answer:
        if request.path == b"/health/ready":
            if not await self._glance.has_leader():
                raise HttpError(503, "the grid has no leader, or it cannot be reached")
        elif request.path != b"/health/live":
            raise HttpError(404, "there are /health/live and /health/ready")
        return Answer(headers=[("Content-Type", "text/plain; charset=utf-8")], body=b"ok\n")
