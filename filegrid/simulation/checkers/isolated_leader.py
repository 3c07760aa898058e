"""Whether a leader leads on that has nobody to lead."""

from __future__ import annotations

from filegrid.head.servers.connectivity import MAX_HOLD_SECONDS
from filegrid.simulation.checkers.checker import Checker

MAX_SECONDS = 10.0
"""On top of what makes a chunk server suspect, and of the longest that a head holds on."""

STEADY_SECONDS = 5.0
"""Longer than a head that has just lost the lead for the first time would hold on."""


class Heard(Checker):
    """In the calm the leader is cut off from the chunk servers alone: it gives way to a head that
    hears them, and that one leads on.
    """

    promise = "a head that hears no chunk server leads only where no other hears more"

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
                raise self.broken(f"{old.name} has heard none for {most_seconds:g} s, and leads")
            await world.sleep(0.1)
        await world.sleep(STEADY_SECONDS)
        if grid.leader() is not leader:
            raise self.broken("two heads take turns")
        for server in grid.chunk_servers:
            grid.network.mend(old.name, server.name)
