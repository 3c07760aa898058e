"""Check that writes survive a partial network partition between healthy nodes."""

from __future__ import annotations

from itertools import permutations

from filegrid.client.grid import GridClient
from filegrid.errors import NoSpace, Unavailable
from filegrid.simulation.checkers.checker import Checker

MAX_SECONDS = 20.0
"""The time limit for writing one file while the chunk servers cannot reach each other."""

TRIES = 5
PAUSE_SECONDS = 2.5
"""The pause between two writes, long enough for the leader to count two separate reports."""


class PartialPartitionChecker(Checker):
    """Invariant: one node's failure to reach a chunk server does not make that server unavailable
    to other nodes.

    The checker first cuts all links between chunk servers and writes a file. It then cuts one
    client off from one server, which must not be marked as faulty for that reason.
    """

    promise = "a partial partition does not keep other clients from a chunk server"

    async def finish(self) -> None:
        grid = self.world.grid
        if self.world.scenario.replication < 2:
            return  # chunk servers forward nothing
        client = GridClient(*grid.client_runtime("neighbour"), [*grid.head_addresses])
        data = self.world.rng("apart").randbytes(grid.grid_settings.chunk_bytes)
        try:
            await client.write_bytes("/apart", data, overwrite=True)
            await self._among_servers(client, data)
            await self._from_client(client, data)
        except NoSpace:  # the drill cannot run in a full grid
            pass
        await client.close()

    async def _among_servers(self, client: GridClient, data: bytes) -> None:
        network, begun = self.world.grid.network, self.world.seconds
        ways = [*permutations([one.name for one in self.world.grid.chunk_servers], 2)]
        for here, there in ways:
            network.cut(here, there, both_ways=False)
        try:
            await client.write_bytes("/apart", data, overwrite=True)
        except Unavailable as error:
            raise self.broken(f"a file could not be written: {error}") from error
        if (took := self.world.seconds - begun) > MAX_SECONDS:
            raise self.broken(f"writing a file took {took:.1f} s")
        for here, there in ways:
            network.reconnect(here, there, both_ways=False)

    async def _from_client(self, client: GridClient, data: bytes) -> None:
        network = self.world.grid.network
        server = self.world.grid.chunk_servers[0].name
        network.cut("neighbour", server)
        for _ in range(TRIES):
            await client.write_bytes("/apart", data, overwrite=True)
            await self.world.sleep(PAUSE_SECONDS)
        others = [one.name for one in self.participants.actors]  # their earlier reports count
        for one in (await self.participants.operators.status()).chunk_servers:
            if any(name in one.reason for name in others):
                continue
            if one.name == server and "neighbour" in one.reason:
                raise self.broken(f"{server} is {one.state}: {one.reason}")
        network.reconnect("neighbour", server)
