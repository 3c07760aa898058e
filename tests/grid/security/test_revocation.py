"""A revoked certificate opens nothing any more, at any node, whatever happens meanwhile."""

from __future__ import annotations

from twisted.internet.task import deferLater

from filegrid.auth.revocations import VALID_BEFORE_SECONDS
from filegrid.client.grid import GridClient
from filegrid.errors import GridError, InvalidRequest, NotPermitted
from filegrid.model import Identity, Role
from filegrid.net.rpc.dial import dial
from filegrid.protocol.frames import Plane
from filegrid.protocol.hello import hello_of
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.grid.case import CHUNK, GridCase, content

SECONDS = 5.0
"""By then a revocation holds everywhere."""


class RevokingCase(GridCase):
    settings = {"collection_grace_seconds": 5}

    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("ops", role=Role.OPERATOR)
        self.thief = self.new_client("thief", timeout_seconds=SECONDS)
        self.run_(self.thief.write_bytes("/f", content(3 * CHUNK)))

    def tearDown(self) -> None:
        self.run_(self.thief.close())
        self.run_(self.operator.close())
        super().tearDown()

    def revoke(self, name: str = "thief", *, lose_server: bool = False) -> None:
        self.run_(self.operator.accounts.revoke(name, lose_server=lose_server))

    def issued(self, name: str, seconds_from_now: float) -> GridClient:
        """A client whose certificate was issued then, by the clock of this grid's heads."""
        now = self.grid.runtime(Identity("simulated", Role.CLIENT, name), self.disk()).wall_seconds
        valid_from = int(now() + seconds_from_now) - VALID_BEFORE_SECONDS
        identity = Identity("simulated", Role.CLIENT, name, valid_from=valid_from)
        client = GridClient(
            self.grid.runtime(identity, self.disk()),
            identity,
            [*self.grid.head_addresses],
            timeout_seconds=SECONDS,
        )
        self.addCleanup(lambda: self.run_(client.close()))
        return client

    def disk(self) -> SimulatedDisk:
        return SimulatedDisk(self.grid.random)

    def opens(self, target: str, name: str = "thief") -> bool:
        """Whether a node lets a new connection in."""
        identity = Identity("simulated", Role.CLIENT, name)
        machine = self.grid.machine(target)
        attempt = dial(
            self.grid.runtime(identity, self.disk()),
            machine.settings.node.listen,
            plane=Plane.DATA if machine.identity.role is Role.CHUNK else Plane.CONTROL,
            role=machine.identity.role,
            hello=hello_of(identity),
        )
        try:
            self.run_(attempt).close()
        except NotPermitted as error:
            self.assertIn(f"the certificate of {name} was revoked", str(error))
            return False
        return True

    def assert_out(self) -> None:
        """The thief gets nowhere, and is told why."""
        for machine in self.grid.machines:
            if machine.node is not None:
                self.assertFalse(self.opens(machine.name), machine.name)
        with self.assertRaises(NotPermitted) as raised:
            self.run_(self.thief.stat("/f"))
        self.assertIn("was revoked; ask an operator for a new one", str(raised.exception))


