"""What a head that comes back does to the one that leads."""

from __future__ import annotations

from filegrid.simulation.checkers.checker import Checker

CUT_OFF_LEASES = 2.5
"""Long enough for it to want to lead itself."""

BACK_LEASES = 1 + CUT_OFF_LEASES
"""Its connections may stand still for as long again."""


class Undisturbed(Checker):
    """In the calm one head is cut off for a while, and unseats nobody when it is back (R6)."""

    promise = "a head that was cut off disturbs nobody"

    async def finish(self) -> None:
        world, network = self.world, self.world.grid.network
        before = self._leadership()
        followers = [one for one in world.running_heads() if not one.leads]
        if len(followers) < 2:
            return  # the leader needs them all
        head = followers[-1]
        lease_seconds = head._election._bully._timing.lease_seconds
        network.isolate(head._identity.name)
        await world.sleep(CUT_OFF_LEASES * lease_seconds)
        network.rejoin(head._identity.name)
        await world.sleep(BACK_LEASES * lease_seconds)
        if (after := self._leadership()) != before:
            raise self.broken(f"{head._identity.name} was away, and {before} became {after}")

    def _leadership(self) -> str:
        leader = self.world.grid.leading()
        if leader is None:
            return "nobody"
        return f"{leader._identity.name} in epoch {leader._election.leader_epoch}"
