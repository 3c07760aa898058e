"""Test lost quorums, wiped, damaged and lagging heads, and work in flight during a failover."""

from __future__ import annotations

import sqlite3
from unittest import mock

from filegrid.client.grid import GridClient
from filegrid.election.table import State
from filegrid.errors import (
    GridError,
    IntegrityError,
    NotPermitted,
    OutcomeUnknown,
    StaleEpoch,
    Unavailable,
)
from filegrid.head.healing.garbage_collector import GarbageCollector
from filegrid.model import Identity, Role
from filegrid.protocol.wire import chunk_pb2, head_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.protocol.wire.replication_pb2 import HandOver
from filegrid.simulation.grid import Machine
from tests.grid.case import CHUNK, content
from tests.grid.multi_head_case import HeadsCase


class MajorityLost(HeadsCase):
    def test_two_of_three(self) -> None:
        """Without a quorum, requests time out with a clear error and open files stay readable.

        Service resumes when one head returns.
        """
        data = content(3 * CHUNK)
        self.put("/f", data)
        hurried = self.new_client("client-2", timeout_seconds=4)
        opened = self.run_(hurried.open_read("/f"))
        self.run_(opened.pread(0, 1))
        dead = self.standbys()
        for machine in dead:
            machine.kill()
        begun = self.grid.clock.seconds()
        with self.assertRaises((Unavailable, OutcomeUnknown)):
            self.run_(hurried.mkdir("/a"))
        with self.assertRaises(Unavailable) as caught:
            self.run_(hurried.mkdir("/never"))
        self.assertIn("the grid has no leader", str(caught.exception))
        self.assertIn("a majority of the heads must be running", str(caught.exception))
        with self.assertRaises(Unavailable):
            self.run_(hurried.stat("/f"))
        self.assertLess(self.grid.clock.seconds() - begun, 14)
        self.assertIsNone(self.grid.leader())
        status = self.run_(hurried.access.session.call(head_pb2.GetStatus(), head_pb2.Status))
        self.assertEqual(sorted(one.role for one in status.heads), ["down", "down", "standby"])
        addresses = {str(one) for one in self.grid.head_addresses}
        self.assertEqual({one.address for one in status.heads}, addresses)
        self.assertEqual(self.run_(opened.pread(0, len(data))), data)
        self.grid.wait(dead[0].start())
        self.run_(hurried.mkdir("/b"))
        self.assertEqual(self.read("/f"), data)
        # The refused change was not applied; the one in doubt was applied at most once.
        self.assertLessEqual({"/b", "/f"}, set(self.names(self.leader())))
        self.assertLessEqual(set(self.names(self.leader())), {"/a", "/b", "/f"})
        self.run_(hurried.close())

    def test_change_in_flight(self) -> None:
        """A change that is only in the leader's log raises OutcomeUnknown."""
        hurried = self.new_client("client-2", timeout_seconds=3)
        self.run_(hurried.mkdir("/a"))
        for machine in self.standbys():
            machine.pause()
        with self.assertRaises(OutcomeUnknown):
            self.run_(hurried.mkdir("/b"))
        for machine in self.grid.heads:
            machine.resume()
        self.run_(hurried.stat("/a"))
        self.run_(hurried.close())

    def test_power_loss_of_all(self) -> None:
        """Acknowledged changes survive a power loss on all machines under load."""
        done = []
        for round_ in range(3):
            making = [self.begin(self.client.mkdir(f"/{round_}-{number}")) for number in range(30)]
            self.grid.advance(0.0015 + round_ * 0.0004)
            done += [self.successResultOf(one).path for one in making if one.called]
            for one in making:
                one.addErrback(lambda _: None)
            for machine in (*self.grid.heads, *self.grid.chunk_servers):
                machine.crash()
            self.grid.start()
            self.assertLessEqual(set(done), set(self.names(self.leader())))
        self.grid.advance(1)
        first, *others = [self.names(one) for one in self.grid.heads]
        self.assertEqual(others, [first] * 2)


