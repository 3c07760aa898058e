"""Check for leaked timers, connections and open files."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from filegrid.chunk.service import ChunkServer
from filegrid.net.rpc.dial import IDLE_SECONDS
from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from filegrid.simulation.machine.disk import SimulatedDisk
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World

MAX_TIMERS = 5000
MAX_CONNECTIONS = 500
"""The maximum number of open connections in the whole grid, even under the heaviest faults."""

SETTLED_SECONDS = 3.0
"""The time allowed for releasing a client's resources after it has disconnected."""


class ResourceLeaksChecker(Checker):
    """Invariant: timers and connections stay bounded, and closed clients leave nothing behind."""

    promise = "queues, timers and connections stay bounded, and nothing leaks"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._machines = len(world.grid.machines)
        self._timers = self._count_timers()

    def _count_timers(self) -> int:
        return len(self.world.grid.clock.getDelayedCalls())

    def probe(self) -> None:
        timers, connections = self._count_timers(), self.world.grid.network.connections
        if timers > MAX_TIMERS or connections > MAX_CONNECTIONS:
            raise self.broken(
                f"the grid has {timers} timers and {connections} connections, which exceeds the "
                "limits"
            )

    async def finish(self) -> None:
        for actor in self.participants.actors:
            await actor.client.close()
        await self.world.sleep(SETTLED_SECONDS)
        gone = {actor.name for actor in self.participants.actors}
        left = [name for name in self.world.grid.network.connected_hosts() if name in gone]
        if left:
            raise self.broken(f"the closed clients {left} still have connections")
        for machine in self.world.grid.chunk_servers:
            if isinstance(machine.node, ChunkServer):
                await self.world.wait_until(
                    f"{machine.name} has leaked open files",
                    partial(_has_closed_files, machine.node, machine.disk),
                )
        most = 2 * self._timers * len(self.world.grid.machines) // self._machines
        if self._count_timers() > most:  # connections between chunk servers linger
            await self.world.sleep(IDLE_SECONDS + SETTLED_SECONDS)
        timers = self._count_timers()
        if timers > most:
            raise self.broken(f"the grid has {timers} timers but started with {self._timers}")


def _has_closed_files(server: ChunkServer, disk: SimulatedDisk) -> bool:
    """Return whether the server has no writes in flight and only cached files open."""
    kept = len(server._transfers._open_files) + len(server._store)  # one segment for each disk
    return not server._store.writers and len(disk.open_files) <= kept
