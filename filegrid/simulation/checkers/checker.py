"""The base class of invariant checkers."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from filegrid.simulation.violation import InvariantViolation

if TYPE_CHECKING:
    from collections.abc import Sequence

    from filegrid.head.service import Head
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class Checker:
    """A monitor of one invariant over a whole simulation run.

    Each hook raises :class:`InvariantViolation` if the invariant does not hold. No hook may
    influence the course of the run.
    """

    promise: ClassVar[str]

    def __init__(self, world: World, participants: Participants) -> None:
        self.world = world
        self.participants = participants

    def after_event(self, leading: Sequence[Head]) -> None:
        """Check the invariant after every event. This hook must be fast.

        :param leading: the heads that serve as leader at this instant; there must be at most one.
        """

    def probe(self) -> None:
        """Check the invariant every few simulated seconds, in the fault and recovery phases."""

    async def finish(self) -> None:
        """Run the final check, after all faults are cleared and the clients have stopped."""

    def close(self) -> None:
        """Release the checker's resources, however the run ended."""

    def broken(self, detail: str) -> InvariantViolation:
        return InvariantViolation(self.promise, detail)