class Wiped(HeadsCase):
    def wipe(self, machine: Machine) -> None:
        machine.crash()
        machine.disk.wipe()
        self.grid.wait(machine.start())

    def test_one(self) -> None:
        """A wiped head is a new incarnation that cannot vote or stand until caught up (R2)."""
        self.put("/f", content(1000))
        machine = self.standbys()[0]
        before = self.node(machine)._election.me
        self.wipe(machine)
        head = self.node(machine)
        now = head._election.me
        self.assertEqual((now.name, now.incarnation == before.incarnation), (before.name, False))
        seen = []
        while now not in self.node(self.leader())._log.voters:
            self.assertIs(head._election._bully.state, State.PASSIVE)
            self.assertEqual(head._election._bully.epoch, 0)
            seen.append(frozenset(self.node(self.leader())._log.voters))
            self.grid.advance(0.01)
            self.assertLess(len(seen), 500)
        self.assertEqual([len(voters) for voters in dict.fromkeys(seen)], [3, 2])
        self.grid.advance(1)
        self.assertEqual(self.names(machine), ["/f"])
        for other in self.grid.heads:
            if other is not machine and other is not self.leader():
                other.kill()
        self.leader().kill()
        self.grid.wait(next(one for one in self.grid.heads if one.node is None).start())
        self.assertEqual(self.read("/f"), content(1000))

    def test_leader(self) -> None:
        """A leader that loses its disk rejoins as a new incarnation and catches up."""
        self.put("/f", b"x")
        machine = self.leader()
        self.wipe(machine)
        self.put("/g", b"y")
        self.until(lambda: self.node(self.leader()).voters == 3)
        self.grid.advance(1)
        self.assertEqual(self.names(machine), ["/f", "/g"])

    def test_two_at_once(self) -> None:
        """Two wiped heads never form an empty grid, alone or with the surviving head (R1)."""
        self.put("/f", content(1000))
        third = self.leader()
        wiped = self.standbys()
        third.kill()
        for machine in wiped:
            self.wipe(machine)
        self.grid.advance(15)
        self.assertIsNone(self.grid.leader())
        self.grid.wait(third.start())
        self.grid.advance(15)
        self.assertIsNone(self.grid.leader())
        self.assertEqual(self.names(third), ["/f"])
        self.assertGreater(len(self.all_stored()), 0)
        for machine in wiped:
            self.assertEqual(self.node(machine)._log.last_index, 0)


class Damaged(HeadsCase):
    def test_state_of_the_leader(self) -> None:
        """A leader whose SQLite database is corrupt stops, and another head takes over.

        The head refuses to restart with that database, but can rejoin after being wiped.
        """
        self.put("/f", b"kept")
        damaged = self.leader()
        malformed = sqlite3.DatabaseError("database disk image is malformed")
        with mock.patch.object(self.node(damaged)._namespace, "stat", side_effect=malformed):
            self.assertEqual(self.run_(self.client.stat("/f")).size, 4)  # a pause, but no error
        self.assertIsNone(damaged.node)
        self.assertNotEqual(self.leader(), damaged)
        with self.assertRaises(IntegrityError) as refused:
            damaged.start()
        self.assertIn("malformed", str(refused.exception))
        damaged.disk.wipe()
        self.grid.wait(damaged.start())
        self.until(lambda: self.node(damaged).voters == 3)

    def test_found_by_itself(self) -> None:
        """A leader also stops if one of its background tasks finds the database corrupt."""
        damaged = self.leader()
        malformed = sqlite3.DatabaseError("database disk image is malformed")
        with mock.patch.object(self.node(damaged)._namespace, "purge_due", side_effect=malformed):
            self.grid.advance(5)
        self.assertIsNone(damaged.node)

    def test_found_in_repair(self) -> None:
        """A leader that finds its database corrupt during repair stops; its successor repairs."""
        self.put("/f", content(1000))
        damaged, holder = self.leader(), self.grid.machine(self.holders("/f")[0])
        malformed = sqlite3.DatabaseError("database disk image is malformed")
        with mock.patch.object(self.node(damaged)._namespace, "origin", side_effect=malformed):
            holder.crash()
            self.grid.advance(30)
        self.assertIsNone(damaged.node)
        self.until_healthy()

    def test_hangs(self) -> None:
        """A paused standby is reported as down, although its connections are still open."""
        standby = self.standbys()[0]
        standby.pause()
        self.grid.advance(10)
        status = self.status()
        self.assertEqual(status.condition, "yellow")
        self.assertIn(f"{standby.name} is down", status.because)
        standby.resume()
        self.grid.advance(5)
        self.assertEqual(list(self.status().because), [])


