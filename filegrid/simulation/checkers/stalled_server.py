"""Check that a stalled chunk server does not delay clients."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.errors import NoSpace
from filegrid.simulation.checkers.checker import Checker

MAX_SECONDS = 2.5
"""The time limit for one operation. Without hedged reads, and batches that complete with one server
missing, it would take at least five seconds to detect the failure.
"""

TRIES = 4


class StalledServerChecker(Checker):
    """Invariant: reads and small writes stay fast while a chunk server stalls with open
    connections.

    This checker runs last, because it leaves the server cut off from the network.
    """

    promise = "a stalled chunk server does not block clients"

    async def finish(self) -> None:
        grid = self.world.grid
        replication = self.world.scenario.replication
        if replication < 2 or len(grid.chunk_servers) <= replication:
            return
        client = GridClient(*grid.client_runtime("latecomer"), [*grid.head_addresses])
        data = self.world.rng("prompt").randbytes(grid.grid_settings.chunk_bytes + 1000)
        try:
            await client.write_bytes("/prompt", data)
        except NoSpace:  # the drill cannot run in a full grid
            await client.close()
            return
        for _ in range(TRIES):  # connect to most of the servers
            await client.read_bytes("/prompt")
        placed = await (await client.open_read("/prompt")).manifest.placed(0)
        grid.network.isolate(placed.replicas[0].server)
        for number in range(TRIES):
            if await self._timed("a read", client.read_bytes("/prompt")) != data:
                raise self.broken("a read returned different bytes than were written")
            await self._timed("a small write", client.write_bytes(f"/prompt{number}", b"x"))
        await client.close()

    async def _timed(self, what: str, work: Coroutine[Deferred[Any], Any, Any]) -> Any:
        begun = self.world.seconds
        found = await work
        if (took := self.world.seconds - begun) > MAX_SECONDS:
            raise self.broken(f"{what} took {took:.1f} s")
        return found
