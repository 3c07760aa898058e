"""Test short-circuit reads, in which local clients and peers read chunk files directly."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from unittest import mock

from filegrid.chunk import transfers
from filegrid.chunk.replicator import Replicator
from filegrid.chunk.transfers import Transfers
from filegrid.client.read.source import ReplicaSource
from filegrid.client.servers.context import ClientContext
from filegrid.errors import NotPermitted, Unavailable
from filegrid.model import BLOCK_BYTES, Role
from filegrid.net.rpc.link import Link
from filegrid.runtime import Bytes, File, Runtime
from filegrid.simulation import grid
from filegrid.simulation.grid import SimulatedGrid
from tests.grid.case import CHUNK, GridCase, content


class Desk:
    """A fake that passes file descriptors between any machines of the simulation."""

    def __init__(self) -> None:
        self.lent: dict[bytes, File] = {}
        self.borrowed = 0
        self.broken = 0  # this many of the next passed files cannot be read
        self.cut = False  # if true, all passed files read as empty

    def lend(self, file: File) -> tuple[str, bytes]:
        token = len(self.lent).to_bytes(16, "big")
        self.lent[token] = file
        return "desk", token

    def borrow(self, where: str, token: bytes) -> MemoryLess:
        self.borrowed += 1
        file = MemoryLess(self.lent.pop(token), self)
        if self.broken:
            self.broken -= 1
            file.pread = mock.Mock(side_effect=OSError("broken"))
        return file


class MemoryLess:
    """A passed file that has no data in the page cache."""

    def __init__(self, file: File, desk: Desk) -> None:
        self.pread: Callable[[int, int], bytes] = lambda length, offset: (
            b"" if desk.cut else file.pread(length, offset)
        )
        self.close = file.close

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        return None


class ShortCircuitCase(GridCase):
    def setUp(self) -> None:
        self.desk = desk = Desk()
        real = SimulatedGrid.runtime

        def runtime(grid: SimulatedGrid, *rest: object, **more: object) -> Runtime:
            return replace(real(grid, *rest, **more), lending=desk)  # type: ignore[arg-type]

        self.patch(SimulatedGrid, "runtime", runtime)
        self.patch(Link, "is_local", True)
        super().setUp()


class ShortCircuit(ShortCircuitCase):
    def test_reads_files(self) -> None:
        """Reads bypass the network, and each file descriptor is cached until it expires."""
        data = content(3 * CHUNK)
        self.put("/f", data)
        never = mock.Mock(side_effect=AssertionError("read over the network"))
        with mock.patch.object(Transfers, "_send", never):
            self.assertEqual(self.read("/f"), data)
            self.assertEqual(self.read("/f"), data)
            self.assertEqual(self.desk.borrowed, 3)
            self.grid.advance(60)
            self.assertEqual(self.read("/f"), data)
        self.assertEqual(self.desk.borrowed, 6)

    def test_moved(self) -> None:
        """A read falls back to the network if the chunk moved after its file was passed."""
        data = content(CHUNK)
        self.put("/f", data, replication=1)
        self.assertEqual(self.read("/f"), data)
        self.desk.cut = True
        complaints = mock.Mock()
        with mock.patch.object(ClientContext, "complain", complaints):
            self.assertEqual(self.read("/f"), data)
        complaints.assert_not_called()
        self.assertEqual(self.desk.borrowed, 1)

    def test_moved_while_copied(self) -> None:
        """Re-replication succeeds if a chunk moves within its server after its file was passed."""
        self.desk.cut = True
        self.lose_a_server()
        self.assertGreater(self.desk.borrowed, 0)

    def test_whose_file_it_was(self) -> None:
        """A read error on a cached descriptor is attributed to the server that passed it."""
        self.put("/f", content(CHUNK))
        self.read("/f")
        (local_chunk, _), *_ = self.client.access.short_circuit._short_circuit.values()
        lender = local_chunk.replica.server
        access, placed = self.client.access, self.manifest("/f").chunks[0]
        other = next(one for one in placed.replicas if one.server != lender)
        reported: list[str] = []
        self.patch(ClientContext, "report", lambda _, server, error: reported.append(server))
        local_chunk._file.pread = mock.Mock(side_effect=OSError("it is broken"))  # type: ignore[method-assign]
        source = ReplicaSource(access, other, local_chunk.chunk, 0, CHUNK)
        self.assertRaises(Unavailable, self.run_, source.next())
        self.assertEqual(reported, [lender])

    def test_rot_in_a_file_that_is_open(self) -> None:
        """Corruption in a cached file is blamed only on the server that passed the file."""
        data = content(CHUNK)
        for number in range(8):
            path = f"/f{number}"
            self.put(path, data, replication=2)
            self.run_(self.client.read_bytes(path, 0, 10))
            (local_chunk, _), *_ = reversed(
                self.client.access.short_circuit._short_circuit.values()
            )
            self.flip(path, local_chunk.replica.server, offset=3 * BLOCK_BYTES + 5)
            self.assertEqual(self.read(path), data)

    def test_bad_replicas(self) -> None:
        """The reader skips a corrupt replica, which is then repaired (R21)."""
        data = content(CHUNK)
        self.put("/f", data)
        servers = [replica.server for replica in self.manifest("/f").chunks[0].replicas]
        for server in servers[:2]:
            self.flip("/f", server)
        self.assertEqual(self.read("/f"), data)
        self.grid.advance(30)
        self.assertEqual(self.status().chunks.corrupt, 0)

    def lose_a_server(self) -> None:
        """Write a file, kill a server that holds a replica, and wait for the repair."""
        data = content(CHUNK)
        self.put("/f", data)
        self.grid.machine(self.holders("/f")[0]).kill()
        self.grid.advance(8)
        self.until_healthy(20)
        self.assertEqual(self.read("/f"), data)

    def test_heals(self) -> None:
        """Servers on the same machine re-replicate by reading each other's files directly."""
        never = mock.Mock(side_effect=AssertionError("copied over the network"))
        with mock.patch.object(Replicator, "_copy_remote", never):
            self.lose_a_server()

    def test_file_is_broken(self) -> None:
        """Re-replication tries the next source if a source's file cannot be read."""
        self.desk.broken = 1
        self.lose_a_server()
        self.assertEqual(self.desk.broken, 0)

    def test_nothing_is_lent(self) -> None:
        """Re-replication falls back to the network if a file descriptor cannot be passed."""
        with mock.patch.object(Desk, "borrow", side_effect=OSError("no such desk")):
            self.lose_a_server()


class WithGrants(ShortCircuitCase):
    """A grid with grants, in which chunks of up to 192 KiB share files."""

    settings = {"chunk_bytes": CHUNK}

    def setUp(self) -> None:
        self.patch(grid, "SMALL_CHUNK_BYTES", 3 * CHUNK // 2)
        super().setUp()
        operator = self.new_client("ann", role=Role.OPERATOR)
        self.run_(operator.grant("*", "change", "/"))
        self.run_(operator.close())
        self.grid.advance(3)

    def test_shared_files(self) -> None:
        """A file shared by several chunks is not passed to a client, which asks only once."""
        files = {"/large": content(2 * CHUNK), "/shared": content(190_000)}
        for path, data in files.items():
            self.put(path, data)
        refused = mock.Mock(wraps=NotPermitted)
        with mock.patch.object(transfers, "NotPermitted", refused):
            for path, data in (*files.items(), *files.items()):
                self.assertEqual(self.read(path), data)
        self.assertEqual((self.desk.borrowed, refused.call_count), (2, 1))
