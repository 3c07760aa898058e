"""Fetch the grid's status, coalescing concurrent callers into one request."""

from __future__ import annotations

import math
from typing import Any

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.client import GridClient
from filegrid.errors import GridError
from filegrid.net.tasks import Tasks

FRESH_SECONDS = 1.0
"""How long a status is reused. Many scrapers and load balancers poll every few seconds."""

STATUS_TIMEOUT_SECONDS = 4.0
"""The timeout for a response from the heads. Prometheus times out after 10 s."""


class StatusPoller:
    """A briefly cached source of the grid's status.

    :param client: the gateway's own client, whose connections give the most information if there is
        no leader.
    :ivar answer_seconds: how long the last status request took.
    """

    def __init__(self, client: GridClient) -> None:
        self._client = client
        self._clock = client.runtime.clock
        self._asking = Tasks("fetching the grid's status")
        self._waiting: list[Deferred[None]] = []
        self._status: dict[str, Any] | None = None
        self._answered_at = -math.inf
        self.answer_seconds = 0.0

    async def status(self) -> dict[str, Any] | None:
        """Return a recent result of :meth:`.GridClient.status`, or None if no head responds in
        time.
        """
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
            self._status = await asking.addTimeout(STATUS_TIMEOUT_SECONDS, self._clock)
        except (GridError, TimeoutError):
            self._status = None
        finally:
            self._answered_at = self._clock.seconds()
            self.answer_seconds = self._answered_at - asked_at
            waiting, self._waiting = self._waiting, []
            for answered in waiting:
                if not answered.called:  # the caller may have cancelled the wait
                    answered.callback(None)
