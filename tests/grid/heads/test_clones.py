"""Test a machine that was cloned together with its certificate and disk."""

from __future__ import annotations

import random
from dataclasses import replace
from functools import wraps

from filegrid.chunk.head_links import MAX_PAUSE_SECONDS
from filegrid.chunk.service import open_chunk_server
from filegrid.head.servers.roster import Roster
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.grid.case import GridCase


class CloneTests(GridCase):
    chunk_servers = 3

    def test_waits_its_turn(self) -> None:
        """A cloned chunk server retries joining with backoff, and joins once the original stops."""
        tries: list[float] = []
        real = Roster.join

        @wraps(real)  # keeps the declared reply type
        async def join(*arguments: object) -> object:
            tries.append(self.grid.clock.seconds())
            return await real(*arguments)  # type: ignore[arg-type]

        first = self.grid.chunk_servers[0]
        runtime = self.grid.runtime(first.identity, SimulatedDisk(random.Random(1)))
        network = self.grid.network.host("copy", first.identity)
        copy = open_chunk_server(
            replace(runtime, network=network),
            first.settings,
            first.identity,
            create=True,
            cpu_percent=lambda: 0.0,
        )
        self.patch(Roster, "join", join)
        self.grid.head.kill()
        self.grid.wait(self.grid.head.start())
        self.grid.advance(5)
        self.grid.run(copy.start())
        tries.clear()
        self.grid.advance(100)
        self.assertLess(len(tries), 20)
        first.kill()
        tries.clear()
        self.grid.advance(MAX_PAUSE_SECONDS + 1)
        self.assertEqual(len(tries), 1)
        (there,) = [one for one in self.status().chunk_servers if one.name == first.name]
        self.assertNotIn(there.state, ("dead", "suspect"))
        self.grid.run(copy.stop())
