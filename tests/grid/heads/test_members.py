"""Test adding and removing heads while the grid is running."""

from __future__ import annotations

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.election.table import State
from filegrid.errors import GridError, InvalidRequest, NotPermitted
from filegrid.head.service import Head
from filegrid.model import Role
from filegrid.simulation.grid import Machine
from tests.grid.multi_head_case import HeadsCase

CHANGE_SECONDS = 20.0

SESSION_SECONDS = 60


class Members(HeadsCase):
    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("ann", role=Role.OPERATOR)
        self.made = 0
        self.making: list[Deferred[object]] = []

    def tearDown(self) -> None:
        self.run_(self.operator.close())
        super().tearDown()

    def voters(self) -> list[str]:
        """Return the names of the leader's voters, or an empty list if they are not committed."""
        leader = self.grid.leader()
        if leader is None:
            return []
        log = self.node(leader)._log
        if log.configuration_index > log.commit_index:
            return []
        return sorted(one.name for one in log.voters)

    def until_voters(self, *numbers: int) -> None:
        names = [f"head-{number}" for number in numbers]
        self.until(lambda: self.voters() == names, CHANGE_SECONDS)

    def new_head(self) -> Machine:
        machine = self.grid.add_head()
        self.grid.wait(machine.start())
        return machine

    def add(self, machine: Machine) -> None:
        self.run_(self.operator.add_head(machine.name, str(machine.settings.address)))

    def remove(self, machine: Machine) -> None:
        self.run_(self.operator.remove_head(machine.name))

    def work(self, count: int = 20) -> None:
        """Start some changes without waiting for them."""
        for _ in range(count):
            self.making.append(self.begin(self.client.mkdir(f"/{self.made}")))
            self.made += 1

    def check_work(self) -> None:
        """Assert that every started change was applied exactly once on every voting head."""
        for one in self.making:
            self.grid.wait(one)
        self.grid.advance(1)
        for machine in self.grid.heads:
            if isinstance(machine.node, Head) and machine.name in self.voters():
                self.assertEqual(len(self.names(machine)), self.made, machine.name)

    def test_added(self) -> None:
        """An added head becomes a voter, is found by chunk servers and clients, and can lead."""
        self.put("/f", b"x")
        self.made += 1
        machine = self.new_head()
        self.grid.advance(3)
        self.assertEqual(len(self.voters()), 3)  # it has not been added yet
        self.work()
        self.add(machine)
        self.until_voters(1, 2, 3, 4)
        self.check_work()
        self.until(lambda: self.node(machine).live_chunk_servers == self.chunk_servers)
        self.run_(self.operator.hand_over(machine.name))
        self.until(lambda: self.grid.leader() is machine)
        self.assertEqual(self.read("/f"), b"x")
        self.put("/g", b"y")
        roles = {one.name: one.role for one in self.status().heads}
        self.assertEqual(roles["head-4"], "leader")

    def test_catches_up_first(self) -> None:
        """An added head does not count towards the quorum while it is unreachable or behind."""
        machine = self.grid.add_head()
        self.add(machine)
        self.grid.advance(3)
        self.assertEqual(len(self.voters()), 3)
        self.assertIn("cannot be reached", " ".join(self.status().warnings))
        self.grid.wait(machine.start())
        machine.hang_disk()
        self.grid.advance(3)
        self.assertEqual(len(self.voters()), 3)
        self.work()
        self.check_work()
        machine.unhang_disk()
        self.until_voters(1, 2, 3, 4)

    def test_all_replaced(self) -> None:
        """All heads, including the leader, can be replaced one by one under load without loss."""
        self.shorten_sessions(SESSION_SECONDS)
        for number in (1, 2, 3):
            new = self.new_head()
            self.work()
            self.add(new)
            old = self.grid.machine(f"head-{number}")
            self.remove(old)
            names = sorted(f"head-{one}" for one in range(number + 1, number + 4))
            self.until(lambda names=names: self.voters() == names, CHANGE_SECONDS)  # type: ignore[misc]
            self.check_work()
            self.until(lambda new=new: self.node(new).live_chunk_servers == 4)  # type: ignore[misc]
            if number == 3:
                # so that idle clients learn the new heads
                self.grid.advance(SESSION_SECONDS / 3 + 1)
            self.grid.wait(old.stop())
        self.work()
        self.leader().kill()
        self.check_work()

    def test_leader_removed(self) -> None:
        """A removed leader hands over first, and then stays passive until it is added again."""
        old = self.leader()
        self.work()
        self.remove(old)
        self.until(lambda: len(self.voters()) == 2, CHANGE_SECONDS)
        self.check_work()
        self.assertIsNot(self.grid.leader(), old)
        self.grid.advance(3)
        self.assertIs(self.node(old)._election._bully.state, State.PASSIVE)
        self.assertIn(
            f"{old.name} was removed but is still running", " ".join(self.status().warnings)
        )
        self.assertNotIn(old.name, [one.name for one in self.status().heads])
        self.assertNotIn("down", " ".join(self.status().because))
        leader = self.leader()
        self.grid.wait(old.stop())
        self.grid.wait(old.start())
        self.grid.advance(5)
        self.assertIs(self.grid.leader(), leader)
        self.assertEqual(len(self.voters()), 2)
        self.add(old)  # it can be added again
        self.until_voters(1, 2, 3)

    def test_leader_is_new_to_a_chunk_server(self) -> None:
        """A chunk server cut off from the leader learns of a new head from the other heads."""
        machine, old = self.new_head(), self.leader()
        self.grid.network.cut("chunk-1", old.name)
        self.add(machine)
        self.until_voters(1, 2, 3, 4)
        self.run_(self.operator.hand_over(machine.name))
        self.until(lambda: self.grid.leader() is machine, CHANGE_SECONDS)
        self.grid.advance(10)
        states = {one.name: one.state for one in self.status().chunk_servers}
        self.assertEqual(states["chunk-1"], "live")

    def test_dead_one_removed(self) -> None:
        """A dead head must be removed before its replacement becomes a voter."""
        dead = self.standbys()[0]
        dead.kill()
        self.add(self.new_head())
        self.grid.advance(5)
        self.assertEqual(len(self.voters()), 3)
        self.assertIn(f"start or remove {dead.name}", " ".join(self.status().warnings))
        self.remove(dead)
        self.until(lambda: "head-4" in self.voters(), CHANGE_SECONDS)
        self.assertEqual(len(self.voters()), 3)
        self.work()
        self.check_work()

    def test_needed(self) -> None:
        """The removal of a head waits until the remaining heads can form a quorum."""
        away, leaving = self.standbys()
        away.kill()
        self.remove(leaving)
        self.grid.advance(5)
        self.assertEqual(len(self.voters()), 3)
        self.assertIn(f"{leaving.name} will be removed", " ".join(self.status().warnings))
        self.work()
        self.grid.wait(away.start())
        self.until(lambda: len(self.voters()) == 2, CHANGE_SECONDS)
        self.check_work()

    def change_and_lose_leader(self, *, reaches: int) -> None:
        """Crash the leader when a new configuration has reached ``reaches`` standbys,
        uncommitted.
        """
        machine = self.new_head()
        self.work()
        self.add(machine)
        leader = self.leader()
        log = self.node(leader)._log
        while len(log.voters) == 3:
            if reaches == 0 and self.node(leader)._leadership is not None:
                leadership = self.node(leader)._leadership
                assert leadership is not None
                if leadership.term.other_heads._is_ready(self.node(machine)._election.me):
                    self.cut_from_heads(leader)
            self.grid.advance(0.0001)
        if reaches:
            others = [self.node(one)._log for one in self.standbys()]
            while not any(len(one.voters) == 4 for one in others):
                self.grid.advance(0.0001)
        self.assertGreater(log.configuration_index, log.commit_index)
        leader.crash()
        self.until_another_leads(leader)
        self.grid.network.rejoin(leader.name)
        self.grid.wait(leader.start())
        self.until_voters(1, 2, 3, 4)
        self.check_work()

    def test_leader_dies_alone_with_the_change(self) -> None:
        """A configuration that only a dead leader had is rolled back and then redone."""
        self.change_and_lose_leader(reaches=0)

    def test_leader_dies_when_some_have_the_change(self) -> None:
        """An uncommitted configuration that reached a standby is resolved by the next leader."""
        self.change_and_lose_leader(reaches=1)

    def test_known_already(self) -> None:
        """Adding an existing head with a different address keeps its original address."""
        self.run_(self.operator.add_head("head-2", "elsewhere:9"))
        self.grid.advance(3)
        (said,) = self.node(self.leader())._namespace.heads()
        self.assertEqual((said.name, said.address), ("head-2", "head-2:7000"))
        self.assertEqual(len(self.voters()), 3)
        self.work()
        self.check_work()

    def test_refused(self) -> None:
        """Invalid membership changes, and those of non-operators, are refused."""
        with self.assertRaises(InvalidRequest):
            self.run_(self.operator.remove_head("head-9"))
        with self.assertRaises(InvalidRequest):
            self.run_(self.operator.add_head("head-4", "nowhere"))
        client: GridClient = self.client
        with self.assertRaises(NotPermitted):
            self.run_(client.remove_head("head-1"))
        for machine in self.standbys():
            self.remove(machine)
        with self.assertRaises(GridError):
            self.remove(self.leader())
        self.until(lambda: len(self.voters()) == 1, CHANGE_SECONDS)
        self.work()
        self.check_work()
