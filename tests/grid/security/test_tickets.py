"""Test tickets, which chunk servers require from clients whenever the grid has grants."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from filegrid.chunk.service import ChunkServer
from filegrid.client.grid import GridClient
from filegrid.client.rpc import session
from filegrid.client.tools import fsck
from filegrid.client.tools.fsck import inspect
from filegrid.errors import ContentCollected, TicketRefused, Unavailable, UnsupportedVersion
from filegrid.head.api import tickets
from filegrid.head.expiry import Expiry
from filegrid.model import Address, Chunk, Identity, Role
from filegrid.net.chunks.read import fetch_chunks
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire.head_pb2 import PlacedChunk
from tests.grid.case import CHUNK, content
from tests.grid.multi_head_case import HeadsCase

PERIOD = 4
SMALL = 1000


class TicketsCase(HeadsCase):
    """A grid with short ticket periods, whose secret rotates every three periods."""

    settings = {"ticket_seconds": PERIOD}
    is_open = False

    def setUp(self) -> None:
        self.patch(tickets, "SECRET_PERIODS", 3)
        super().setUp()
        self.operator = self.new_client("ann", role=Role.OPERATOR)
        if not self.is_open:
            self.grant()

    def tearDown(self) -> None:
        self.run_(self.operator.close())
        super().tearDown()

    def grant(self) -> None:
        """Grant all users "change" on the root, and wait until the chunk servers require
        tickets.
        """
        self.run_(self.operator.grant("*", "change", "/"))
        self.grid.advance(2)

    def ask(
        self, request: Message, chunk: PlacedChunk, client: GridClient | None = None
    ) -> Message:
        """Send a request directly to a chunk server, and return the reply."""
        pool = (client or self.client).access.pool
        address = Address.parse(chunk.replicas[0].address)
        return self.run_(pool.ask(address, request, Message, timeout_seconds=5.0))

    def refused(
        self, request: Message, chunk: PlacedChunk, client: GridClient | None = None
    ) -> str:
        """Assert that a chunk server refuses a request's ticket, and return the error message."""
        with self.assertRaises(TicketRefused) as caught:
            self.ask(request, chunk, client)
        return str(caught.exception)


def read(chunk: PlacedChunk, ticket: bytes) -> wire.ReadChunk:
    return wire.ReadChunk(chunk_id=chunk.chunk.id, length=chunk.chunk.length, ticket=ticket)


class Refused(TicketsCase):
    """Requests that a client sends directly to chunk servers without a valid ticket."""

    def setUp(self) -> None:
        super().setUp()
        self.put("/large", content(2 * CHUNK))
        self.put("/small", content(SMALL))
        self.one, self.other = self.manifest("/large").chunks
        (self.small,) = self.manifest("/small").chunks

    def test_without(self) -> None:
        """A chunk server refuses every kind of chunk request that has no ticket."""
        chunk_id = self.one.chunk.id
        for request in (
            read(self.one, b""),
            wire.LendChunk(chunk_id=chunk_id),
            wire.InspectChunks(chunk_ids=[chunk_id]),
            wire.WriteChunk(chunk_id=chunk_id, most_bytes=1),
            wire.StoreChunks(chunks=[wire.SmallChunk(chunk=self.small.chunk)]),
        ):
            self.assertIn("ticket is missing", self.refused(request, self.one))
        address = Address.parse(self.small.replicas[0].address)
        chunk = Chunk.from_wire(self.small.chunk)
        fetching = fetch_chunks(self.client.access.pool, address, [chunk], timeout_seconds=5.0)
        (found,) = self.run_(fetching)
        self.assertIsInstance(found, TicketRefused)

    def test_with_anothers(self) -> None:
        """A read ticket is valid for one chunk and one client, and does not allow writing."""
        ticket = self.one.ticket
        self.ask(read(self.one, ticket), self.one)
        self.assertIn(
            "not valid for this request", self.refused(read(self.other, ticket), self.other)
        )
        other = self.new_client("client-2")
        self.assertIn("another client", self.refused(read(self.one, ticket), self.one, other))
        self.run_(other.close())
        write = wire.WriteChunk(chunk_id=self.one.chunk.id, most_bytes=1, ticket=ticket)
        self.assertIn("not valid for this request", self.refused(write, self.one))

    def test_ended(self) -> None:
        """A ticket is valid for at least one period and at most two."""
        self.grid.advance(0.9 * PERIOD)
        self.ask(read(self.one, self.one.ticket), self.one)
        self.grid.advance(1.2 * PERIOD)
        self.assertIn("has expired", self.refused(read(self.one, self.one.ticket), self.one))


