"""Test file descriptor exhaustion, caused by idle clients or by the machine itself."""

from __future__ import annotations

from filegrid.chunk.service import ChunkServer
from filegrid.chunk.volume import Condition
from filegrid.errors import DeadlineExceeded
from filegrid.storage.descriptors import RETURN_SECONDS
from tests.grid.case import GridCase, content


class CrowdTests(GridCase):
    chunk_servers = 3

    def test_places_for_nodes(self) -> None:
        """A chunk server can still join when clients fill their half of a head's descriptors."""
        self.grid.head.kill()
        self.grid.most_open = 40
        self.grid.wait(self.grid.head.start())
        self.put("/before", b"served")
        idle = [self.new_client(f"idle-{number}", 3.0) for number in range(40)]
        self.grid.advance(5)
        self.grid.chunk_servers[0].kill()
        self.grid.wait(self.grid.chunk_servers[0].start())
        self.grid.advance(5)
        states = {server.name: server.state for server in self.status().chunk_servers}
        self.assertEqual(len({*states.values()}), 1, states)
        late = self.new_client("late", 3.0)
        error = self.grid.run(self.caught(late.read_bytes("/before")))
        self.assertIn("has as many clients as its limit of 40 open files allows", str(error))
        for client in idle:
            self.run_(client.close())
        self.grid.advance(2 * RETURN_SECONDS)
        self.assertEqual(self.run_(late.read_bytes("/before")), b"served")
        self.run_(late.close())

    async def caught(self, work: object) -> DeadlineExceeded:
        try:
            await work  # type: ignore[misc]
        except DeadlineExceeded as error:
            return error
        raise AssertionError("it was served")


class StarvedTests(GridCase):
    heads = 3
    chunk_servers = 3

    def test_votes(self) -> None:
        """Heads that cannot open files when the leader dies hold an election once they can."""
        self.grid.advance(5)  # until every head can vote
        leader = self.grid.leader()
        assert leader is not None
        others = [one for one in self.grid.heads if one is not leader]
        for one in others:
            one.disk.starved = True
        leader.kill()
        self.grid.advance(10)
        self.assertIsNone(self.grid.leader())
        self.assertEqual([one.fatal for one in others], [None, None])
        for one in others:
            one.disk.starved = False
        self.grid.advance(5)
        self.assertIn(self.grid.leader(), others)
        self.put("/after", b"served")

    def test_disks(self) -> None:
        """A chunk server that runs out of descriptors does not mark its disk as failed."""
        self.put("/file", content(300_000))
        for machine in self.grid.chunk_servers:
            machine.disk.starved = True
        self.grid.advance(10)
        for machine in self.grid.chunk_servers:
            assert isinstance(machine.node, ChunkServer)
            (disk,) = machine.node._store
            self.assertIs(disk.last.condition, Condition.GOOD)
            machine.disk.starved = False
        self.assertEqual(self.read("/file"), content(300_000))
