"""Test how health nodes monitor the heads of a simulated grid."""

from __future__ import annotations

from collections import Counter

from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.service import Head
from filegrid.health.service import HealthNode
from filegrid.protocol.wire import health_pb2
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.simulation.grid import Machine
from tests.grid.case import GridCase


class HealthCase(GridCase):
    heads = 3
    health = 3

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(4)  # newly started health nodes have a grace period

    def tearDown(self) -> None:
        for machine in self.grid.heads:
            if machine.node is not None:
                machine.unhang_disk()
        self.grid.advance(1)  # let blocked disk operations release their locks
        super().tearDown()

    def leader(self) -> Machine:
        leader = self.grid.leader()
        assert leader is not None
        return leader

    def coordinator(self) -> Machine:
        coordinator = self.grid.coordinator()
        assert coordinator is not None
        return coordinator

    def node(self, machine: Machine) -> HealthNode:
        assert isinstance(machine.node, HealthNode)
        return machine.node

    def verdicts(self, machine: Machine) -> list[Event]:
        return [one for one in self.node(machine).events if one.kind == Event.KIND_VERDICT]

    def all_verdicts(self) -> list[Event]:
        living = [machine for machine in self.grid.health_nodes if machine.node is not None]
        return [verdict for machine in living for verdict in self.verdicts(machine)]

    def goes_on(self, path: str) -> float:
        """Create a folder, and return the seconds that it took."""
        begun = self.grid.clock.seconds()
        self.run_(self.client.mkdir(path))
        return self.grid.clock.seconds() - begun

    def roles(self) -> list[str]:
        return sorted(member.role for member in self.status().health)


class Useless(HealthCase):
    def test_hanging_disk(self) -> None:
        """A leader whose disk hangs is deposed within seconds, and another head takes over."""
        old = self.leader()
        old.hang_disk()
        self.assertLess(self.goes_on("/a"), 6)
        self.assertNotEqual(self.leader(), old)
        for machine in self.grid.health_nodes:
            (verdict,) = self.verdicts(machine)
            self.assertEqual((verdict.node, verdict.epoch), (old.name, 1))
            self.assertGreaterEqual(len(verdict.evidence), 2)
            self.assertIn("has been pending", verdict.evidence[0].text)

    def test_calm(self) -> None:
        """A healthy grid gets no verdicts and keeps its leader."""
        old = self.leader()
        self.grid.advance(30)
        self.assertEqual((self.leader(), self.all_verdicts()), (old, []))

    def test_leader_is_asked_most(self) -> None:
        """Health nodes probe the leader more often than the standbys."""
        asked: Counter[str] = Counter()
        for machine in self.grid.heads:
            assert isinstance(machine.node, Head)
            self._count_probes(machine.node._verdicts, asked, machine.name)
        self.grid.advance(10)
        leader = self.leader().name
        self.assertLess(abs(asked.pop(leader) - 3 * 10 / 0.2), 6)
        for count in asked.values():
            self.assertLess(abs(count - 3 * 10), 8)

    def _count_probes(self, verdicts: HealthVerdicts, asked: Counter[str], name: str) -> None:
        answer = verdicts._probed

        def counted() -> health_pb2.Probed:
            asked[name] += 1
            return answer()

        self.patch(verdicts, "_probed", counted)

    def test_mended(self) -> None:
        """A head whose disk recovers becomes a standby again and can take part in a failover."""
        old = self.leader()
        old.hang_disk()
        self.goes_on("/a")
        old.unhang_disk()
        self.grid.advance(5)
        (mended,) = [head for head in self.status().heads if head.name == old.name]
        leading = max(head.log_index for head in self.status().heads)
        self.assertEqual((mended.role, mended.log_index), ("standby", leading))
        self.leader().kill()
        self.assertLess(self.goes_on("/b"), 6)

    def test_commits_nothing(self) -> None:
        """A leader that holds its lease but cannot replicate log entries is deposed."""
        old = self.leader()
        assert isinstance(old.node, Head)
        for machine in self.grid.heads:
            if machine is not old:
                self.deafen(machine)
        writing = self.begin(self.client.mkdir("/a"))
        self.grid.advance(2)
        self.assertEqual(self.leader(), old)
        self.grid.advance(3)
        self.assertEqual({verdict.node for verdict in self.all_verdicts()}, {old.name})
        self.assertNotEqual(self.grid.leader(), old)
        for machine in self.grid.heads:
            self.reconnect(machine)
        self.grid.wait(writing)

    def deafen(self, machine: Machine) -> None:
        """Make a head reject log entries but still vote, as if only large packets were lost."""
        assert isinstance(machine.node, Head)
        methods = dict(machine.node.methods)
        methods.pop("append_entries")
        machine.node.methods = methods

    def reconnect(self, machine: Machine) -> None:
        node = machine.node
        assert isinstance(node, Head)
        node.methods = node._methods()