class OldOrders(HeadsCase):
    settings = {"collection_grace_seconds": 1, "trash_seconds": 0}

    def test_refused(self) -> None:
        """A chunk server rejects commands from a former leader (R13)."""
        self.put("/f", content(1000))
        old = self.leader()
        chunk = self.manifest("/f").chunks[0].chunk
        holder = self.holders("/f")[0]
        roster = self.node(old)._roster
        order = roster.order(roster[holder])
        self.cut_from_heads(old)
        self.until_another_leads(old)
        self.grid.advance(2)  # the new leader's heartbeats raise the fence
        link = roster[holder].link
        assert link is not None
        for request in (
            chunk_pb2.DiscardChunks(order=order, chunk_ids=[chunk.id]),
            chunk_pb2.CopyChunks(order=order),
            chunk_pb2.Heartbeat(order=order),
        ):
            with self.assertRaises(StaleEpoch):
                self.run_(link.call(request, Done, timeout_seconds=5))
        self.assertIn(chunk.id.hex(), self.stored_chunks(self.grid.machine(holder)))

    def test_stopped_while_collecting(self) -> None:
        """A leader deposed while paused does not delete garbage chunks when it resumes."""
        self.put("/f", content(1000))
        self.run_(self.client.remove("/f"))
        old = self.leader()
        self.grid.advance(0.9)
        old.pause()
        with mock.patch.object(GarbageCollector, "tick"):  # so that no other head collects
            new = self.until_another_leads(old)
        new.pause()
        stored = self.all_stored()
        self.assertEqual(len(stored), 1)
        old.resume()
        self.grid.advance(0.5)
        self.assertEqual(self.all_stored(), stored)
        new.resume()
        self.until(lambda: not self.all_stored(), 15)


class MidWork(HeadsCase):
    def test_uploads(self) -> None:
        """Uploads that are in flight when the leader dies succeed."""
        data = [content(20 * CHUNK, seed) for seed in range(3)]
        uploads = [
            self.begin(self.client.write_bytes(f"/f{number}", one))
            for number, one in enumerate(data)
        ]
        self.grid.advance(0.01)
        self.assertFalse(any(upload.called for upload in uploads))
        self.leader().kill()
        for upload in uploads:
            self.grid.wait(upload)
        for number, one in enumerate(data):
            self.assertEqual(self.read(f"/f{number}"), one)
        self.until_healthy(30)

    def test_repair(self) -> None:
        """A repair that is in progress when the leader dies is finished by the next leader."""
        for number in range(20):
            self.put(f"/f{number}", content(CHUNK, number))
        self.grid.machine("chunk-1").kill()
        for machine in self.grid.chunk_servers[1:]:
            for other in self.grid.chunk_servers[1:]:
                if other is not machine:  # slow enough to interrupt
                    conditions = self.grid.network.conditions(machine.name, other.name)
                    conditions.bytes_per_second = 1e6
        self.until(lambda: self.status().chunks.repairing > 0, 20)
        old = self.leader()
        old.kill()
        self.until_another_leads(old)
        self.grid.advance(8)
        self.until_healthy(30)
        for number in range(20):
            self.assertEqual(self.read(f"/f{number}"), content(CHUNK, number))

    def test_far_behind(self) -> None:
        """A head that missed thousands of changes catches up automatically."""
        machine = self.standbys()[0]
        machine.kill()
        leadership = self.node(self.leader())._leadership
        assert leadership is not None
        barrier = journal.Command(barrier=journal.Barrier(leader="many"))
        for _ in range(6):
            changes = [self.begin(leadership.term.pipeline.propose(barrier)) for _ in range(1000)]
            for change in changes:
                self.grid.wait(change)
        self.put("/f", b"x")
        self.grid.wait(machine.start())
        self.grid.advance(2)
        self.assertEqual(self.names(machine), ["/f"])
        self.assertEqual(
            self.node(machine)._log.applied_index, self.node(self.leader())._log.last_index
        )


