"""Check that there is at most one leader."""

from __future__ import annotations

from typing import TYPE_CHECKING

from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from collections.abc import Sequence

    from filegrid.head.service import Head
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class SingleLeaderChecker(Checker):
    """Invariant: at most one head serves as leader at any instant and in any epoch (R4, R5)."""

    promise = "at most one leader serves in an epoch"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._last: tuple[str, int] | None = None
        self._of_epoch: dict[int, str] = {}

    def after_event(self, leading: Sequence[Head]) -> None:
        names = [head._identity.name for head in leading]
        if len(names) > 1:
            raise self.broken(f"{' and '.join(names)} serve as leader at the same time")
        for name, head in zip(names, leading, strict=True):
            epoch = head._election.leader_epoch
            if (name, epoch) == self._last:
                return
            self._last = (name, epoch)
            self.world.note(f"{name} leads in epoch {epoch}")
            other = self._of_epoch.setdefault(epoch, name)
            if other != name:
                raise self.broken(f"{other} and {name} both served as leader in epoch {epoch}")
