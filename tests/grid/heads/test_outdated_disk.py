"""Test heads whose disk is rolled back to an earlier image."""

from __future__ import annotations

from filegrid.errors import OutdatedDisk
from filegrid.head.service import Head
from filegrid.simulation.grid import Machine
from filegrid.simulation.machine.inode import Folder
from tests.grid.case import GridCase
from tests.grid.multi_head_case import HeadsCase

LEASE_SECONDS = 1.0


class Alone(GridCase):
    chunk_servers = 3

    def test_told(self) -> None:
        """Chunk servers refuse a single head with outdated data, and the status explains why."""
        head = self.grid.head
        image = head.disk.image()
        for _ in range(3):
            head.kill()
            self.grid.wait(head.start())
            self.grid.advance(2)
        head.kill()
        head.disk.put_back(image)
        self.grid.wait(head.start())
        self.grid.advance(10)
        assert isinstance(head.node, Head)
        last_index = head.node._log.last_index
        self.grid.advance(20)
        (why,) = [one for one in self.status().warnings if "data is out of date" in one]
        self.assertRegex(why, "^3 chunk servers could not join: chunk-1: .* has seen epoch 4")
        self.assertIn("restore the grid", why)
        self.assertEqual(head.node._log.last_index, last_index)  # retried joins are not logged


class Outdated(HeadsCase):
    def change(self, count: int) -> None:
        for _ in range(count):
            self.made = getattr(self, "made", 0) + 1
            self.run_(self.client.mkdir(f"/{self.made}"))
        self.grid.advance(0.5)  # until every head knows that it is committed

    def go_back(self, machine: Machine, image: Folder) -> None:
        machine.kill()
        machine.disk.put_back(image)
        self.grid.wait(machine.start())

    def assertRefused(self, machine: Machine) -> None:
        """Assert that a head stops with an actionable error before it can have voted."""
        begun = self.grid.clock.seconds()
        self.until(lambda: machine.node is None)
        self.assertLess(self.grid.clock.seconds() - begun, LEASE_SECONDS)
        self.assertIsInstance(machine.fatal, OutdatedDisk)
        self.assertIn("move the data folder aside", str(machine.fatal))

    def test_log(self) -> None:
        """A head that lost log entries is refused at every start, and rejoins once it is wiped."""
        machine = self.standbys()[0]
        image = machine.disk.image()
        self.change(3)
        self.go_back(machine, image)
        self.assertRefused(machine)
        for _ in range(4):
            self.grid.wait(machine.start())
            self.assertRefused(machine)
        machine.disk.wipe()
        self.grid.wait(machine.start())
        self.until(lambda: self.node(self.leader()).voters == 3)
        self.until(lambda: len(self.names(machine)) == 3)

    def test_vote(self) -> None:
        """A head that has forgotten its vote is refused, so it cannot vote twice in an epoch."""
        self.change(1)
        machine = self.standbys()[0]
        image = machine.disk.image()
        leader = self.leader()
        leader.kill()
        self.until_another_leads(leader)
        self.grid.wait(leader.start())
        self.grid.advance(2)
        self.go_back(machine, image)
        self.assertRefused(machine)

    def test_leader(self) -> None:
        """A rolled-back leader is refused too; another head takes over and no change is lost."""
        machine = self.leader()
        image = machine.disk.image()
        self.change(3)
        self.go_back(machine, image)
        self.assertRefused(machine)
        self.until_another_leads(machine)
        self.change(1)
        self.assertEqual(len(self.names(self.leader())), 4)

    def test_copied_long_ago(self) -> None:
        """A disk image from several starts ago is refused because of its boot count alone."""
        machine = self.standbys()[0]
        image = machine.disk.image()
        for _ in range(3):
            machine.kill()
            self.grid.wait(machine.start())
            self.grid.advance(1)
        self.go_back(machine, image)
        self.assertRefused(machine)

    def test_nothing_happened_since(self) -> None:
        """A disk image is accepted if nothing was written after it was taken."""
        machine = self.standbys()[0]
        self.change(3)
        image = machine.disk.image()
        self.go_back(machine, image)
        # It accepts entries only after the leader has reconnected and renewed its lease.
        self.until(lambda: self.node(machine)._election.leader is not None)
        self.change(3)
        self.assertEqual(len(self.names(machine)), 6)
        for one in self.grid.heads:
            one.kill()
            self.grid.wait(one.start())
        self.grid.advance(3)
        self.change(1)
        self.assertEqual([one.fatal for one in self.grid.heads], [None] * 3)
