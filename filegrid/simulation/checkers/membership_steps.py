"""Check that the set of voting heads changes by one member at a time."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from collections.abc import Sequence

    from filegrid.election.quorum import Member
    from filegrid.head.service import Head
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class MembershipStepsChecker(Checker):
    """Invariant: a leader changes one voter at a time, and commits each change before the next
    (R7).

    The rule is checked directly, because breaking it only rarely produces the disjoint quorums that
    lead to two leaders or two histories.
    """

    promise = "voters change one at a time, and each change commits before the next"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._seen: dict[Member, int] = {}

    def after_event(self, leading: Sequence[Head]) -> None:
        for head in leading:
            index, me = head._log._configurations[-1][0], head._election.me
            if self._seen.get(me) != index:
                self._seen[me] = index
                self._judge(head)

    def _judge(self, leader: Head) -> None:
        log = leader._log
        for (before, old), (index, new) in pairwise(log._configurations):
            if len(old ^ new) > 1:
                raise self.broken(
                    f"the voters changed from {_names(old)} at index {before} to {_names(new)} "
                    f"at index {index}"
                )
        changing = [index for index, _ in log._configurations if index > log.commit_index]
        if len(changing) > 1:
            raise self.broken(
                f"{leader._election.me} has several uncommitted membership changes: {changing}"
            )


def _names(voters: frozenset[Member]) -> str:
    return ", ".join(sorted(map(str, voters))) or "none"
