"""How the grid is, asked once for all pages that are open, and kept for the last hour.

A gateway has no state, and this is none: it ends with the process, and another gateway has seen for
itself. For longer there is Prometheus.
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
from filegrid.gateway.page.charts import Point, buckets, point, slowest
from filegrid.gateway.page.free_space import free_space
from filegrid.gateway.status_request import ASK_SECONDS, Glance
from filegrid.http.messages import HttpError
from filegrid.net.tasks import Loop, Tasks

LOOK_SECONDS = 2.0
"""Between two looks while a page is open: as often as chunk servers tell of themselves."""

POINT_SECONDS = 10.0
"""Between two points of the curves, which go on while nobody looks."""
MAX_POINTS = 360

EVENTS_SECONDS = 30.0
"""Between two questions for events where nothing else has changed: they are some 100 KiB."""
MAX_EVENTS = 100

MAX_PAGES = 2000
"""Open at once at one gateway; it keeps connections for those who want files."""
WOKEN_AT_ONCE = 50
"""Pages that are told in one turn; others are served in between."""

_SHOWN = (
    *("leader", "condition", "because", "warnings", "heads", "health"),
    *("chunks", "files", "bytes", "work", "rights"),
)
_SHOWN_OF_SERVERS = (
    *("name", "rack", "state", "reason", "capacity_bytes", "free_bytes", "chunks"),
    *("cpu_percent", "network_bytes_per_second", "disks"),
)


class Lookout:
    """:param client: asks what came to pass, and `glance` how the grid is.
    :param latencies: of the gateway, where there is one.
    """

    def __init__(
        self, client: GridClient, glance: Glance, latencies: Latencies | None = None
    ) -> None:
        self._client = client
        self._glance = glance
        self._runtime = client.runtime
        self._latencies = latencies
        self._looking = Tasks("looking at the grid")
        self._loop = Loop(
            self._runtime.clock, self._turn, seconds=LOOK_SECONDS, what="looking at the grid"
        )
        self._points: deque[Point] = deque(maxlen=MAX_POINTS)
        self._buckets: dict[float, float] = {}
        self._point_at = 0.0  # when the next one is due
        self._events_at = 0.0
        self._sign: object = None  # of the state of which the events are known
        self._told = {"state": b"", "events": b""}  # the latest of each kind
        self._pages = 0
        self._waiting: dict[Deferred[None], None] = {}
        self._ended = False

    def start(self) -> None:
        self._loop.start()

    async def stop(self) -> None:
        """All pages are told no more, so that their connections end."""
        self._ended = True
        self._loop.stop()
        await self._looking.stop()
        await self._wake()

    def _turn(self) -> None:
        is_due = self._pages or self._runtime.clock.seconds() >= self._point_at
        if is_due and not len(self._looking):
            self._looking.begin(self._look())

    async def _look(self) -> None:
        now = self._runtime.clock.seconds()
        status = await self._glance.status()
        latest: Point | None = None
        if now >= self._point_at:
            latest = self._measure(status)
            self._point_at = now + POINT_SECONDS
        self._told["state"] = _frame("state", {"status": _shown(status), "point": latest})
        if status is not None and self._pages:
            await self._ask_events(status, now)
        await self._wake()

    def _measure(self, status: dict[str, Any] | None) -> Point:
        requests = None
        if self._latencies is not None:
            before, self._buckets = self._buckets, buckets(self._latencies.families())
            requests = slowest(before, self._buckets)
        heads = self._glance.answer_seconds
        latest = point(self._runtime.wall_seconds(), status, heads, requests)
        self._points.append(latest)
        return latest

    async def _ask_events(self, status: dict[str, Any], now: float) -> None:
        """Where something has come to pass, or may have."""
        states = [(one["name"], one["state"]) for one in status["chunk_servers"]]
        chunks = status["chunks"]
        sign = (status["epoch"], states, bool(chunks["short"]), chunks["corrupt"])
        if sign == self._sign and now < self._events_at:
            return
        asking = Deferred.fromCoroutine(self._client.events())
        try:
            found = await asking.addTimeout(ASK_SECONDS, self._runtime.clock)
        except (GridError, TimeoutError):
            return  # the next look asks again
        self._sign, self._events_at = sign, now + EVENTS_SECONDS
        latest = [
            {"at": one["at"], "kind": one["kind"], "text": event_text(one)}
            for one in found["events"][: -MAX_EVENTS - 1 : -1]
        ]
        self._told["events"] = _frame("events", latest)

    def frames(self, *, with_events: bool) -> AsyncGenerator[bytes, None]:
        """What one page is told, as server-sent events: what is kept, then what is new for as long
        as it is open. A page that is slow misses what came in between.

        :param with_events: whether it may know them.
        :raises HttpError: 503 where too many are open.
        """
        if self._pages >= MAX_PAGES:
            raise HttpError(503, f"{MAX_PAGES} pages are open here; run more gateways")
        return self._frames(with_events)

    async def _frames(self, with_events: bool) -> AsyncGenerator[bytes, None]:
        self._pages += 1
        known = dict.fromkeys(("state", "events") if with_events else ("state",), b"")
        try:
            yield _frame("past", [*self._points])
            while not self._ended:
                for kind in known:
                    if self._told[kind] is not known[kind]:
                        known[kind] = self._told[kind]
                        yield known[kind]
                await self._news()
        finally:
            self._pages -= 1

    async def _news(self) -> None:
        waiting = Deferred[None]()
        self._waiting[waiting] = None
        try:
            await waiting
        finally:
            self._waiting.pop(waiting, None)

    async def _wake(self) -> None:
        for number, one in enumerate([*self._waiting], 1):
            if not one.called:  # its page may have gone meanwhile
                one.callback(None)
            if number % WOKEN_AT_ONCE == 0:
                await self._runtime.sleep(0)


def _shown(status: dict[str, Any] | None) -> dict[str, Any] | None:
    """What the page shows of it: the rest would travel to each of them for nothing."""
    if status is None:
        return None
    servers = [{key: one[key] for key in _SHOWN_OF_SERVERS} for one in status["chunk_servers"]]
    shown = {key: status[key] for key in _SHOWN}
    return {**shown, "chunk_servers": servers, "free": free_space(status)}


def _frame(kind: str, document: object) -> bytes:
    """JSON has no line's end in it, which would end the frame."""
    return f"event: {kind}\ndata: {json.dumps(document, separators=(',', ':'))}\n\n".encode()
