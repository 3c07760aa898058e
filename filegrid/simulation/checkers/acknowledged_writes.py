"""Check that acknowledged writes are durable."""

from __future__ import annotations

from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.violation import DURABILITY_INVARIANT


class AcknowledgedWritesChecker(Checker):
    """Invariant: at the end, every acknowledged write is intact and no rejected write is visible.

    The clients check this themselves during the run.
    """

    promise = DURABILITY_INVARIANT

    async def finish(self) -> None:
        for actor in self.participants.actors:
            await actor.check()
