"""Questions by a blocking socket, answered by a head on loopback."""

from __future__ import annotations

import random
import ssl
import time
from pathlib import Path
from socket import create_server
from threading import Event

from twisted.internet import reactor
from twisted.internet.threads import deferToThread
from twisted.trial.unittest import TestCase

from filegrid.cli.quick import rpc
from filegrid.cli.quick.rpc import LeaderConnection, NeedsFullClient
from filegrid.cli.quick.wire import NODE, PATH, STAT, field
from filegrid.config.known_heads import KnownHeads
from filegrid.config.schema import write_toml
from filegrid.errors import Busy, NoSuchPath, NotLeader
from filegrid.model import Address, Identity, Role
from filegrid.net.rpc.dial import acceptor
from filegrid.net.transport.network import TlsNetwork
from filegrid.protocol.frames import Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire.values_pb2 import Node
from filegrid.runtime import Runtime
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.simulation.machine.process import SimulatedThreads
from tests.client.fake_head import Answering, ScriptedHead, World
from tests.net.pki_fixtures import GRID_ID, credentials, folder

ASKED = STAT, field(PATH, "/a"), NODE


class HeadCase(TestCase):
    """With heads on loopback, and who asks them."""

    timeout = 60

    async def listen(self, answering: Answering, name: str = "head-1") -> Address:
        """Where somebody with this certificate answers all looks so, and says to be head-1."""
        network = TlsNetwork(reactor, credentials(name), reactor)
        runtime = Runtime(
            clock=reactor,
            network=network,
            disk=SimulatedDisk(random.Random(1)),
            threads=SimulatedThreads(reactor),
            random=random.Random(1),
            wall_seconds=time.time,
        )
        head = ScriptedHead(World(), "head-1")
        head.script.update(stat=answering, list=answering)
        identity = Identity(GRID_ID, Role.HEAD, "head-1")
        build = acceptor(Plane.CONTROL, runtime, lambda: hello_of(identity), head)
        listener = await network.listen(Address("127.0.0.1", 0), build)
        self.addCleanup(network.connections.over)
        self.addCleanup(listener.close)
        return listener.address

    def config(self, *heads: Address, name: str = "alice") -> str:
        """A client's configuration."""
        papers = folder().absolute()
        tls = {"certificate": f"{papers}/{name}.pem", "authority": f"{papers}/ours/ca.pem"}
        file = Path(self.mktemp())
        file.write_text(
            write_toml({"grid": {"id": GRID_ID, "heads": [*map(str, heads)]}, "tls": tls})
        )
        return str(file)


