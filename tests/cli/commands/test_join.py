"""Tests that `filegrid create` and `filegrid join` write a complete home, or nothing."""

from __future__ import annotations

import io
import stat
import time
from contextlib import redirect_stderr
from datetime import datetime, timedelta, timezone
from pathlib import Path
from unittest.mock import Mock

from cryptography.hazmat.primitives.serialization import Encoding

from filegrid.cli.commands import join
from filegrid.config.client import load_client
from filegrid.config.settings import Settings, load
from filegrid.deploy.node_address import listen_for
from filegrid.deploy.node_home import JoinedHome, create
from filegrid.errors import AlreadyExists, InvalidRequest, NotPermitted
from filegrid.model import Address, Identity, Role
from filegrid.net.pki.authority import Authority
from filegrid.net.pki.credentials import Credentials
from filegrid.protocol.wire.joining_pb2 import Enrolled
from tests.cli.test_main import RunTest
from tests.net.pki.test_invitation import invitation
from tests.net.pki_fixtures import GRID_ID, folder

HEADS = ("10.0.0.1:7101", "10.0.0.2:7101")


class JoinedHomes(RunTest):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp())

    def home(self, role: Role, address: str | None = "127.0.0.1:7999", **texts: str) -> JoinedHome:
        settings = {name.replace("__", "."): text for name, text in texts.items()}
        return JoinedHome(self.folder, role, address=address, heads=(), settings=settings)

    def answer(self, home: JoinedHome, role: Role, *health: str, **shared: str) -> Enrolled:
        """Return a head's response to the join request."""
        delegate, now = Authority.load(folder() / "ours").delegate(), datetime.now(timezone.utc)
        chain = delegate.certify(
            Identity(GRID_ID, role, "new"),
            home.key.public_key(),
            now=now,
            last=now + timedelta(days=30),
        )
        return Enrolled(
            role=role.value,
            name="new",
            certificates=[one.public_bytes(Encoding.DER) for one in chain],
            authority=delegate.authority.public_bytes(Encoding.DER),
            heads=HEADS,
            health=health,
            settings={name.replace("__", "."): text for name, text in shared.items()},
        )

    def load(self, role: str) -> Settings:
        """Load the settings and certificate as the service would."""
        settings = load(self.folder / f"{role}.toml", role)
        identity = Credentials(settings.tls.certificate, settings.tls.authority).identity
        self.assertEqual(identity, Identity(GRID_ID, Role(role), "new"))
        return settings

    def test_chunk_server(self) -> None:
        """A chunk server gets the grid's shared settings, its local settings and a data folder."""
        home = self.home(Role.CHUNK, node__rack="dc1/r2")
        shared = {"grid__chunk_bytes": "131072", "grid__replication": "2", "of__tomorrow": "x"}
        command = home.fill(self.answer(home, Role.CHUNK, **shared))
        self.assertEqual(command[1:3], ["filegrid-chunk", "--config"])
        found = self.load("chunk")
        self.assertEqual([str(one) for one in found.node.heads], [*HEADS])
        self.assertEqual((found.grid.chunk_bytes, found.node.rack), (131072, "dc1/r2"))
        self.assertTrue((found.node.data / "node").exists())
        self.assertEqual(stat.S_IMODE((self.folder / "certificate.pem").stat().st_mode), 0o600)
        self.assertFalse((self.folder / "joining.pem").exists())
        unit = (self.folder / "filegrid-chunk.service").read_text()
        self.assertIn(str(self.folder.absolute() / "chunk.toml"), unit)

    def test_head(self) -> None:
        """A new head is added to its own list of heads."""
        home = self.home(Role.HEAD)
        home.fill(self.answer(home, Role.HEAD))
        found = self.load("head")
        self.assertEqual([str(one) for one in found.node.heads], [*HEADS, "127.0.0.1:7999"])
        self.assertEqual([str(one) for one in found.other_heads], [*HEADS])

    def test_health_node(self) -> None:
        """A join that would make the number of health nodes even is rejected, and can be retried
        with a corrected list.
        """
        peers = ("new=127.0.0.1:7999", "b=10.0.0.2:7301", "c=10.0.0.3:7301")
        home = self.home(Role.HEALTH)
        with self.assertRaises(InvalidRequest) as raised:
            home.fill(self.answer(home, Role.HEALTH, "b=10.0.0.2:7301"))
        self.assertIn("list an odd number of them", str(raised.exception))
        again = self.home(Role.HEALTH, node__health=",".join(peers))
        self.assertEqual(again.key.private_numbers(), home.key.private_numbers())
        again.fill(self.answer(again, Role.HEALTH, "b=10.0.0.2:7301"))
        self.assertEqual([str(one) for one in self.load("health").node.health], [*peers])

    def test_user(self) -> None:
        """A client gets a grid.toml, and may not be given a node's address."""
        self.assertRaises(InvalidRequest, self.home, Role.CLIENT)
        home = self.home(Role.CLIENT, address=None)
        command = home.fill(self.answer(home, Role.CLIENT))
        config = load_client(Path(command[-1]))
        self.assertEqual(config.grid.id, GRID_ID)
        self.assertIs(
            Credentials(config.tls.certificate, config.tls.authority).identity.role, Role.CLIENT
        )
        self.assertRaises(AlreadyExists, self.home, Role.CLIENT, address=None)

    def test_invalid_settings(self) -> None:
        """Invalid settings are rejected before the invitation is used, and leave no folder
        behind.
        """
        for texts in ({"node__racks": "x"}, {"chunk__dead_seconds": "x"}):
            self.assertRaises(InvalidRequest, self.home, Role.CHUNK, **texts)
        self.assertRaises(InvalidRequest, self.home, Role.CHUNK, address="nowhere")
        self.assertFalse(self.folder.exists())

    def test_created(self) -> None:
        """A new grid has valid head settings, an operator configuration and a certificate
        authority.
        """
        command, unit, config = create(self.folder, "head-1", "127.0.0.1:7999", {})
        self.assertIn(command[-1], unit.read_text())
        settings = load(Path(command[-1]), "head")
        head = Credentials(settings.tls.certificate, settings.tls.authority).identity
        client = load_client(config)
        operator = Credentials(client.tls.certificate, client.tls.authority).identity
        self.assertEqual((str(head), str(operator)), ("head head-1", "operator operator"))
        self.assertEqual({head.grid_id, operator.grid_id}, {client.grid.id})
        self.assertEqual(Authority.load(client.tls.authority.parent).grid_id, client.grid.id)
        self.assertRaises(AlreadyExists, create, self.folder, "head-1", "127.0.0.1:7999", {})

    def test_listen_address(self) -> None:
        """A node listens on its advertised address if that is local, and on all interfaces
        otherwise.
        """
        for address, listen in (
            ("127.0.0.1:7999", "127.0.0.1:7999"),
            ("localhost:7999", "localhost:7999"),
            ("192.0.2.1:7999", "0.0.0.0:7999"),
            ("[2001:db8::1]:7999", "[::]:7999"),
        ):
            self.assertEqual(str(listen_for(Address.parse(address))), listen)

    def test_clocks(self) -> None:
        """Clock skew of an hour gives a warning, and extreme skew gives an error that suggests
        correcting the clock.
        """
        for seconds, said in ((3600, "60 min ahead of"), (-7200, "120 min behind"), (5, "")):
            err = io.StringIO()
            with redirect_stderr(err):
                join._compare_clocks(Enrolled(wall_ms=round((time.time() - seconds) * 1000)))
            self.assertIn(said, err.getvalue())
            self.assertEqual(bool(said), bool(err.getvalue()))
        made = invitation()
        join._check_clock(made)
        for days in (-800, 800):
            now = datetime.now(timezone.utc) + timedelta(days=days)
            self.patch(join, "datetime", Mock(now=lambda _, now=now: now))
            with self.assertRaises(NotPermitted) as raised:
                join._check_clock(made)
            self.assertIn("correct the clock if it is wrong", str(raised.exception))

    def test_invalid_arguments(self) -> None:
        """A malformed invitation or duration is a usage error, reported before any connection is
        made.
        """
        code, _, said = self.result("join", "hello", "--home", str(self.folder))
        self.assertEqual((code, said.count("\n")), (2, 1))
        self.assertIn("is not an invitation", said)
        code, _, said = self.result("invite", "chunk", "c", "--expires", "soon")
        self.assertEqual(code, 2)
        self.assertIn("such as 90s, 30m, 1h or 7d", said)