class FirstGrant(TicketsCase):
    is_open = True

    def test_while_much_expires(self) -> None:
        """Tickets are issued after the first grant even while trash expiry is busy."""

        async def expire_due(expiry: Expiry) -> None:
            await Deferred()

        self.patch(Expiry, "expire_due", expire_due)
        data = content(2 * CHUNK)
        self.put("/large", data)
        self.grid.advance(1)
        self.grant()
        self.assertEqual(self.run_(self.client.read_bytes("/large")), data)


class GoingOn(TicketsCase):
    """Ticket expiry and renewal, which are invisible to users."""

    def setUp(self) -> None:
        super().setUp()
        self.data = content(8 * CHUNK)
        self.put("/large", self.data)
        self.opened = self.run_(self.client.open_read("/large"))

    def read_on(self, between: Callable[[int], object]) -> None:
        """Read a few bytes from each chunk of the open file, calling ``between`` after each
        read.
        """
        for number in range(8):
            at = number * CHUNK
            self.assertEqual(self.run_(self.opened.pread(at, 5)), self.data[at : at + 5])
            between(number)

    def questions(self) -> list[str]:
        """Return a list that records the type of each later client request to the heads."""
        asked: list[str] = []
        call = session.Session.call

        def noted(one: session.Session, request: Message, *rest: Any) -> Any:
            asked.append(type(request).__name__)
            return call(one, request, *rest)

        self.patch(session.Session, "call", noted)
        return asked

    def test_long_read(self) -> None:
        """A long read renews its tickets with at most one request to the head per period."""
        asked = self.questions()
        self.read_on(lambda _: self.grid.advance(0.5 * PERIOD))
        self.assertLessEqual(asked.count("Manifest"), 4)
        self.assertEqual(asked.count("Complain"), 0)

    def test_asleep(self) -> None:
        """A client with an open file and cached allocations still works after a long idle time."""
        self.put("/small", b"before")
        self.grid.advance(10 * PERIOD)
        self.read_on(lambda _: None)
        self.put("/small", b"after", overwrite=True)
        self.put("/again", self.data)

    def test_slow_upload(self) -> None:
        """A slow upload succeeds even though the tickets of its early allocations expire."""
        upload = self.run_(self.client.open_write("/slow"))
        for start in range(0, len(self.data), CHUNK):
            self.run_(upload.write(self.data[start : start + CHUNK]))
            self.grid.advance(0.7 * PERIOD)
        self.run_(upload.publish())
        self.assertEqual(self.read("/slow"), self.data)

    def test_leader_dies(self) -> None:
        """A failover invalidates no tickets, because the next leader uses the same secrets."""
        asked = self.questions()
        self.read_on(lambda number: self.leader().kill() if number == 3 else None)
        self.assertEqual(asked, [])
        self.until(lambda: self.grid.leader() is not None)
        self.grid.advance(3 * PERIOD)
        self.read_on(lambda _: None)
        self.assertEqual(asked.count("Manifest"), 1)

    def test_no_heads(self) -> None:
        """Tickets do not expire while there is no leader, even if a chunk server restarts."""
        (ticket,) = {one.ticket for one in self.manifest("/large").chunks[:1]}
        chunk = self.manifest("/large").chunks[0]
        for head in self.grid.heads:
            head.kill()
        self.grid.advance(5 * PERIOD)
        server = self.grid.machine(chunk.replicas[0].server)
        server.kill()
        self.grid.wait(server.start())
        self.read_on(lambda _: self.grid.advance(PERIOD))
        self.assertIn("ticket is missing", self.refused(read(chunk, b""), chunk))
        self.ask(read(chunk, ticket), chunk)
        for head in self.grid.heads:
            self.grid.wait(head.start())

    def test_cut_off(self) -> None:
        """A chunk server cut off from the heads accepts tickets for as long as it knows the secret.

        It learns the current period from the tickets that it sees.
        """
        self.grid.advance(PERIOD)  # until it has received the next secret
        chunk = self.manifest("/large").chunks[0]
        server = chunk.replicas[0].server
        for head in self.grid.heads:
            self.grid.network.cut(server, head.name)
        self.grid.advance(1.5 * PERIOD)
        fresh = self.manifest("/large").chunks[0]
        self.ask(read(chunk, fresh.ticket), chunk)
        self.grid.advance(PERIOD)
        fresh = self.manifest("/large").chunks[0]
        self.ask(read(chunk, fresh.ticket), chunk)
        self.assertIn("has expired", self.refused(read(chunk, chunk.ticket), chunk))
        self.grid.advance(6 * PERIOD)
        fresh = self.manifest("/large").chunks[0]
        with self.assertRaises(Unavailable):
            self.ask(read(chunk, fresh.ticket), chunk)
        self.assertEqual(self.read("/large"), self.data)

    def test_long_check(self) -> None:
        """Fsck renews tickets that expire while chunks are waiting to be verified."""
        waits = [3 * PERIOD]

        async def late(*asked: Any, **how: Any) -> Any:
            while waits:
                await deferLater(self.grid.clock, waits.pop())
            return await inspect(*asked, **how)

        self.patch(fsck, "inspect", late)
        found: list[fsck.Finding] = []
        checker = fsck.Fsck(self.client, found.append)
        self.run_(checker.verify("/"))
        self.assertEqual((found, checker.summary.chunks), ([], 8))

    def test_check_of_a_folder(self) -> None:
        """A user who can read only one folder can run fsck on that folder."""
        self.run_(self.operator.mkdir("/d"))
        self.run_(self.operator.write_bytes("/d/f", self.data))
        self.run_(self.operator.grant("client-2", "read", "/d"))
        self.run_(self.operator.revoke_grant("*", "/"))
        other = self.new_client("client-2")
        found: list[fsck.Finding] = []
        checker = fsck.Fsck(other, found.append)
        self.run_(checker.verify("/d"))
        self.assertEqual((found, checker.summary.files), ([], 1))
        self.run_(other.close())

    def test_right_taken_away(self) -> None:
        """Revoking a grant expires tickets at the next heartbeat, without affecting other users."""
        self.run_(self.operator.grant("client-2", "read", "/"))
        self.run_(self.operator.grant("client-1", "change", "/"))
        other = self.new_client("client-2")
        theirs = self.run_(other.open_read("/large"))
        self.run_(self.operator.revoke_grant("*", "/"))
        self.assertEqual(self.run_(theirs.pread(0, 5)), self.data[:5])
        self.run_(self.operator.revoke_grant("client-2", "/"))
        self.grid.advance(2)
        with self.assertRaises(ContentCollected):  # as for any content that it may not see
            self.run_(theirs.pread(CHUNK, 5))
        self.read_on(lambda _: None)
        self.run_(other.close())


