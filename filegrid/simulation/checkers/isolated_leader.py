"""Check that a leader that reaches no chunk server steps down."""

from __future__ import annotations

from filegrid.head.servers.connectivity import MAX_HOLD_SECONDS
from filegrid.simulation.checkers.checker import Checker

MAX_SECONDS = 10.0
"""The time that a leader cut off from all chunk servers has to step down, in addition to the
suspect timeout and ``MAX_HOLD_SECONDS``.
"""

STEADY_SECONDS = 5.0
"""How long the new leader must stay; more than the hold time of a head after its first
step-down.
"""


class IsolatedLeaderChecker(Checker):
    """Invariant: a leader cut off from all chunk servers yields to a head that reaches them.

    The new leader must then keep the leadership.
    """

    promise = "a leader that reaches no chunk server yields to a head that reaches more"

    async def finish(self) -> None:
        world, grid = self.world, self.world.grid
        old = grid.leader()
        if old is None or len(grid.heads) < 2:
            return
        for server in grid.chunk_servers:
            grid.network.cut(old.name, server.name)
        most_seconds = old.settings.chunk.suspect_seconds + MAX_HOLD_SECONDS + MAX_SECONDS
        begun = world.seconds
        while (leader := grid.leader()) in (None, old):
            if world.seconds - begun > most_seconds:
                raise self.broken(
                    f"{old.name} is still the leader after {most_seconds:g} s without any chunk "
                    "server"
                )
            await world.sleep(0.1)
        await world.sleep(STEADY_SECONDS)
        if grid.leader() is not leader:
            raise self.broken("leadership alternates between two heads")
        for server in grid.chunk_servers:
            grid.network.reconnect(old.name, server.name)