class HandingOver(HeadsCase):
    def operator(self) -> GridClient:
        identity = Identity("simulated", Role.OPERATOR, "ann")
        runtime, _ = self.grid.client_runtime("ann")
        host = self.grid.network.host("ann", identity)
        object.__setattr__(runtime, "network", host)
        return GridClient(runtime, identity, [*self.grid.head_addresses])

    def test_by_an_operator(self) -> None:
        """A handover takes less than 200 ms and loses no change that is in flight."""
        operator = self.operator()
        self.run_(operator.stat("/"))
        for target in [one.name for one in self.standbys()]:
            self.grid.advance(2)  # a head that has just voted or become a voter cannot stand yet
            making = [self.begin(self.client.mkdir(f"/{target}-{n}")) for n in range(20)]
            begun = self.grid.clock.seconds()
            request = HandOver(head=target)
            self.run_(operator.access.session.call(request, Done))
            while self.grid.leader() is None:
                self.grid.advance(0.005)
            self.run_(self.client.mkdir(f"/{target}"))
            self.assertLess(self.grid.clock.seconds() - begun, 0.2)
            self.assertEqual(self.leader().name, target)
            for one in making:
                self.grid.wait(one)
        self.assertEqual(len(self.names(self.leader())), 42)
        self.run_(operator.close())

    def test_not_possible(self) -> None:
        """A handover to a dead or unknown head is refused, and the leader stays."""
        operator = self.operator()
        leader, away = self.leader(), self.standbys()[0]
        away.kill()
        self.grid.advance(0.1)
        for name in (away.name, "head-9"):
            with self.assertRaises(GridError):
                self.run_(operator.access.session.call(HandOver(head=name), Done))
        self.assertIs(self.grid.leader(), leader)
        self.run_(self.client.mkdir("/a"))
        self.run_(operator.close())

    def test_not_by_a_client(self) -> None:
        """Only an operator can request a handover."""
        with self.assertRaises(NotPermitted):
            self.run_(self.client.access.session.call(HandOver(head="head-2"), Done))


class AnyHead(HeadsCase):
    def ask(self, machine: Machine) -> head_pb2.Status:
        """Request the status from the given head only."""
        runtime, identity = self.grid.client_runtime("client-2")
        client = GridClient(runtime, identity, [machine.settings.address], timeout_seconds=5)
        status = self.run_(client.access.session.call(head_pb2.GetStatus(), head_pb2.Status))
        self.run_(client.close())
        return status

    def test_status(self) -> None:
        """Every head returns the leader's view of the grid's status."""
        self.put("/f", b"x")
        self.grid.advance(1)  # until the last head to join knows the leader
        leader = self.leader()
        for machine in self.grid.heads:
            status = self.ask(machine)
            roles = {one.name: one.role for one in status.heads}
            self.assertEqual(
                roles,
                {one.name: "leader" if one is leader else "standby" for one in self.grid.heads},
            )
            self.assertEqual((status.leader, status.files), (leader.name, 1))

    def test_without_a_leader(self) -> None:
        """A head's status warns when there is no leader."""
        last, *others = self.grid.heads
        for machine in others:
            machine.kill()
        self.grid.advance(3)
        status = self.ask(last)
        self.assertEqual(status.leader, "")
        self.assertIn("there is no leader", status.warnings[0])
