"""Poll the grid's status once for all open web pages, and keep the last hour for the charts.

The history is only in this gateway's memory. Use Prometheus to keep a longer one.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import AsyncGenerator
from typing import Any

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.client import GridClient, event_text
from filegrid.errors import GridError
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.page.charts import Point, buckets, latency_quantile, point
from filegrid.gateway.page.free_space import free_space
from filegrid.gateway.status_request import STATUS_TIMEOUT_SECONDS, StatusPoller
from filegrid.http.messages import HttpError
from filegrid.net.tasks import Loop, Tasks

POLL_SECONDS = 2.0
"""The polling interval while a page is open. It matches how often chunk servers report."""

POINT_SECONDS = 10.0
"""The interval between chart points, which are recorded even while no page is open."""
MAX_POINTS = 360

EVENTS_SECONDS = 30.0
"""The interval between fetches of the event log (about 100 KiB) while the status is unchanged."""
MAX_EVENTS = 100

MAX_PAGES = 2000
"""The maximum number of open pages per gateway, which leaves connections for file transfers."""
WAKE_BATCH = 50
"""The number of pages updated per reactor iteration, so that other requests are served in
between.
"""

_SHOWN = (
    *("leader", "condition", "because", "warnings", "heads", "health"),
    *("chunks", "files", "bytes", "work", "rights"),
)
_SHOWN_OF_SERVERS = (
    *("name", "rack", "state", "reason", "capacity_bytes", "free_bytes", "chunks"),
    *("cpu_percent", "network_bytes_per_second", "disks"),
)


class StatusCache:
    """The latest status, events and chart points, shared by all open pages.

    :param client: the client that reads the event log.
    :param poller: fetches the grid's status.
    :param latencies: the gateway's request metrics, if the page runs in a gateway.
    """

    def __init__(
        self, client: GridClient, poller: StatusPoller, latencies: Latencies | None = None
    ) -> None:
        self._client = client
        self._poller = poller
        self._runtime = client.runtime
        self._latencies = latencies
        self._polls = Tasks("polling the grid's status")
        self._loop = Loop(
            self._runtime.clock, self._tick, seconds=POLL_SECONDS, what="polling the grid's status"
        )
        self._points: deque[Point] = deque(maxlen=MAX_POINTS)
        self._buckets: dict[float, float] = {}
        self._point_at = 0.0  # when the next chart point is due
        self._events_at = 0.0
        self._fingerprint: object = None  # the grid's state when events were last fetched
        self._latest = {"state": b"", "events": b""}  # the latest frame of each kind
        self._pages = 0
        self._waiting: dict[Deferred[None], None] = {}
        self._ended = False

    def start(self) -> None:
        self._loop.start()

    async def stop(self) -> None:
        """Stop polling and end all event streams, so that their connections close."""
        self._ended = True
        self._loop.stop()
        await self._polls.stop()
        await self._wake()

    def _tick(self) -> None:
        is_due = self._pages or self._runtime.clock.seconds() >= self._point_at
        if is_due and not len(self._polls):
            self._polls.begin(self._poll())

    async def _poll(self) -> None:
        now = self._runtime.clock.seconds()
        status = await self._poller.status()
        latest: Point | None = None
        if now >= self._point_at:
            latest = self._measure(status)
            self._point_at = now + POINT_SECONDS
        self._latest["state"] = _frame("state", {"status": _shown(status), "point": latest})
        if status is not None and self._pages:
            await self._fetch_events(status, now)
        await self._wake()

    def _measure(self, status: dict[str, Any] | None) -> Point:
        requests = None
        if self._latencies is not None:
            before, self._buckets = self._buckets, buckets(self._latencies.families())
            requests = latency_quantile(before, self._buckets)
        heads = self._poller.answer_seconds
        latest = point(self._runtime.wall_seconds(), status, heads, requests)
        self._points.append(latest)
        return latest

    async def _fetch_events(self, status: dict[str, Any], now: float) -> None:
        """Fetch the grid's event log if the leader's epoch, a chunk server's state or the presence
        of under-replicated or corrupt chunks has changed, or if a periodic refresh is due.
        """
        states = [(one["name"], one["state"]) for one in status["chunk_servers"]]
        chunks = status["chunks"]
        fingerprint = (status["epoch"], states, bool(chunks["short"]), chunks["corrupt"])
        if fingerprint == self._fingerprint and now < self._events_at:
            return
        asking = Deferred.fromCoroutine(self._client.events())
        try:
            found = await asking.addTimeout(STATUS_TIMEOUT_SECONDS, self._runtime.clock)
        except (GridError, TimeoutError):
            return  # the next poll retries
        self._fingerprint, self._events_at = fingerprint, now + EVENTS_SECONDS
        latest = [
            {"at": one["at"], "kind": one["kind"], "text": event_text(one)}
            for one in found["events"][: -MAX_EVENTS - 1 : -1]
        ]
        self._latest["events"] = _frame("events", latest)

    def frames(self, *, with_events: bool) -> AsyncGenerator[bytes, None]:
        """Return the stream of server-sent events for one open browser page: the past chart points,
        and then live status updates.

        A slow browser skips intermediate updates.

        :param with_events: whether the user may read the grid's event log.
        :raises HttpError: 503 if too many pages are open.
        """
        if self._pages >= MAX_PAGES:
            raise HttpError(
                503,
                f"this gateway has reached its limit of {MAX_PAGES} open pages; run more gateways",
            )
        return self._frames(with_events)

    async def _frames(self, with_events: bool) -> AsyncGenerator[bytes, None]:
        self._pages += 1
        known = dict.fromkeys(("state", "events") if with_events else ("state",), b"")
        try:
            yield _frame("past", [*self._points])
            while not self._ended:
                for kind in known:
                    if self._latest[kind] is not known[kind]:
                        known[kind] = self._latest[kind]
                        yield known[kind]
                await self._next_update()
        finally:
            self._pages -= 1

    async def _next_update(self) -> None:
        waiting = Deferred[None]()
        self._waiting[waiting] = None
        try:
            await waiting
        finally:
            self._waiting.pop(waiting, None)

    async def _wake(self) -> None:
        for number, one in enumerate([*self._waiting], 1):
            if not one.called:  # the page may have disconnected meanwhile
                one.callback(None)
            if number % WAKE_BATCH == 0:
                await self._runtime.sleep(0)


def _shown(status: dict[str, Any] | None) -> dict[str, Any] | None:
    """Reduce a status to the fields that the page displays, to save bandwidth."""
    if status is None:
        return None
    servers = [{key: one[key] for key in _SHOWN_OF_SERVERS} for one in status["chunk_servers"]]
    shown = {key: status[key] for key in _SHOWN}
    return {**shown, "chunk_servers": servers, "free": free_space(status)}


def _frame(kind: str, document: object) -> bytes:
    """Encode a server-sent event. The JSON contains no newline, which would end the event."""
    return f"event: {kind}\ndata: {json.dumps(document, separators=(',', ':'))}\n\n".encode()
