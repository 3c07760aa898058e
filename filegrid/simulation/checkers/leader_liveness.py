"""Check that a healthy majority of heads elects a leader."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, TypeAlias

from filegrid.head.service import Head
from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World

LOOK_SECONDS = 0.1
MAX_SECONDS = 3.0
MAX_LEASES = 2
"""The lease periods that an election may take in addition to ``MAX_SECONDS``, because votes wait
for the previous leader's lease to expire.
"""

_Majority: TypeAlias = tuple[Head, ...]


class LeaderLivenessChecker(Checker):
    """Invariant: a majority of healthy, connected heads soon elects a leader (R6).

    A slow, unreachable or flapping head must not delay the election. The checker also records which
    clients can reach such a majority, because their requests must be served.
    """

    promise = "a healthy majority of the heads soon has a leader"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._led_at = self._next_look = world.seconds
        self._well_since: dict[_Majority, float] = {}

    def after_event(self, leading: Sequence[Head]) -> None:
        now = self.world.seconds
        if leading:
            self._led_at = now
        if now < self._next_look:
            return
        self._next_look = now + LOOK_SECONDS
        before = self._well_since
        self._well_since = {heads: before.get(heads, now) for heads in self._majorities()}
        # A head that has just started does not vote for one lease period.
        steady = [heads for heads, since in self._well_since.items() if since < now]
        for actor in self.participants.actors:
            if not any(self._hear(actor.name, heads) for heads in steady):
                actor.unheard_at = now
        for heads, since in self._well_since.items():
            lease_seconds = heads[0]._election._bully._timing.lease_seconds
            waited = now - max(since, self._led_at)
            if waited > MAX_SECONDS + MAX_LEASES * lease_seconds:
                names = " and ".join(one._identity.name for one in heads)
                raise self.broken(
                    f"{names} are healthy, but there has been no leader for {waited:.1f} s"
                )

    def _majorities(self) -> Iterator[_Majority]:
        grid = self.world.grid
        well = [one.node for one in grid.heads if one.is_healthy and isinstance(one.node, Head)]
        if not well:
            return
        voters = max(well, key=lambda head: head._log.last_index)._log.voters
        able = [head for head in well if head._election.me in voters]
        for heads in itertools.combinations(able, len(voters) // 2 + 1):
            if self._hear_each_other(heads):
                yield heads

    def _hear_each_other(self, heads: _Majority) -> bool:
        names = [head._identity.name for head in heads]
        return self.world.grid.network.are_well_connected(names)

    def _hear(self, client: str, heads: _Majority) -> bool:
        network = self.world.grid.network
        return all(network.are_well_connected((client, head._identity.name)) for head in heads)