class Revoking(RevokingCase):
    health = 3

    def test_everywhere(self) -> None:
        """Also at health nodes and chunk servers, and on connections that were open."""
        reader = self.run_(self.thief.open_read("/f"))
        self.revoke()
        self.grid.advance(SECONDS)
        self.assert_out()
        with self.assertRaises(GridError):
            self.run_(reader.pread(0, 3 * CHUNK))
        self.assertEqual(self.read("/f"), content(3 * CHUNK))

    def test_open_upload(self) -> None:
        """What was not published is not, and is collected."""
        before = self.all_stored()
        writer = self.run_(self.thief.open_write("/mine"))
        self.run_(writer.write(content(2 * CHUNK, seed=2)))
        self.revoke()
        with self.assertRaises(GridError):
            self.run_(writer.publish())
        self.assertEqual([one.name for one in self.run_(self.client.list_page("/"))[0]], ["f"])
        self.assertGreater(len(self.all_stored()), len(before))
        self.grid.advance(60)
        self.assertEqual(self.all_stored(), before)

    def test_restart_without_heads(self) -> None:
        """A chunk server remembers, for the time in which nobody can tell it."""
        self.revoke()
        self.grid.advance(SECONDS)
        self.grid.head.kill()
        server = self.grid.machine("chunk-1")
        server.crash()
        self.run_(self.client.accounts._session._heads.stop())
        self.grid.wait(server.start())
        self.assertFalse(self.opens("chunk-1"))
        self.grid.wait(self.grid.head.start())
        self.assertFalse(self.opens("head-1"))

    def test_damaged_list(self) -> None:
        """A chunk server whose copy of the list is damaged starts, and learns it anew."""
        self.revoke()
        self.grid.advance(SECONDS)
        server = self.grid.machine("chunk-1")
        server.kill()
        server.disk.flip_bits("/data/revoked", 40)
        self.grid.wait(server.start())
        self.grid.advance(SECONDS)
        self.assertFalse(self.opens("chunk-1"))

    def test_under_load(self) -> None:
        """However much is under way, nothing that the thief asks comes through after the time."""
        now = self.grid.clock.seconds
        served: list[float] = []
        self.busy = True

        async def work(client: GridClient, path: str, note: list[float]) -> None:
            while self.busy:
                await deferLater(self.grid.clock, 0.1)
                try:
                    await client.write_bytes(path, b"load", overwrite=True)
                    await client.read_bytes(path)
                except GridError:
                    continue
                note.append(now())

        ours: list[float] = []
        working = [self.begin(work(self.thief, f"/t{n}", served)) for n in range(4)]
        working += [self.begin(work(self.client, f"/c{n}", ours)) for n in range(4)]
        self.grid.advance(1)
        self.assertTrue(served)
        begun = now()
        self.revoke()
        self.grid.advance(SECONDS + 1)
        self.busy = False
        self.assertLess(served[-1], begun + SECONDS)
        self.assertGreater(ours[-1], begun + SECONDS)
        for one in working:
            self.grid.wait(one)

    def test_issued_anew(self) -> None:
        """The same name comes in again with a certificate that was issued later."""
        self.revoke()
        self.grid.advance(2)
        self.assertEqual(self.run_(self.issued("thief", 0).read_bytes("/f")), content(3 * CHUNK))
        self.assert_out()

    def test_clock_ahead(self) -> None:
        """An authority whose clock is an hour ahead: what came before the revocation is old."""
        ahead = self.issued("thief", 3600)
        self.run_(ahead.stat("/f"))
        self.revoke()
        with self.assertRaises(NotPermitted):
            self.run_(ahead.stat("/f"))

    def test_nobody(self) -> None:
        """A name that nobody has is revoked all the same, and the answer says that it is new."""
        revoked = self.run_(self.operator.accounts.revoke("thiev"))
        self.assertFalse(revoked.was_seen)
        self.assertTrue(self.run_(self.operator.accounts.revoke("thief")).was_seen)
        for name in ("", "..", "../ca.pem", "a b", "x" * 65):
            with self.assertRaises(InvalidRequest):
                self.run_(self.operator.accounts.revoke(name))

    def test_by_a_client(self) -> None:
        with self.assertRaises(NotPermitted) as raised:
            self.run_(self.thief.accounts.revoke("ops"))
        self.assertIn("--grid operator.toml", str(raised.exception))


class Staying(RevokingCase):
    """Nobody revokes the grid to death."""

    heads = 3

    def refused(self, name: str, advice: str) -> None:
        with self.assertRaises(InvalidRequest) as raised:
            self.revoke(name)
        self.assertIn(advice, str(raised.exception))

    def test_oneself(self) -> None:
        self.refused("ops", "issue another operator certificate")

    def test_head(self) -> None:
        """Once it has no vote it may go, and the others have nothing to do with it any more."""
        self.refused("head-3", "filegrid heads remove head-3")
        self.run_(self.operator.remove_head("head-3"))
        self.grid.advance(3)
        self.revoke("head-3")
        self.grid.advance(SECONDS)
        self.put("/g", b"goes on")
        third = self.grid.machine("head-3").node
        assert third is not None
        self.assertRaises(GridError, self.run_, _stat_at(self, "head-3"))

    def test_chunk_server(self) -> None:
        """One that was not drained only where the operator gives it up; the rest heals."""
        self.refused("chunk-1", "filegrid drain chunk-1")
        self.revoke("chunk-1", lose_server=True)
        self.grid.advance(2 * SECONDS)
        states = {one.name: one.state for one in self.status().chunk_servers}
        self.assertEqual(states["chunk-1"], "dead")
        self.until_healthy()
        self.assertEqual(self.read("/f"), content(3 * CHUNK))

    def test_failover(self) -> None:
        """A leader that dies before it answers: the next one knows, and the answer comes."""
        revoking = self.begin(self.operator.accounts.revoke("thief"))
        leader = self.grid.leader()
        assert leader is not None
        while not any(
            one.node is not None and one.node._namespace.revocations()  # type: ignore[union-attr]
            for one in self.grid.heads
        ):
            self.grid.advance(0.0005)
        leader.kill()
        self.assertFalse(revoking.called)
        self.grid.wait(revoking)
        self.grid.advance(SECONDS)
        self.assert_out()


async def _stat_at(case: Staying, head: str) -> None:
    address = case.grid.machine(head).settings.node.listen
    runtime, identity = case.grid.client_runtime("somebody")
    client = GridClient(runtime, identity, [address], timeout_seconds=2)
    try:
        await client.stat("/g")
    finally:
        await client.close()
