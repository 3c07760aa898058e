"""Test rolling upgrades, in which heads of two releases run side by side."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from filegrid import __version__, levels
from filegrid.cli.commands.heads import has_vote
from filegrid.client.admin.status import status_document
from filegrid.client.core.attributes import ATTRIBUTES_NOT_STORED
from filegrid.client.tree import TransferReport, upload_folder
from filegrid.errors import UnsupportedVersion
from filegrid.head import service
from filegrid.head.log.upgrade import RollingUpgrade
from filegrid.levels import LATEST, Level
from filegrid.model import Identity, Role
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import frame_pb2
from filegrid.simulation.grid import Machine
from tests.grid.multi_head_case import HeadsCase


class Upgrading(HeadsCase):
    """A grid in which all heads initially identify themselves as the first release."""

    def setUp(self) -> None:
        self.old = {f"head-{number}" for number in range(1, 5)}
        self.patch(service, "hello_of", self.hello)
        self.patch(
            RollingUpgrade, "raise_level", self.only_on_new_heads(RollingUpgrade.raise_level)
        )
        super().setUp()
        self.operator = self.new_client("ann", role=Role.OPERATOR)
        self.grid.advance(2)

    def tearDown(self) -> None:
        self.run_(self.operator.close())
        super().tearDown()

    def hello(self, identity: Identity, **more: Any) -> frame_pb2.Hello:
        hello = hello_of(identity, **more)
        if identity.name in self.old:
            hello.ClearField("log_level")
            hello.ClearField("release")
        return hello

    def only_on_new_heads(
        self, raise_level: Callable[[RollingUpgrade], Awaitable[None]]
    ) -> Callable[[RollingUpgrade], Awaitable[None]]:
        """Wrap the upgrade worker so that old heads never raise the feature level."""

        async def unless_old(upgrade: RollingUpgrade) -> None:
            if upgrade._election.me.name not in self.old:
                await raise_level(upgrade)

        return unless_old

    def level(self, machine: Machine) -> int:
        """Return the feature level in a head's database."""
        return self.node(machine)._namespace.registers().level

    def client_level(self) -> int:
        """Return the feature level that a newly connected client sees."""
        client = self.new_client("late")
        session = self.run_(client.access.session.opened())
        self.run_(client.close())
        return session.log_level

    def upgrade(self, machine: Machine) -> None:
        self.grid.wait(machine.stop())
        self.old.remove(machine.name)
        self.grid.wait(machine.start())
        self.grid.advance(5)

    def test_raised_when_all_know(self) -> None:
        """The feature level is raised only when every head is upgraded and reachable."""
        one, two, three = self.grid.heads
        self.upgrade(one)
        self.upgrade(three)
        self.assertEqual(self.client_level(), Level.FIRST)
        self.assertEqual({self.level(head) for head in self.grid.heads}, {Level.FIRST})
        two.kill()
        self.old.remove(two.name)
        self.grid.advance(5)
        self.assertEqual({self.level(one), self.level(three)}, {Level.FIRST})
        (waiting,) = self.status().upgrade.waits_for
        self.assertEqual((waiting.head, "cannot be reached" in waiting.reason), (two.name, True))
        self.grid.wait(two.start())
        self.grid.advance(5)
        self.assertEqual({self.level(head) for head in self.grid.heads}, {LATEST})
        state = status_document(self.status())
        self.assertEqual(
            (state["upgrade"]["log_level"], state["upgrade"]["waits_for"]), (LATEST, [])
        )
        self.assertEqual({head["release"] for head in state["heads"]}, {__version__})
        self.assertEqual(self.client_level(), LATEST)

    def test_too_early(self) -> None:
        """A change that an old head does not support fails, naming that head, until upgraded."""
        self.patch(levels, "FIELDS", {"Command.make_folder": LATEST})
        levels._has_gated_fields.cache_clear()
        self.addCleanup(levels._has_gated_fields.cache_clear)
        self.upgrade(self.grid.heads[0])
        self.upgrade(self.grid.heads[1])
        self.run_(self.operator.hand_over("head-1"))
        self.grid.advance(2)
        with self.assertRaises(UnsupportedVersion) as caught:
            self.run_(self.client.mkdir("/a"))
        self.assertIn("head-3", str(caught.exception))
        self.upgrade(self.grid.heads[2])
        self.run_(self.client.mkdir("/a"))
        for head in self.grid.heads:
            self.grid.advance(1)
            self.assertEqual(self.names(head), ["/a"])

    def test_copies_and_conditions(self) -> None:
        """During an upgrade, copies fall back to reading and writing, and conditions are refused.

        The error names the head that would ignore the condition.
        """
        self.run_(self.client.write_bytes("/f", b"1"))
        with self.assertRaises(UnsupportedVersion):
            self.run_(self.client.remove("/f", if_version=1))
        self.upgrade(self.grid.heads[0])
        self.upgrade(self.grid.heads[1])
        self.run_(self.operator.hand_over("head-1"))
        self.grid.advance(2)
        self.run_(self.client.copy("/f", "/g"))
        version = self.run_(self.client.join(["/f", "/g"], "/both")).version
        self.assertEqual(self.run_(self.client.read_bytes("/both")), b"11")
        with self.assertRaises(UnsupportedVersion) as caught:
            self.run_(self.client.write_bytes("/both", b"2", if_version=version))
        self.assertIn("head-3", str(caught.exception))
        self.upgrade(self.grid.heads[2])
        self.run_(self.client.write_bytes("/both", b"2", if_version=version))

    def test_attributes(self) -> None:
        """During an upgrade, a folder upload omits modes and symbolic links and warns once.

        A second upload adds them after all heads are upgraded.
        """
        self.upgrade(self.grid.heads[0])
        self.run_(self.operator.hand_over("head-1"))
        self.grid.advance(2)
        local = Path(self.mktemp())
        (local / "d").mkdir(parents=True)
        for name in ("d/f", "g"):
            (local / name).write_bytes(b"x")
            (local / name).chmod(0o600)
        (local / "link").symlink_to("g")
        told: list[str] = []

        def upload() -> dict[str, tuple[str, int | None]]:
            client = self.new_client(f"client-{len(told)}")
            report = TransferReport(
                expected=lambda _: None,
                moved=lambda _: None,
                failed=lambda error: self.fail(str(error)),
                noted=told.append,
            )
            self.run_(
                upload_folder(
                    client, local, "/copy", replication=None, overwrite=True, report=report
                )
            )
            found: dict[str, tuple[str, int | None]] = {}
            for path in ("d", "d/f", "g", "link"):
                stat = self.run_(client.stat(f"/copy/{path}"))
                found[path] = stat.kind, stat.mode
            self.run_(client.close())
            return found

        self.assertEqual(
            upload(),
            {
                "d": ("folder", None),
                "d/f": ("file", None),
                "g": ("file", None),
                "link": ("file", None),
            },
        )
        self.assertEqual(told, [ATTRIBUTES_NOT_STORED])
        self.upgrade(self.grid.heads[1])
        self.upgrade(self.grid.heads[2])
        told.clear()
        found = upload()
        self.assertEqual((found["d/f"], found["link"], told), (("file", 0o600), ("link", None), []))

    def test_old_one_comes_later(self) -> None:
        """An old head added after the upgrade gets no vote, log or snapshot until upgraded."""
        for machine in self.grid.heads:
            self.upgrade(machine)
        self.assertEqual(self.level(self.leader()), LATEST)
        added = self.grid.add_head()
        self.grid.wait(added.start())
        self.run_(self.operator.add_head(added.name, str(added.settings.address)))
        self.put("/f", b"x")
        self.grid.advance(20)
        self.assertEqual(self.node(added)._log.last_index, 0)
        state = status_document(self.status())
        (unable,) = state["upgrade"]["unable"]
        self.assertEqual((unable["head"], "release 0.1.0" in unable["reason"]), (added.name, True))
        self.assertRaises(UnsupportedVersion, has_vote, state, added.name)
        self.assertEqual(self.node(self.leader()).voters, 3)
        self.upgrade(added)
        self.until(lambda: self.node(self.leader()).voters == 4, 20)
        self.assertEqual(self.names(added), ["/f"])
        self.assertEqual(self.level(added), LATEST)
