"""Tests that reads return verified data of a single version, despite chunk server failures."""

from __future__ import annotations

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from filegrid.chunk.service import ChunkServer
from filegrid.client.read.content import Content
from filegrid.client.servers import range_batches
from filegrid.client.servers.context import ClientContext
from filegrid.client.tools.fsck import inspect_file
from filegrid.errors import (
    ContentCollected,
    DiskFailed,
    GridError,
    IntegrityError,
    Unavailable,
)
from filegrid.levels import Level
from filegrid.net.chunks import read
from filegrid.net.chunks.read import fetch_ranges
from filegrid.net.tasks import gather
from tests.grid.case import CHUNK, GridCase, content


class Reading(GridCase):
    settings = {"trash_seconds": 0, "collection_grace_seconds": 1}

    def open(self, path: str) -> Content:
        return self.run_(self.client.open_read(path))

    def pread(self, opened: Content, offset: int, length: int) -> bytes:
        return self.run_(opened.pread(offset, length))

    def test_random_reads(self) -> None:
        """Any range of a file reads back as it was written."""
        data = content(3 * CHUNK + 1234)
        self.put("/f", data)
        opened = self.open("/f")

        async def read_on(offset: int, length: int) -> bytes:
            """Read a range through a reader with a small read-ahead."""
            reader, pieces = opened.reader(offset, length, ahead_bytes=4 * 65536), []
            while more := await reader.batch():
                pieces += more
            return b"".join(pieces)

        @given(st.integers(0, len(data) + 10), st.integers(0, 2 * CHUNK))
        @settings(max_examples=50, deadline=None, database=None)
        def check(offset: int, length: int) -> None:
            expected = data[offset : offset + length]
            self.assertEqual(self.pread(opened, offset, length), expected)
            self.assertEqual(self.run_(read_on(offset, length)), expected)

        check()

    def test_negative(self) -> None:
        """A negative offset or length raises ValueError."""
        self.put("/f", b"x")
        for offset, length in ((-1, 1), (0, -1)):
            with self.assertRaises(ValueError):
                self.pread(self.open("/f"), offset, length)

    def test_one_version(self) -> None:
        """An open file keeps reading the same version after its path is overwritten (R19)."""
        old = content(CHUNK)
        self.put("/f", old)
        opened = self.open("/f")
        self.put("/f", b"new", overwrite=True)
        self.assertEqual(self.pread(opened, 0, CHUNK), old)

    def test_collected(self) -> None:
        """Reading a version that has been garbage-collected raises ContentCollected (R19)."""
        self.put("/f", content(CHUNK))
        opened = self.open("/f")
        self.run_(self.client.remove("/f"))
        self.grid.advance(10)
        with self.assertRaises(ContentCollected):
            self.pread(opened, 0, 10)

    def test_every_server_once(self) -> None:
        """Reads succeed despite corrupt replicas, and only corrupt replicas are quarantined."""
        data = content(CHUNK)
        self.put("/f", data)
        holders = self.holders("/f")
        for server in holders[:2]:
            self.flip("/f", server, offset=200_000)
        for _ in range(5):
            self.assertEqual(self.pread(self.open("/f"), 0, CHUNK), data)
        self.grid.advance(1)
        quarantined = [
            machine.name
            for machine in self.grid.chunk_servers
            if machine.disk.names("/data/quarantine")
        ]
        self.assertTrue(quarantined)
        self.assertNotIn(holders[2], quarantined)

    def test_damage_elsewhere(self) -> None:
        """Corruption in blocks outside the requested range does not affect a read."""
        data = content(CHUNK)
        self.put("/f", data)
        for server in self.holders("/f"):
            self.flip("/f", server, offset=200_000)
        self.assertEqual(self.pread(self.open("/f"), 0, 1000), data[:1000])

    def test_all_corrupt(self) -> None:
        """If every replica is corrupt, the read fails without waiting for the timeout."""
        self.put("/f", content(CHUNK))
        for server in self.holders("/f"):
            self.flip("/f", server)
        begun = self.grid.clock.seconds()
        with self.assertRaises(IntegrityError) as raised:
            self.pread(self.open("/f"), 0, 10)
        self.assertLess(self.grid.clock.seconds() - begun, 5)
        self.assertTrue(str(raised.exception).startswith("/f: no good replica of chunk 0"))

    def test_all_away(self) -> None:
        """If no replica is reachable, the read fails on time with an error that names the chunk."""
        self.put("/f", content(CHUNK))
        holders = self.holders("/f")
        for server in holders:
            self.grid.machine(server).kill()
        client = self.new_client("client-2", timeout_seconds=5)
        begun = self.grid.clock.seconds()
        with self.assertRaises(Unavailable) as raised:
            self.run_(client.read_bytes("/f"))
        self.assertLess(self.grid.clock.seconds() - begun, 12)
        self.assertIn("chunk 0", str(raised.exception))
        self.run_(client.close())

    def test_all_hang(self) -> None:
        """Operations respect their timeout however many servers are unresponsive."""
        for path, size in (("/small", 1000), ("/large", CHUNK)):
            self.put(path, content(size))
        for server in self.grid.chunk_servers:
            self.grid.network.cut(server.name, "client-2", both_ways=False)
        client = self.new_client("client-2", timeout_seconds=2)
        for path in ("/small", "/large"):
            begun = self.grid.clock.seconds()
            self.assertRaises(TimeoutError, self.run_, client.read_bytes(path))
            self.assertLess(self.grid.clock.seconds() - begun, 2.5)
        begun = self.grid.clock.seconds()
        self.run_(inspect_file(client, self.run_(client.stat("/large"))))
        self.assertLess(self.grid.clock.seconds() - begun, 4.5)
        self.assertRaises(TimeoutError, self.run_, client.write_bytes("/new", b"x"))
        self.run_(client.close())

    def test_one_corrupt_others_away(self) -> None:
        """With one replica corrupt and the others unreachable, the error is Unavailable and names
        the unreachable servers.
        """
        self.put("/f", content(CHUNK))
        corrupt, *others = self.holders("/f")
        self.flip("/f", corrupt)
        for server in others:
            self.grid.machine(server).kill()
        client = self.new_client("client-2", timeout_seconds=1)
        with self.assertRaises(Unavailable) as raised:
            self.run_(client.read_bytes("/f"))
        for server in others:
            self.assertIn(server, str(raised.exception))
        self.run_(client.close())

    def test_away_for_a_while(self) -> None:
        """A read waits, then succeeds, if the servers restart within the timeout."""
        data = content(CHUNK)
        self.put("/f", data)
        holders = [self.grid.machine(name) for name in self.holders("/f")]
        for machine in holders:
            machine.kill()
        reading = self.begin(self.client.read_bytes("/f"))
        self.grid.advance(8)
        self.assertNoResult(reading)
        for machine in holders:
            self.grid.wait(machine.start())
        self.assertEqual(self.grid.wait(reading), data)

    def test_stalled(self) -> None:
        """If a replica stalls during a read, the read resumes from another replica."""
        data = content(12 * CHUNK)
        self.put("/f", data)
        reading = self.begin(self.client.read_bytes("/f"))
        self.grid.advance(0.003)
        self.assertNoResult(reading)
        for machine in self.grid.chunk_servers[:2]:
            self.grid.network.cut(machine.name, "client-1", both_ways=False)
        begun = self.grid.clock.seconds()
        self.assertEqual(self.grid.wait(reading), data)
        self.assertLess(self.grid.clock.seconds() - begun, 15)

    def test_slow_consumer(self) -> None:
        """A reader resumes correctly after its consumer has paused for longer than any timeout."""
        data = content(60 * CHUNK)
        self.put("/f", data)
        chunks = self.open("/f").reader()
        got = []
        while piece := self.run_(chunks.next()):
            got.append(bytes(piece))
            if len(got) % 80 == 0:
                self.grid.advance(40)
        self.assertEqual(b"".join(got), data)

    def test_given_up(self) -> None:
        """Closing a reader midway leaves no background work running."""
        self.put("/f", content(40 * CHUNK))
        chunks = self.open("/f").reader()
        self.run_(chunks.next())
        chunks.close()
        self.grid.advance(1)


