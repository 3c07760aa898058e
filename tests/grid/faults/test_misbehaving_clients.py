"""Test that clients that abuse the protocol cannot harm other clients."""

from __future__ import annotations

from filegrid.chunk.load import MAX_TRANSFERS
from filegrid.errors import InvalidRequest
from filegrid.hashing import ChunkHasher
from filegrid.model import MAX_CHUNK_BYTES, Role
from filegrid.net.rpc.dial import dial
from filegrid.net.rpc.link import Link
from filegrid.protocol.frames import MAX_CONTROL_BYTES, Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import chunk_pb2, head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.simulation.grid import Machine
from tests.grid.case import GridCase


class HostileCase(GridCase):
    chunk_servers = 3

    def check_others(self) -> None:
        """Assert that another client can still write and read."""
        other = self.new_client("client-2", timeout_seconds=5)
        self.run_(other.write_bytes("/other", b"mine", overwrite=True))
        self.assertEqual(self.run_(other.read_bytes("/other")), b"mine")
        self.run_(other.close())


class AgainstHeads(HostileCase):
    heads = 3

    def test_huge_change(self) -> None:
        """A change too large for a frame between heads is rejected before it is logged.

        Such a log entry would block every later commit.
        """
        huge = values_pb2.MakeFolder(path="/" + "x" * (MAX_CONTROL_BYTES - 100))
        with self.assertRaises(InvalidRequest):
            self.run_(self.client.access.session.change(huge, values_pb2.Node))
        self.check_others()

    def test_huge_numbers(self) -> None:
        """Out-of-range numbers are rejected as invalid requests."""
        session = self.client.access.session
        for request, answer in (
            (head_pb2.ListTrash(after=2**64 - 1), head_pb2.TrashListing),
            (head_pb2.ListPolicies(after=2**64 - 1), head_pb2.Policies),
        ):
            with self.assertRaisesRegex(InvalidRequest, "too large"):
                self.run_(session.call(request, answer))
        self.check_others()

    def test_huge_complaint(self) -> None:
        """A client's oversized complaint about a server is truncated in the status."""
        complaint = head_pb2.Complain(
            server="chunk-1",
            kind=head_pb2.Complain.KIND_SLOW,
            reason="r" * (MAX_CONTROL_BYTES - 100),
        )
        for name in ("client-3", "client-4"):  # one client's complaint is not enough
            client = self.new_client(name)
            for _ in range(3):
                self.run_(client.access.session.call(complaint, Done))
                self.grid.advance(2)
            self.run_(client.close())
        self.grid.advance(5)
        self.assertLess(self.status().ByteSize(), 10_000)
        self.check_others()


class AgainstChunkServers(HostileCase):
    def link(self, machine: Machine) -> Link:
        runtime, identity = self.grid.client_runtime("client-3", Role.CLIENT)
        return self.run_(
            dial(
                runtime,
                machine.settings.address,
                plane=Plane.DATA,
                role=Role.CHUNK,
                hello=hello_of(identity),
            )
        )

    def test_all_transfers(self) -> None:
        """A client that opens all the transfers it can and stalls does not starve others."""
        links = [self.link(machine) for machine in self.grid.chunk_servers]
        small = values_pb2.ChunkRef(length=1, digest=bytes(32))
        for link in links:
            for number in range(MAX_TRANSFERS):
                small.id = number.to_bytes(16, "big")
                request = chunk_pb2.StoreChunks(chunks=[chunk_pb2.SmallChunk(chunk=small)])
                link.open(request, timeout_seconds=600).answer.addErrback(lambda _: None)
        self.grid.advance(0.1)
        self.check_others()
        for link in links:
            link.close()
        self.grid.advance(1)

    def test_endless_chunk(self) -> None:
        """A write cannot reserve more space than the maximum chunk size."""
        machine = self.grid.chunk_servers[0]
        machine.disk.capacity_bytes = 100 * MAX_CHUNK_BYTES
        link = self.link(machine)
        hasher = ChunkHasher()
        hasher.update(b"x")
        for most_bytes, refused in ((MAX_CHUNK_BYTES, False), (MAX_CHUNK_BYTES + 1, True)):
            chunk_id = bytes([refused]) * 16
            write = chunk_pb2.WriteChunk(chunk_id=chunk_id, most_bytes=most_bytes)
            exchange = link.open(write, timeout_seconds=5)
            self.run_(exchange.send(b"x", last=True, digest=hasher.digest()))
            self.grid.advance(1)
            if refused:
                self.failureResultOf(exchange.answer, InvalidRequest)
            else:
                self.successResultOf(exchange.answer)
        link.close()
        self.grid.advance(1)
