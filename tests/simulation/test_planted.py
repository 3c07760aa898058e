"""The checkers can fail: each planted bug breaks a promise, and a campaign sees it."""

from __future__ import annotations

from collections.abc import Callable

from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation import world
from filegrid.simulation.campaign import Campaign
from tests.simulation.planted import PLANTED, Planted

MAX_SEEDS = 200
"""Most are found by the first; where chance has to help, by one of the next ten or so."""

CALM_SECONDS = 60.0
"""A third of what a grid has otherwise: without a bug it needs a third of this."""


class Found(SynchronousTestCase):
    """That without the bugs all promises are kept is what `test_campaign` shows."""


def _found(bug: Planted) -> Callable[[Found], None]:
    def test(self: Found) -> None:
        bug.plant(self.patch)
        self.patch(world, "CALM_SECONDS", CALM_SECONDS)
        seeds = range(bug.first_seed, bug.first_seed + MAX_SEEDS)
        results = (Campaign(bug.scenario, seed).run() for seed in seeds)
        found = next((result for result in results if not result.ok), None)
        assert found is not None, f"not found with {MAX_SEEDS} seeds"
        # A bug that no longer fits into the code breaks it in some way of its own.
        self.assertNotRegex(found.detail, "TypeError|AttributeError")
        self.flushLoggedErrors()  # what broken nodes say of themselves

    return test


for _name, _bug in PLANTED.items():
    setattr(Found, f"test_{_name}", _found(_bug))