class Grants(TicketsCase):
    """Tickets are required only while the grid has at least one grant."""

    is_open = True

    def test_come_and_go(self) -> None:
        """An open file stays readable as the first grant is added and the last one is removed."""
        data = content(3 * CHUNK)
        self.put("/f", data)
        opened = self.run_(self.client.open_read("/f"))
        (chunk, *_) = self.manifest("/f").chunks
        self.assertEqual(chunk.ticket, b"")
        self.ask(read(chunk, b""), chunk)
        self.grant()
        self.assertEqual(self.read("/f"), data)
        self.assertIn("ticket is missing", self.refused(read(chunk, b""), chunk))
        self.assertEqual(self.run_(opened.pread(0, len(data))), data)
        self.run_(self.operator.revoke_grant("*", "/"))
        self.grid.advance(2)
        self.ask(read(chunk, b""), chunk)
        self.assertEqual(self.run_(opened.pread(0, len(data))), data)

    def test_earlier_chunk_server(self) -> None:
        """The status warns about a chunk server that is too old to check tickets."""
        load = ChunkServer._load

        def earlier(server: ChunkServer) -> wire.Load:
            said = load(server)
            if server._identity.name == "chunk-2":
                said.ClearField("checks_tickets")
            return said

        self.patch(ChunkServer, "_load", earlier)
        self.grid.advance(2)
        self.assertEqual([*self.status().warnings], [])
        self.grant()
        (warning,) = self.status().warnings
        self.assertIn("chunk-2 does not enforce grants", warning)

    def test_first_release(self) -> None:
        """A 0.1.0 client works without grants; with grants, its errors ask for an upgrade."""

        def hello(identity: Identity, **more: Any) -> frame_pb2.Hello:
            said = hello_of(identity, **more)
            for name in ("release", "log_level", "newest_version"):
                said.ClearField(name)
            return said

        self.patch(session, "hello_of", hello)
        old = self.new_client("old")
        self.run_(old.write_bytes("/f", b"x"))
        self.assertEqual(self.run_(old.read_bytes("/f")), b"x")
        self.grant()
        for work in (old.read_bytes("/f"), old.write_bytes("/g", b"x")):
            with self.assertRaises(UnsupportedVersion) as caught:
                self.run_(work)
            self.assertIn("release 0.1.0", str(caught.exception))
            self.assertIn("upgrade to release 0.2.0", str(caught.exception))
        self.run_(old.close())
