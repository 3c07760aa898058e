"""Test a grid that started with one head, so that no configuration lists the later heads."""

from __future__ import annotations

from dataclasses import replace

from filegrid.client.grid import GridClient
from filegrid.config.known_heads import KnownHeads
from filegrid.errors import InvalidRequest
from filegrid.model import Role
from tests.grid.case import CHUNK, content
from tests.grid.recovery.test_restore import RestoreCase


class GrownGrid(RestoreCase):
    heads = 1
    health = 1

    def grow(self):
        for _ in range(2):
            machine = self.grid.add_head()
            self.grid.wait(machine.start())
            self.run_(self.operator.add_head(machine.name, str(machine.settings.address)))
        self.until_voters(3)
        self.grid.advance(2)

    def until_voters(self, count):
        self.until(lambda: (head := self.grid.leading()) is not None and head.voters == count, 20)

    def condition(self):
        return self.run_(self.operator.status())["condition"]

    def stat_root(self, known_heads):
        """Run a short command that opens no session."""
        runtime, identity = self.grid.client_runtime("bob")
        runtime = replace(runtime, known_heads=known_heads)
        client = GridClient(runtime, identity, self.grid.head_addresses)
        try:
            return self.run_(client.stat("/"))
        finally:
            self.run_(client.close())

    def test_reading_client_remembers(self):
        """A client that only reads remembers the added heads and survives losing the first."""
        self.grow()
        known = KnownHeads()
        self.stat_root(known)
        self.grid.head.kill()
        self.assertEqual(self.stat_root(known).path, "/")

    def test_idle_client_is_informed(self):
        """A gateway that has not served a request since the heads were added finds them."""
        idle = self.new_client("bob")
        self.grid.advance(1)
        self.grow()
        self.grid.head.kill()
        self.assertEqual(self.run_(idle.stat("/")).path, "/")
        self.run_(idle.close())

    def test_nodes_restart_without_the_first_head(self):
        """Restarted nodes find the added heads while the first head is down."""
        self.grow()
        self.put("/f", content(CHUNK))
        for machine in self.grid.machines:
            machine.kill()
        for machine in self.grid.machines[1:]:
            self.grid.wait(machine.start())
        self.assertEqual(self.read("/f"), content(CHUNK))
        self.until(lambda: self.status().health[0].role == "coordinator")

    def test_removed_head_is_forgotten(self):
        """Every node drops a removed head from its list of known heads."""
        self.grow()
        self.run_(self.operator.remove_head("head-3"))
        self.until_voters(2)
        self.grid.advance(3)
        for machine in (self.grid.head, *self.grid.chunk_servers, *self.grid.health_nodes):
            self.assertEqual(machine.known_heads.addresses, ["head-2:7000"], machine.name)

    def test_wiped_first_head_rejoins(self):
        """A wiped first head rejoins through the heads that it remembers."""
        self.grow()
        self.put("/f", b"x")
        self.grid.head.kill()
        self.grid.head.disk.wipe()
        self.grid.wait(self.grid.head.start())
        self.grid.advance(5)
        self.until(lambda: self.condition() == "green")
        self.assertEqual(self.node(self.leader()).voters, 3)
        self.assertEqual(self.names(self.grid.head), ["/f"])

    def test_wiped_first_head_refuses_to_create(self):
        """A wiped first head refuses --create, which would start a second, empty namespace (R1)."""
        self.grow()
        self.grid.head.kill()
        self.grid.head.disk.wipe()
        self.grid.head.forget()
        self.assertRaises(InvalidRequest, self.grid.head.start)

    def test_wiped_only_head_is_not_advised_to_create(self):
        """The startup error of a wiped single head does not suggest --create."""
        self.grid.head.kill()
        self.grid.head.disk.wipe()
        error = self.assertRaises(InvalidRequest, self.grid.head.start)
        self.assertNotIn("--create", str(error))

    def restore_first_head(self):
        """Lose the machines of all heads, including the addresses that they remembered."""
        self.grow()
        self.back_up()
        self.lose_heads()
        for machine in self.grid.heads:
            machine.known_heads = KnownHeads()
        self.begin_lineage(self.grid.head)
        self.grid.wait(self.grid.head.start())
        self.grid.advance(8)

    def test_restored_grid_regains_its_heads(self):
        """A restored grid is yellow until its other heads rejoin, and can then fail over."""
        self.restore_first_head()
        self.assertEqual(self.condition(), "yellow")
        self.assertEqual(self.grid.head.known_heads.addresses, [])  # a trial restore dials no head
        for machine in self.grid.heads[1:]:
            self.grid.wait(machine.start())
        self.until_voters(3)
        self.until(lambda: self.condition() == "green")
        self.grid.head.kill()
        self.until_another_leads(self.grid.head)

    def test_restored_grid_can_give_up_its_heads(self):
        """A restored grid turns green once its missing heads are removed."""
        self.restore_first_head()
        operator = self.new_client("bob", role=Role.OPERATOR)
        for name in ("head-2", "head-3"):
            self.assertEqual(self.condition(), "yellow")
            self.run_(operator.remove_head(name))
        self.assertEqual(self.condition(), "green")
        self.run_(operator.close())