class Together(GridCase):
    settings = {"chunk_bytes": 16 * CHUNK}

    def setUp(self) -> None:
        super().setUp()
        self.asked: list[int] = []

        def note(*place: Any, **more: Any) -> Any:
            self.asked.append(len(place[3]))
            return fetch_ranges(*place, **more)

        self.patch(range_batches, "fetch_ranges", note)

    def read_many(self) -> int:
        """Read forty ranges of one chunk concurrently, and return the number of requests sent."""
        data = content(16 * CHUNK)
        self.put("/f", data)
        opened = self.run_(self.client.open_read("/f"))
        for _ in range(4):
            self.run_(opened.pread(0, 10))  # caches the block digests
        self.asked.clear()
        starts = [number * 100_000 for number in range(40)]
        found = self.run_(gather(opened.pread(start, 50_000) for start in starts))
        self.assertEqual(found, [data[start : start + 50_000] for start in starts])
        self.assertEqual(sum(self.asked), 40)
        return len(self.asked)

    def test_ranges(self) -> None:
        """Concurrent reads of one chunk are batched."""
        self.assertLess(self.read_many(), 25)

    def test_first_release(self) -> None:
        """Batched reads work with servers of the first release, which accept one range per
        request.
        """
        self.patch(read, "supported_level", lambda hello: Level.FIRST)
        self.read_many()

    def test_damaged(self) -> None:
        """Each range of a batch is verified and read from a good replica."""
        self.put("/f", content(16 * CHUNK))
        opened = self.run_(self.client.open_read("/f"))
        self.run_(opened.pread(0, 10))
        for server in self.holders("/f")[:2]:
            self.flip("/f", server, offset=200_000)
        found = self.run_(gather(opened.pread(180_000, 50_000) for _ in range(8)))
        self.assertEqual(set(found), {content(16 * CHUNK)[180_000:230_000]})