class Silent(HealthCase):
    def test_paused(self) -> None:
        """A paused leader is replaced, and becomes a standby when it resumes."""
        old = self.leader()
        old.pause()
        self.assertLess(self.goes_on("/a"), 4)
        new = self.leader()
        self.assertNotEqual(new, old)
        old.resume()
        self.grid.advance(3)
        self.assertEqual(self.leader(), new)
        self.assertEqual({head.role for head in self.status().heads}, {"leader", "standby"})

    def test_lost_probes(self) -> None:
        """Isolated lost probes never depose the leader, even if they recur."""
        old = self.leader()
        for _ in range(20):
            for machine in self.grid.health_nodes:
                self.grid.network.cut(machine.name, old.name)
            self.grid.advance(0.3)
            for machine in self.grid.health_nodes:
                self.grid.network.reconnect(machine.name, old.name)
            self.grid.advance(0.7)
        self.assertEqual((self.leader(), self.all_verdicts()), (old, []))

    def test_minority(self) -> None:
        """The leader stays if only one of three health nodes cannot reach it."""
        old = self.leader()
        self.grid.network.cut("health-1", old.name)
        self.grid.advance(20)
        self.assertEqual((self.leader(), self.all_verdicts()), (old, []))

    def test_majority(self) -> None:
        """The leader is deposed if two of three health nodes cannot reach it."""
        old = self.leader()
        self.grid.network.cut("health-1", old.name)
        self.grid.network.cut("health-2", old.name)
        self.grid.advance(4)
        self.assertNotEqual(self.leader(), old)
        self.assertLess(self.goes_on("/a"), 1)

    def test_cut_off_health_nodes(self) -> None:
        """Health nodes that were cut off from all heads depose no leader when they reconnect."""
        old = self.leader()
        for machine in self.grid.health_nodes:
            for head in self.grid.heads:
                self.grid.network.cut(machine.name, head.name)
        self.grid.advance(8)
        self.assertEqual(self.roles(), ["down"] * 3)
        for machine in self.grid.health_nodes:
            self.grid.network.rejoin(machine.name)
        self.grid.advance(5)
        self.assertEqual((self.leader(), self.all_verdicts()), (old, []))
        self.assertEqual(self.roles(), ["coordinator", "member", "member"])

    def test_paused_judges(self) -> None:
        """Health nodes that were paused do not blame the leader for the gap (R18)."""
        old = self.leader()
        for machine in self.grid.health_nodes:
            machine.pause()
        self.grid.advance(100)
        for machine in self.grid.health_nodes:
            machine.resume()
        self.grid.advance(5)
        self.assertEqual((self.leader(), self.all_verdicts()), (old, []))


class Damping(HealthCase):
    def test_flapping(self) -> None:
        """Leader changes are rate limited, even if every leader looks dead to all health nodes."""
        for machine in self.grid.health_nodes:
            for head in self.grid.heads:
                self.grid.network.conditions(head.name, machine.name).latency_seconds = 0.001
        epochs = set()
        for _ in range(40):
            leader = self.grid.leader()
            for machine in self.grid.health_nodes:
                for head in self.grid.heads:
                    self.grid.network.reconnect(machine.name, head.name)
                    if head is leader:
                        self.grid.network.cut(machine.name, head.name)
            self.grid.advance(0.5)
            epochs.add(self.status().epoch)
        # Each of the three heads is deposed at most once in ten seconds.
        self.assertLessEqual(len(epochs), 7)
        self.assertLess(self.goes_on("/a"), 6)


