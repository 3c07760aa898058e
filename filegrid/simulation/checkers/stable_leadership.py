"""Check that a reconnecting head does not disrupt the leader."""

from __future__ import annotations

from filegrid.simulation.checkers.checker import Checker

CUT_OFF_LEASES = 2.5
"""The length of the isolation in lease periods, enough for the follower to attempt an election."""

BACK_LEASES = 1 + CUT_OFF_LEASES
"""The wait after reconnection in lease periods; connections may stall for as long as the
isolation.
"""


class StableLeadershipChecker(Checker):
    """Invariant: a follower that returns from a partition does not depose the leader (R6)."""

    promise = "a head that returns from a partition does not disturb the leader"

    async def finish(self) -> None:
        world, network = self.world, self.world.grid.network
        before = self._leadership()
        followers = [one for one in world.running_heads() if not one.leads]
        if len(followers) < 2:
            return  # the quorum needs every head
        head = followers[-1]
        lease_seconds = head._election._bully._timing.lease_seconds
        network.isolate(head._identity.name)
        await world.sleep(CUT_OFF_LEASES * lease_seconds)
        network.rejoin(head._identity.name)
        await world.sleep(BACK_LEASES * lease_seconds)
        if (after := self._leadership()) != before:
            raise self.broken(
                f"isolating {head._identity.name} changed the leader from {before} to {after}"
            )

    def _leadership(self) -> str:
        leader = self.world.grid.leading()
        if leader is None:
            return "no leader"
        return f"{leader._identity.name} in epoch {leader._election.leader_epoch}"
