"""Test garbage collection: what must not block it, and when it needs operator confirmation."""

from __future__ import annotations

from filegrid.chunk.service import ChunkServer
from filegrid.head.healing import garbage_collector
from filegrid.head.recovery.salvage import Salvage
from filegrid.head.service import Head
from filegrid.model import Role
from tests.grid.case import CHUNK, GridCase, content


class Collecting(GridCase):
    settings = {"trash_seconds": 0, "collection_grace_seconds": 5}

    def test_dead_server(self) -> None:
        """Replicas on a dead server do not block the collection of other replicas."""
        self.patch(garbage_collector, "CHUNKS_PER_TICK", 2)
        self.put("/f", content(8 * CHUNK))
        self.grid.chunk_servers[0].kill()
        self.grid.advance(60)
        self.run_(self.client.remove("/f"))
        self.grid.advance(60)
        for machine in self.grid.chunk_servers[1:]:
            self.assertEqual(self.stored_chunks(machine), set(), machine.name)
        self.grid.wait(self.grid.chunk_servers[0].start())
        self.grid.advance(60)
        self.assertEqual(self.all_stored(), set())

    def test_behind_a_long_upload(self) -> None:
        """The many chunks of a long upload are scanned in batches and do not starve collection."""
        self.patch(garbage_collector, "CHUNKS_PER_TICK", 3)
        long = self.run_(self.client.open_write("/long"))
        self.run_(long.write(content(20 * CHUNK)))
        self.grid.advance(6)
        other = self.new_client("client-2")
        given_up = self.run_(other.open_write("/given up"))
        self.run_(given_up.write(content(5 * CHUNK, 2)))
        self.run_(given_up.abort())
        self.run_(other.close())
        self.grid.advance(60)
        self.run_(long.publish())
        self.assertEqual(self.read("/long"), content(20 * CHUNK))
        self.assertEqual(len(self.all_stored()), 20)

    def test_many_given_up(self) -> None:
        """Too many unexplained chunks are kept until an operator discards them."""
        self.patch(garbage_collector, "MAX_UNEXPLAINED", 1)
        writer = self.run_(self.client.open_write("/given up"))
        self.run_(writer.write(content(5 * CHUNK)))
        self.run_(writer.abort())
        self.grid.advance(60)
        kept = self.all_stored()
        self.assertGreater(len(kept), 1)
        self.assertEqual(len(self.warnings()), 1)
        operator = self.new_client("operator", role=Role.OPERATOR)
        self.assertEqual(self.run_(operator.discard_unknown(dry_run=True)), len(kept))
        self.grid.advance(60)
        self.assertEqual(self.all_stored(), kept)
        self.assertEqual(self.run_(operator.discard_unknown()), len(kept))
        self.run_(operator.close())
        self.grid.advance(60)
        self.assertEqual(self.all_stored(), set())
        self.assertEqual(self.warnings(), [])

    def warnings(self) -> list[str]:
        return [one for one in self.status().warnings if "discard-unknown" in one]


class Followers(GridCase):
    settings = {"trash_seconds": 0, "collection_grace_seconds": 5}
    heads = 3

    def test_forget_too(self) -> None:
        """No head permanently keeps track of chunks that were removed while a server was down."""
        for number in range(10):
            self.put(f"/f{number}", content(CHUNK, number))
        away = self.grid.chunk_servers[0]
        away.kill()
        self.grid.advance(10)
        for number in range(10):
            self.run_(self.client.remove(f"/f{number}"))
        self.grid.advance(30)
        self.grid.wait(away.start())
        self.grid.advance(30)
        for machine in self.grid.heads:
            assert isinstance(machine.node, Head)
            redundancy = machine.node._redundancy
            left = [*redundancy.strays, *redundancy.forgettable]
            self.assertEqual(left, [], machine.name)


class Appended(GridCase):
    settings = {"trash_seconds": 0, "collection_grace_seconds": 1}

    def test_chunks_alone_tell_the_file(self) -> None:
        """An appended file can be salvaged from its chunks after old versions are collected."""
        data = content(2 * CHUNK + 100)
        self.run_(self.client.write_bytes("/log", data))
        for number in range(4):
            more = content(CHUNK // 3, seed=number)
            self.run_(self.client.append("/log", more))
            data += more
            self.grid.advance(20)
        salvage = Salvage()
        for machine in self.grid.chunk_servers:
            assert isinstance(machine.node, ChunkServer)
            for chunk_id in machine.node._inventory.ids():
                salvage.add(machine.node._store._store_for(chunk_id).header(chunk_id))
        self.assertEqual(len(salvage.chunk_ids), 4)
        newest = max(salvage.versions(), key=lambda one: one.written_ms)
        self.assertTrue(newest.whole)
        self.assertEqual(sum(chunk.length for chunk in newest.runs[0]), len(data))