class HealthNodesFail(HealthCase):
    def test_one_dead(self) -> None:
        """Two health nodes still depose a hung leader after the third has died."""
        self.coordinator().kill()
        self.grid.advance(3)
        self.assertEqual(self.roles(), ["coordinator", "down", "member"])
        old = self.leader()
        old.hang_disk()
        self.assertLess(self.goes_on("/a"), 6)
        self.assertNotEqual(self.leader(), old)

    def test_all_dead(self) -> None:
        """Without health nodes the grid keeps working, and fails over when the lease expires."""
        for machine in self.grid.health_nodes:
            machine.kill()
        self.assertLess(self.goes_on("/a"), 1)
        self.leader().kill()
        self.assertLess(self.goes_on("/b"), 4)
        self.assertEqual(self.roles(), ["down"] * 3)

    def test_two_dead(self) -> None:
        """One of three health nodes is no quorum and issues no verdict.

        A leader whose disk hangs still steps down once the standbys have entries that it cannot
        write.
        """
        for machine in self.grid.health_nodes[1:]:
            machine.kill()
        old = self.leader()
        old.hang_disk()
        self.grid.advance(10)  # the leader is idle so far
        self.assertEqual(self.leader(), old)
        self.assertLess(self.goes_on("/a"), 8)
        self.assertNotEqual(self.leader(), old)
        self.assertEqual(self.all_verdicts(), [])

    def test_coordinator_dies_in_time(self) -> None:
        """If the coordinator dies before issuing a verdict, its successor issues the verdict."""
        old = self.leader()
        old.hang_disk()
        writing = self.begin(self.client.mkdir("/a"))
        self.grid.advance(3.0)
        self.coordinator().kill()
        self.grid.advance(4.0)
        self.assertNotEqual(self.leader(), old)
        self.grid.wait(writing)

    def test_restart(self) -> None:
        """A restarted health node keeps its stored verdicts and rejoins."""
        self.leader().hang_disk()
        self.goes_on("/a")
        machine = self.grid.health_nodes[0]
        kept = self.verdicts(machine)
        machine.crash()
        self.grid.advance(1)
        self.grid.wait(machine.start())
        self.grid.advance(3)
        self.assertEqual(self.verdicts(machine), kept)
        self.assertEqual(self.roles(), ["coordinator", "member", "member"])

    def test_wiped(self) -> None:
        """A wiped health node rejoins and learns the last verdict from the others."""
        self.leader().hang_disk()
        self.goes_on("/a")
        machine = self.coordinator()
        kept = self.verdicts(machine)
        machine.kill()
        self.grid.advance(1)
        machine.disk.wipe()
        self.grid.wait(machine.start())
        self.grid.advance(6)
        self.assertEqual(self.verdicts(machine), kept)
        self.assertEqual(self.roles(), ["coordinator", "member", "member"])


LEADING = (Event.KIND_COORDINATOR, Event.KIND_ELECTION, Event.KIND_VERDICT)


class Told(HealthCase):
    def events(self) -> list[Event]:
        call = self.client.access.session.call(health_pb2.GetEvents(), health_pb2.Events)
        return list(self.run_(call).events)

    def test_story(self) -> None:
        """The event log shows the coordinator, elections and verdicts in order, with evidence."""
        old = self.leader()
        old.hang_disk()
        self.goes_on("/a")
        self.grid.advance(2)
        new = self.leader()
        self.assertEqual(
            [(one.kind, one.node) for one in self.events() if one.kind in LEADING],
            [
                (Event.KIND_COORDINATOR, self.coordinator().name),
                (Event.KIND_ELECTION, old.name),
                (Event.KIND_VERDICT, old.name),
                (Event.KIND_ELECTION, new.name),
            ],
        )
        (verdict,) = self.run_(self.client.status())["verdicts"]
        self.assertEqual((verdict["kind"], verdict["node"]), ("verdict", old.name))
        self.assertIn("has been pending", verdict["evidence"]["health-1"])

    def test_without_the_rollback(self) -> None:
        """Events are available from any surviving health node, and are marked as incomplete."""
        before = self.events()
        for machine in self.grid.health_nodes[:2]:
            machine.kill()
        self.assertEqual(self.events(), before)
        self.assertTrue(self.run_(self.client.events())["incomplete"])
        self.grid.health_nodes[2].kill()
        self.grid.advance(1)
        told = self.run_(self.client.events())
        self.assertNotIn("coordinator", {one["kind"] for one in told["events"]})
        self.assertTrue(told["incomplete"])

    def test_no_leader(self) -> None:
        """Events and health nodes are reported even while there is no leader."""
        for machine in self.grid.heads[:2]:
            machine.kill()
        self.grid.advance(3)
        self.assertIn(Event.KIND_ELECTION, [one.kind for one in self.events()])
        status = self.run_(self.client.status())
        self.assertIsNone(status["leader"])
        self.assertIn("coordinator", [member["role"] for member in status["health"]])


class WithoutHealth(GridCase):
    heads = 3

    def test_none(self) -> None:
        """A grid without health nodes reports the heads' events and marks them as complete."""
        told = self.run_(self.client.events())
        self.assertEqual({one["kind"] for one in told["events"]}, {"election", "joined"})
        self.assertFalse(told["incomplete"])
        self.assertEqual(self.run_(self.client.status())["health"], [])
