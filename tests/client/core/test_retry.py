"""Tests for the client's retry budget."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.core.retry import MAX_PAUSE_SECONDS, RetryBudget
from filegrid.model import Identity, Role
from tests.client.fake_head import GRID_ID, World


class RetryBudgetTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.world = World()
        runtime = self.world.runtime(Identity(GRID_ID, Role.CLIENT, "client-1"))
        self.budget = RetryBudget(runtime, 10)

    def pause(self, at_least_seconds: float = 0.0) -> Deferred[bool]:
        return Deferred.fromCoroutine(self.budget.pause(at_least_seconds))

    def test_pauses(self) -> None:
        """Pauses between retries are capped, and retries stop when the budget is spent."""
        for _ in range(400):
            pause = self.pause()
            self.world.advance(MAX_PAUSE_SECONDS)
            if not self.successResultOf(pause):
                break
        self.assertTrue(9 < self.world.clock.seconds() < 11)

    def test_at_least(self) -> None:
        """A pause lasts as long as the peer requested."""
        pause = self.pause(3)
        self.world.advance(2.9)
        self.assertNoResult(pause)
        self.world.advance(0.2)
        self.assertTrue(self.successResultOf(pause))

    def test_renewed(self) -> None:
        """Renewing the budget restores the full timeout."""
        self.world.advance(9)
        self.budget.renew()
        self.assertGreater(self.budget.left_seconds, 9.9)
