"""How the grid is, asked once for all who want to know it at the same time."""

from __future__ import annotations

import math
from typing import Any

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.client import GridClient
from filegrid.errors import GridError
from filegrid.net.tasks import Tasks

FRESH_SECONDS = 1.0
"""For which an answer serves: scrapers and balancers come every few seconds, from many sides."""

ASK_SECONDS = 4.0
"""For an answer of the heads: Prometheus gives up after 10 s."""


class Glance:
    """:param client: the gateway's own: its links tell most while no head leads.
    :ivar answer_seconds: how long the heads took for what is known.
    """

    def __init__(self, client: GridClient) -> None:
        self._client = client
        self._clock = client.runtime.clock
        self._asking = Tasks("asking how the grid is")
        self._waiting: list[Deferred[None]] = []
        self._status: dict[str, Any] | None = None
        self._answered_at = -math.inf
        self.answer_seconds = 0.0

    async def status(self) -> dict[str, Any] | None:
        """As :meth:`.GridClient.status`, of a moment ago; None where no head answers soon."""
        if self._clock.seconds() - self._answered_at > FRESH_SECONDS:
            answered: Deferred[None] = Deferred()
            self._waiting.append(answered)
            if not len(self._asking):
                self._asking.begin(self._ask())
            await answered
        return self._status

    async def has_leader(self) -> bool:
        status = await self.status()
        return status is not None and status["leader"] is not None

    async def stop(self) -> None:
        await self._asking.stop()

    async def _ask(self) -> None:
        asked_at = self._clock.seconds()
        try:
            asking = Deferred.fromCoroutine(self._client.status())
            self._status = await asking.addTimeout(ASK_SECONDS, self._clock)
        except (GridError, TimeoutError):
            self._status = None
        finally:
            self._answered_at = self._clock.seconds()
            self.answer_seconds = self._answered_at - asked_at
            waiting, self._waiting = self._waiting, []
            for answered in waiting:
                if not answered.called:  # by being cancelled, as whoever waited has gone
                    answered.callback(None)
