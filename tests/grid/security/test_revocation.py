"""Test that every node rejects a revoked certificate, even across failures."""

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
"""The time within which a revocation takes effect on every node."""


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
        """Return a client whose certificate was issued ``seconds_from_now`` by the heads' clock."""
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
        """Return whether a node accepts a new connection from the named client."""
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
        """Assert that every node rejects the revoked client and gives the reason."""
        for machine in self.grid.machines:
            if machine.node is not None:
                self.assertFalse(self.opens(machine.name), machine.name)
        with self.assertRaises(NotPermitted) as raised:
            self.run_(self.thief.stat("/f"))
        self.assertIn("was revoked; ask an operator for a new one", str(raised.exception))


class Revoking(RevokingCase):
    health = 3

    def test_everywhere(self) -> None:
        """A revocation applies on every kind of node, and to connections that are open."""
        reader = self.run_(self.thief.open_read("/f"))
        self.revoke()
        self.grid.advance(SECONDS)
        self.assert_out()
        with self.assertRaises(GridError):
            self.run_(reader.pread(0, 3 * CHUNK))
        self.assertEqual(self.read("/f"), content(3 * CHUNK))

    def test_open_upload(self) -> None:
        """A revoked client cannot publish its open upload, and the chunks are garbage collected."""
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
        """A chunk server enforces revocations after a restart, even while no head is running."""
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
        """A chunk server whose revocation list is corrupt starts and gets the list again."""
        self.revoke()
        self.grid.advance(SECONDS)
        server = self.grid.machine("chunk-1")
        server.kill()
        server.disk.flip_bits("/data/revoked", 40)
        self.grid.wait(server.start())
        self.grid.advance(SECONDS)
        self.assertFalse(self.opens("chunk-1"))

    def test_under_load(self) -> None:
        """Under load, no request of a revoked client succeeds after the revocation deadline."""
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
        """A certificate issued for the same name after the revocation is accepted."""
        self.revoke()
        self.grid.advance(2)
        self.assertEqual(self.run_(self.issued("thief", 0).read_bytes("/f")), content(3 * CHUNK))
        self.assert_out()

    def test_clock_ahead(self) -> None:
        """A certificate seen before a revocation is revoked even if it is dated later."""
        ahead = self.issued("thief", 3600)
        self.run_(ahead.stat("/f"))
        self.revoke()
        with self.assertRaises(NotPermitted):
            self.run_(ahead.stat("/f"))

    def test_nobody(self) -> None:
        """An unknown name can be revoked and is reported as unseen; invalid names are refused."""
        revoked = self.run_(self.operator.accounts.revoke("thiev"))
        self.assertFalse(revoked.was_seen)
        self.assertTrue(self.run_(self.operator.accounts.revoke("thief")).was_seen)
        for name in ("", "..", "../ca.pem", "a b", "x" * 65):
            with self.assertRaises(InvalidRequest):
                self.run_(self.operator.accounts.revoke(name))

    def test_by_a_client(self) -> None:
        """A client cannot revoke certificates, and the error says how to act as an operator."""
        with self.assertRaises(NotPermitted) as raised:
            self.run_(self.thief.accounts.revoke("ops"))
        self.assertIn("--grid operator.toml", str(raised.exception))


class Staying(RevokingCase):
    """Safeguards against revocations that would disable the grid."""

    heads = 3

    def refused(self, name: str, advice: str) -> None:
        with self.assertRaises(InvalidRequest) as raised:
            self.revoke(name)
        self.assertIn(advice, str(raised.exception))

    def test_oneself(self) -> None:
        """An operator cannot revoke their own certificate."""
        self.refused("ops", "issue another operator certificate")

    def test_head(self) -> None:
        """A head can be revoked only after it is removed, and is then shut out by the others."""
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
        """Revoking an undrained chunk server requires lose_server and triggers repair."""
        self.refused("chunk-1", "filegrid drain chunk-1")
        self.revoke("chunk-1", lose_server=True)
        self.grid.advance(2 * SECONDS)
        states = {one.name: one.state for one in self.status().chunk_servers}
        self.assertEqual(states["chunk-1"], "dead")
        self.until_healthy()
        self.assertEqual(self.read("/f"), content(3 * CHUNK))

    def test_failover(self) -> None:
        """A revocation completes and takes effect even if the leader dies before replying."""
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