class Leaving(GridCase):
    settings = {"chunk_bytes": 16 * CHUNK}

    def test_slow_disk_of_ours(self) -> None:
        """A server is not reported as slow when the delay is caused by the client's own
        consumer.
        """
        data = content(16 * CHUNK)
        self.put("/f", data)
        reported: list[str] = []
        self.patch(ClientContext, "report", lambda _, server, error: reported.append(server))
        reader = self.run_(self.client.open_read("/f")).chunk_reader(0)
        got = b""
        while pieces := self.run_(reader.batch()):
            got += b"".join(pieces)
            self.grid.advance(6)
        self.assertEqual((got, reported), (data, []))

    def test_closed_as_it_reads(self) -> None:
        """Closing a client fails its in-flight reads, which open no new connections."""
        self.put("/f", content(16 * CHUNK))
        client = self.new_client("client-2")
        reading = self.begin(self.run_(client.open_read("/f")).pread(0, 16 * CHUNK))
        while not client.access.pool._in_use:
            self.grid.advance(0.0005)
        self.run_(client.close())
        self.grid.advance(5)
        self.failureResultOf(reading, GridError)
        self.assertFalse(any(client.access.pool._idle.values()))

    def test_closed_as_it_tries_again(self) -> None:
        """Closing a client fails a small write that is waiting to retry."""
        client = self.new_client("client-2")
        self.run_(client.write_bytes("/x", b"x"))
        failed = [DiskFailed("it fails")]
        for machine in self.grid.chunk_servers:
            assert isinstance(machine.node, ChunkServer)
            self.patch(machine.node._store, "store", lambda chunks: failed * len(chunks))
        writing = self.begin(client.write_bytes("/y", b"y"))
        self.grid.advance(3)
        self.run_(client.close())
        self.grid.advance(1)
        self.failureResultOf(writing, GridError)
