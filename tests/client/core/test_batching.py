"""Tests for request batching when batches fail."""

from __future__ import annotations

from collections.abc import Sequence

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.errors import Unavailable
from filegrid.net.tasks import Tasks


class Failing(SynchronousTestCase):
    def test_thousands(self) -> None:
        """Thousands of requests all get an error if every batch fails immediately."""

        async def carry(batch: Sequence[PendingRequest[None]]) -> None:
            raise Unavailable("the link is down")

        clock = Clock()
        batches: Batcher[PendingRequest[None]] = Batcher(
            clock, Tasks("a test"), lambda _: 1, carry, 2
        )
        asked: list[PendingRequest[None]] = [PendingRequest() for _ in range(5000)]
        for one in asked:
            batches.add(one)
        while clock.getDelayedCalls():
            clock.advance(0)
        for one in asked:
            self.failureResultOf(one.answer, Unavailable)
