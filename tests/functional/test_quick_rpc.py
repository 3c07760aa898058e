"""Tests for the quick client's blocking RPC against a head on loopback."""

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
    """Base class with helpers for starting heads on loopback and configuring a client."""

    timeout = 60

    async def listen(self, answering: Answering, name: str = "head-1") -> Address:
        """Start a fake head-1 with certificate `name` that answers Stat and List; return its
        address.
        """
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
        """Write a client configuration file and return its path."""
        papers = folder().absolute()
        tls = {"certificate": f"{papers}/{name}.pem", "authority": f"{papers}/ours/ca.pem"}
        file = Path(self.mktemp())
        file.write_text(
            write_toml({"grid": {"id": GRID_ID, "heads": [*map(str, heads)]}, "tls": tls})
        )
        return str(file)


class QuestionTests(HeadCase):
    def setUp(self) -> None:
        self.patch(rpc, "TIMEOUT_SECONDS", 15.0)  # the machine may be under load
        self.patch(rpc, "CONNECT_SECONDS", 15.0)

    def questions(self, *heads: Address, name: str = "alice") -> LeaderConnection:
        questions = LeaderConnection(self.config(*heads, name=name))
        self.addCleanup(questions.close)
        return questions

    async def ask(self, *heads: Address) -> Node:
        questions = self.questions(*heads)
        return Node.FromString(await deferToThread(questions.ask, *ASKED))

    async def test_leader(self) -> None:
        """The leader is found by following a redirect or by skipping an unreachable head."""
        leader = await self.listen(lambda request: Node(path="/a", size=7))

        def point(request: object) -> None:
            raise NotLeader("another head leads", leader=str(leader))

        other, down = await self.listen(point), Address("127.0.0.1", 1)
        for heads in ([leader], [other], [down, leader], [down, other]):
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
        """An error from the leader is raised to the caller."""

        def refuse(request: object) -> None:
            raise NoSuchPath("no such file or folder", "/a")

        with self.assertRaises(NoSuchPath) as caught:
            await self.ask(await self.listen(refuse))
        self.assertEqual(str(caught.exception), "/a: no such file or folder")

    async def test_falls_back_to_full_client(self) -> None:
        """A busy, silent or unreachable head raises NeedsFullClient."""
        self.patch(rpc, "TIMEOUT_SECONDS", 0.5)

        def be_busy(request: object) -> None:
            raise Busy("later")

        silent = await self.listen(lambda request: None)
        for head in (await self.listen(be_busy), silent, Address("127.0.0.1", 1)):
            with self.assertRaises(NeedsFullClient):
                await self.ask(head)

    async def test_impostors(self) -> None:
        """No request is sent to a peer without a valid head certificate of this grid."""
        asked: list[object] = []
        for name in ("stranger", "old", "alice"):
            with self.assertRaises(NeedsFullClient):
                await self.ask(await self.listen(asked.append, name))
        self.assertEqual(asked, [])

    def test_own_certificate(self) -> None:
        """An expired, expiring or not yet valid certificate is left to the full client."""
        head = Address("127.0.0.1", 1)
        self.questions(head)
        self.assertRaises(NeedsFullClient, self.questions, head, name="old")
        now = time.time()
        for days in (300, -30):  # -30 simulates a clock that is behind
            self.patch(time, "time", lambda days=days: now + days * 86400)
            self.assertRaises(NeedsFullClient, self.questions, head)

    def test_certificate_times(self) -> None:
        """Certificate times are parsed as `ssl.cert_time_to_seconds` parses them."""
        for text in (
            "Jan  5 09:34:43 2018 GMT",
            "Dec 31 23:59:59 2049 GMT",
            "May 10 00:00:00 2100 GMT",
        ):
            self.assertEqual(rpc._seconds_of(text), ssl.cert_time_to_seconds(text))

    def test_configuration(self) -> None:
        """An invalid setting raises NeedsFullClient, even if the quick client does not use it."""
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

    def test_authority_file_with_bom_and_comment(self) -> None:
        """The authority file may start with a byte order mark and a comment."""
        file = folder() / "ours" / "ca.pem"
        as_it_was = file.read_bytes()
        self.addCleanup(file.write_bytes, as_it_was)
        file.write_bytes("\ufeff# Zürich\n".encode() + as_it_was)
        self.questions(Address("127.0.0.1", 1))

    def test_slow_steps(self) -> None:
        """Hanging DNS lookups and silent peers time out under one overall deadline."""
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
