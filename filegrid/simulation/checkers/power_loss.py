"""Check that a follower catches up after a power loss."""

from __future__ import annotations

from filegrid.head.service import Head
from filegrid.simulation.checkers.checker import Checker

AWAY_SECONDS = 1.0

RESUMES_SECONDS = 5.0


class PowerLossChecker(Checker):
    """Invariant: a follower that lost power applies all committed log entries soon after it
    restarts.

    This must happen without any new write, because the head may be asked which certificates are
    revoked, or become the leader.
    """

    promise = "a restarted head soon has every committed entry"

    async def finish(self) -> None:
        world, grid = self.world, self.world.grid
        leader = grid.leading()
        followers = [one for one in grid.heads if one.node is not leader]
        if leader is None or len(followers) < 2:
            return  # the quorum needs every head
        machine, committed = followers[-1], leader._log.commit_index
        machine.crash()
        await world.sleep(AWAY_SECONDS)
        self.participants.control.restart(machine)
        await world.sleep(RESUMES_SECONDS)
        applied = machine.node._log.applied_index if isinstance(machine.node, Head) else 0
        if applied < committed:
            raise self.broken(
                f"{machine.name} has applied {applied} of {committed} committed entries"
            )