class QuestionTests(HeadCase):
    def setUp(self) -> None:
        self.patch(rpc, "TIMEOUT_SECONDS", 15.0)  # this machine may have other work
        self.patch(rpc, "CONNECT_SECONDS", 15.0)

    def questions(self, *heads: Address, name: str = "alice") -> LeaderConnection:
        questions = LeaderConnection(self.config(*heads, name=name))
        self.addCleanup(questions.close)
        return questions

    async def ask(self, *heads: Address) -> Node:
        questions = self.questions(*heads)
        return Node.FromString(await deferToThread(questions.ask, *ASKED))

    async def test_leader(self) -> None:
        """The head that leads is found by what another says, or where that one is away."""
        leader = await self.listen(lambda request: Node(path="/a", size=7))

        def point(request: object) -> None:
            raise NotLeader("another head leads", leader=str(leader))

        other, nobody = await self.listen(point), Address("127.0.0.1", 1)
        for heads in ([leader], [other], [nobody, leader], [nobody, other]):
            self.assertEqual((await self.ask(*heads)).size, 7)

    async def test_remembered_head(self) -> None:
        """The leader is found although the configuration lists only a head that is down."""
        leader = await self.listen(lambda request: Node(path="/a", size=7))
        config = self.config(Address("127.0.0.1", 1))
        KnownHeads.beside(config, GRID_ID).update([str(leader)])
        questions = LeaderConnection(config)
        self.addCleanup(questions.close)
        self.assertEqual(Node.FromString(await deferToThread(questions.ask, *ASKED)).size, 7)

    async def test_refused(self) -> None:
        """What the leader has against the request is the answer."""

        def refuse(request: object) -> None:
            raise NoSuchPath("no such file or folder", "/a")

        with self.assertRaises(NoSuchPath) as caught:
            await self.ask(await self.listen(refuse))
        self.assertEqual(str(caught.exception), "/a: no such file or folder")

    async def test_left_to_the_client(self) -> None:
        """Whoever is busy, silent or away is the client's to wait for."""
        self.patch(rpc, "TIMEOUT_SECONDS", 0.5)

        def be_busy(request: object) -> None:
            raise Busy("later")

        silent = await self.listen(lambda request: None)
        for head in (await self.listen(be_busy), silent, Address("127.0.0.1", 1)):
            with self.assertRaises(NeedsFullClient):
                await self.ask(head)

    async def test_impostors(self) -> None:
        """Nobody is asked who has no head's certificate of this grid that is valid today."""
        asked: list[object] = []
        for name in ("stranger", "old", "alice"):
            with self.assertRaises(NeedsFullClient):
                await self.ask(await self.listen(asked.append, name))
        self.assertEqual(asked, [])

    def test_own_certificate(self) -> None:
        """One that has ended, or will soon, is the client's to tell of and to renew."""
        head = Address("127.0.0.1", 1)
        self.questions(head)
        self.assertRaises(NeedsFullClient, self.questions, head, name="old")
        now = time.time()
        for days in (300, -30):  # as by a clock that is behind
            self.patch(time, "time", lambda days=days: now + days * 86400)
            self.assertRaises(NeedsFullClient, self.questions, head)

    def test_times(self) -> None:
        """They are read as Python's own function reads them."""
        for text in (
            "Jan  5 09:34:43 2018 GMT",
            "Dec 31 23:59:59 2049 GMT",
            "May 10 00:00:00 2100 GMT",
        ):
            self.assertEqual(rpc._seconds_of(text), ssl.cert_time_to_seconds(text))

    def test_configuration(self) -> None:
        """One with a setting that is not allowed is the client's to complain of, needed or not."""
        file = self.config(Address("127.0.0.1", 1))
        written = Path(file).read_text()
        for more, is_fine in {
            "[client]\nrack = 'a'": True,
            "[client]\nrack = 'a b'": False,
            "[other]\nrack = 'a'": False,
        }.items():
            Path(file).write_text(f"{written}\n{more}\n")
            if is_fine:
                LeaderConnection(file).close()
            else:
                self.assertRaises(NeedsFullClient, LeaderConnection, file)
        Path(file).write_text(written.replace("[grid]", "[grid]\nchunk_bytes = 5"))
        self.assertRaises(NeedsFullClient, LeaderConnection, file)

    def test_notes_around_the_authority(self) -> None:
        """Its file may have been through an editor, which put a mark before it."""
        file = folder() / "ours" / "ca.pem"
        as_it_was = file.read_bytes()
        self.addCleanup(file.write_bytes, as_it_was)
        file.write_bytes("\ufeff# Zürich\n".encode() + as_it_was)
        self.questions(Address("127.0.0.1", 1))

    def test_slow_steps(self) -> None:
        """A host that is looked for without end, and a peer that says nothing, are given up in
        time, and together they take no longer than one."""
        self.patch(rpc, "TIMEOUT_SECONDS", 0.5)
        over = Event()
        self.addCleanup(over.set)
        silent = create_server(("127.0.0.1", 0))
        self.addCleanup(silent.close)

        def search(*_: object) -> None:
            over.wait(5)
            raise OSError("no such host")

        mute = Address("127.0.0.1", silent.getsockname()[1])
        questions = [self.questions(mute, mute), self.questions(Address("grid.invalid", 1))]
        for one in questions:
            started = time.monotonic()
            self.assertRaises(NeedsFullClient, one.ask, *ASKED)
            self.assertLess(time.monotonic() - started, 2.5)
            self.patch(rpc, "create_connection", search)
