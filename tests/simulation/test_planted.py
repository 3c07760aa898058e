"""Tests that a campaign detects each planted bug, which proves that the checkers can fail."""

from __future__ import annotations

from collections.abc import Callable

from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation import world
from filegrid.simulation.campaign import Campaign
from tests.simulation.planted import PLANTED, Planted

MAX_SEEDS = 200
"""The number of seeds to try. The first finds most bugs, and about ten more find those that depend
on chance.
"""

RECOVERY_SECONDS = 60.0
"""The time allowed for recovery: a third of the default, and three times what a grid without bugs
needs.
"""


class Found(SynchronousTestCase):
    """One test per planted bug. `test_campaign` shows that the invariants hold without the bugs."""


def _found(bug: Planted) -> Callable[[Found], None]:
    def test(self: Found) -> None:
        bug.plant(self.patch)
        self.patch(world, "RECOVERY_SECONDS", RECOVERY_SECONDS)
        seeds = range(bug.first_seed, bug.first_seed + MAX_SEEDS)
        results = (Campaign(bug.scenario, seed).run() for seed in seeds)
        found = next((result for result in results if not result.ok), None)
        assert found is not None, f"not found with {MAX_SEEDS} seeds"
        # A patch that no longer matches the code would fail for the wrong reason.
        self.assertNotRegex(found.detail, "TypeError|AttributeError")
        self.flushLoggedErrors()  # errors logged by the broken nodes

    return test


for _name, _bug in PLANTED.items():
    setattr(Found, f"test_{_name}", _found(_bug))
