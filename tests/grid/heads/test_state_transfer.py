"""Test snapshot transfer to a head that is too far behind to catch up from the log."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from unittest.mock import Mock

from filegrid.errors import NoSpace
from filegrid.head import disk_space
from filegrid.head.log import head_log, state_transfer
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.journal import LogSizes
from filegrid.head.service import Head
from filegrid.head.state import snapshot
from filegrid.head.state.inline import InlineStore
from filegrid.model import Role
from filegrid.protocol.wire import replication_pb2
from tests.grid.case import GridCase, content


class CatchingUpCase(GridCase):
    heads = 3
    settings = {"collection_grace_seconds": 1, "trash_seconds": 0}
    # Truncate logs early, so that a head that was down briefly needs a snapshot.
    log_sizes = LogSizes(segment_bytes=2000, recent_entries=8, checkpoint_entries=20, segments=16)

    def log_of(self, name: str) -> HeadLog:
        node = self.grid.machine(name).node
        assert isinstance(node, Head)
        return node._log

    def change(self, number: int) -> None:
        self.put(f"/f{number}", b"x")

    def fall_behind(self) -> str:
        """Make a standby miss more entries than the leader's log retains, and return its name."""
        leader = self.grid.leader()
        assert leader is not None
        lagging = next(one for one in self.grid.heads if one is not leader)
        lagging.kill()
        for number in range(120):
            self.change(number)
        leader_log = self.log_of(leader.name)
        self.assertGreater(leader_log._journal.first_index, 60)
        return lagging.name


class CatchingUp(CatchingUpCase):
    def test_state_is_sent(self) -> None:
        """A head that receives a snapshot has the whole namespace and can form a quorum."""
        self.put("/big", content(100_000))
        name = self.fall_behind()
        self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(5)
        self.assertEqual(self.log_of(name).applied_index, self.log_of(name).last_index)
        self.assertGreater(self.log_of(name).applied_index, 120)
        for machine in self.grid.heads:
            if machine.name != name:
                machine.kill()
                other = machine
        self.grid.wait(other.start())
        self.assertEqual(self.read("/f119"), b"x")
        self.assertEqual(self.read("/big"), content(100_000))
        self.put("/after", b"y")

    def test_while_much_is_written(self) -> None:
        """The leader retains the log entries that follow a snapshot during its transfer."""
        self.patch(state_transfer, "PIECE_BYTES", 60)
        name = self.fall_behind()
        self.grid.wait(self.grid.machine(name).start())
        log = self.log_of(name)
        installed = Mock(wraps=log.replace_state)
        self.patch(log, "replace_state", installed)
        written = Mock(wraps=state_transfer.StateReceiver._write)
        self.patch(state_transfer.StateReceiver, "_write", lambda *arguments: written(*arguments))
        deadline_at = self.grid.clock.seconds() + 10
        while not written.called:  # the leader must reconnect and renew its lease first
            self.assertLess(self.grid.clock.seconds(), deadline_at)
            self.grid.advance(0.01)
        for number in range(300):
            self.put(f"/g{number}", b"x")
        self.grid.advance(1)  # a standby applies committed entries after a delay
        self.assertGreater(log.applied_index, 420)
        self.assertEqual(installed.call_count, 1)

    def test_takes_long(self) -> None:
        """The timeout for installing a snapshot grows with its size."""
        name = self.fall_behind()
        self.patch(state_transfer, "PIECE_SECONDS", 0.25)
        self.patch(state_transfer, "MIN_INSTALL_BYTES_PER_SECOND", 1000)
        machine = self.grid.machine(name)
        self.grid.wait(machine.start())
        machine.work_seconds = 0.1  # a piece takes one step, and the installation takes several
        self.grid.advance(10)
        leader = self.grid.leading()
        assert leader is not None and leader._leadership is not None
        peers = leader._leadership.term.replicator._peers.values()
        self.assertGreater(min(peer.matched for peer in peers), 120)

    def test_copy_fails(self) -> None:
        """The leader retries if it fails to create a snapshot."""
        pages, errors = snapshot.pages, [sqlite3.OperationalError("unable to open database file")]

        def failing(database: sqlite3.Connection) -> Iterator[bytes]:
            if errors:
                raise errors.pop()
            return pages(database)

        name = self.fall_behind()
        self.patch(snapshot, "pages", failing)
        self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(10)
        self.assertEqual((errors, self.log_of(name).applied_index > 120), ([], True))

    def test_no_room_for_a_copy(self) -> None:
        """A leader low on space keeps it for its log, and sends the snapshot once space is free."""
        name, leader = self.fall_behind(), self.grid.leader()
        assert leader is not None
        self.patch(snapshot, "max_snapshot_bytes", lambda _: 1_000_000)
        disk, roomy = leader.disk, leader.disk.capacity_bytes
        disk.capacity_bytes = disk._used_bytes() + 1_500_000
        self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(3)
        for number in range(30):
            self.run_(self.client.remove(f"/f{number}"))
        self.assertIs(self.grid.leader(), leader)
        self.assertLess(self.log_of(name).applied_index, 120)
        disk.capacity_bytes = roomy
        self.grid.advance(10)
        self.assertGreater(self.log_of(name).applied_index, 150)

    def test_no_room_to_take_it_in(self) -> None:
        """A head that can receive a snapshot but has no space to install it discards the snapshot.

        It needs the remaining space for its log.
        """
        name, leader = self.fall_behind(), self.grid.leading()
        assert leader is not None
        size = sum(map(len, snapshot.pages(leader._namespace.reads)))
        machine = self.grid.machine(name)
        roomy = machine.disk.capacity_bytes
        machine.disk.remove("/data/held-back")  # the reserve is already used up
        machine.disk.capacity_bytes = machine.disk._used_bytes() + size + 3000
        self.grid.wait(machine.start())
        self.grid.advance(2)
        self.assertNotIn("incoming-state", machine.disk.names("/data"))
        self.assertIn("taking-in-state", machine.disk.names("/data"))  # the installation had begun
        machine.disk.capacity_bytes = roomy
        self.grid.advance(10)
        self.assertGreater(self.log_of(name).applied_index, 120)

    def test_not_needed_after_all(self) -> None:
        """A partial snapshot is deleted when the head can catch up from the log instead."""
        machine = next(one for one in self.grid.heads if one is not self.grid.leader())
        node = machine.node
        assert isinstance(node, Head)
        first = replication_pb2.InstallState(offset=0, data=bytes(1000))
        self.run_(node._standby._receiver.take(first, lambda: True))
        self.assertIn("incoming-state", machine.disk.names("/data"))
        self.put("/f", b"x")
        self.grid.advance(1)
        self.assertNotIn("incoming-state", machine.disk.names("/data"))

    def test_crash_while_it_is_taken_in(self) -> None:
        """A head that loses power at any point of a snapshot transfer restarts and catches up."""
        name = self.fall_behind()
        machine = self.grid.machine(name)
        for operations in range(2, 60, 8):
            self.grid.wait(machine.start())
            machine.disk.cut_power_after(operations)
            self.grid.advance(2)
            machine.crash()
        self.grid.wait(machine.start())
        self.grid.advance(5)
        self.assertGreater(self.log_of(name).applied_index, 120)
        self.put("/after", b"y")
        self.grid.advance(1)
        self.assertEqual(self.log_of(name).applied_index, self.log_of(name).last_index)

    def test_what_went_meanwhile(self) -> None:
        """A head restored from a snapshot does not report chunks removed meanwhile as missing."""
        lagging = next(one for one in self.grid.heads if one is not self.grid.leader())
        lagging.kill()  # so that it knows no replica locations
        self.grid.wait(lagging.start())
        self.grid.advance(1)
        self.put("/gone", b"z")
        self.grid.advance(1)
        for other in self.grid.heads:
            self.grid.network.cut(lagging.name, other.name)
        self.grid.network.reset(lagging.name)  # drop entries that are already in flight
        self.run_(self.client.remove("/gone"))
        self.grid.advance(10)
        for number in range(120):
            self.put(f"/f{number}", b"x")
        for other in self.grid.heads:
            self.grid.network.reconnect(lagging.name, other.name)
        self.grid.advance(5)
        self.assertGreater(self.log_of(lagging.name)._journal.first_index, 60)
        operator = self.new_client("operator", role=Role.OPERATOR)
        self.run_(operator.hand_over(lagging.name))
        self.run_(operator.close())
        self.until_healthy()
        self.assertIs(self.grid.leader(), lagging)


class WithContents(CatchingUpCase):
    settings = {**CatchingUpCase.settings, "inline_bytes": 8192}
    log_sizes = LogSizes(segment_bytes=2000, recent_entries=8, checkpoint_entries=20, segments=10)

    def change(self, number: int) -> None:
        """Make a change without inline data, which would prevent log truncation."""
        self.run_(self.client.mkdir(f"/f{number}"))

    def test_while_they_come(self) -> None:
        """Nothing is stored inline during a snapshot transfer, as it would fill the log."""
        name = self.fall_behind()
        self.patch(state_transfer, "PIECE_BYTES", 200)
        for other in self.grid.heads:
            self.grid.network.conditions(other.name, name).latency_seconds = 0.02
        self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(0.5)
        for number in range(120):
            self.put(f"/g{number}", content(6000))
            self.grid.advance(0.05)
        self.grid.advance(0.5)
        self.assertGreater(self.log_of(name).applied_index, 240)

    def test_log_kept(self) -> None:
        """Unflushed inline data stays in the log, and moves to the database if the log grows."""
        for machine in self.grid.chunk_servers:
            machine.kill()
        leader = self.grid.leader()
        assert leader is not None
        log = self.log_of(leader.name)
        self.put("/a", b"short")
        first_index = log.last_index
        for number in range(60):
            self.run_(self.client.mkdir(f"/{number}"))
        self.assertLessEqual(log._journal.first_index, first_index)
        for number in range(600):
            self.run_(self.client.mkdir(f"/more-{number}"))
        self.assertGreater(log._journal.first_index, first_index)
        for machine in self.grid.heads:
            machine.crash()
        for machine in self.grid.heads:
            self.grid.wait(machine.start())
        self.assertEqual(self.read("/a"), b"short")

    def fill_disks(self) -> tuple[list[HeadLog], int]:
        """Write an inline file that cannot be flushed, nearly fill the heads' disks, and log more.

        :return: the heads' logs, and the log index of the inline file.
        """
        for machine in self.grid.chunk_servers:
            machine.kill()
        self.put("/a", b"short")
        logs = [self.log_of(machine.name) for machine in self.grid.heads]
        log_index = logs[0].last_index
        for machine in self.grid.heads:
            machine.disk.capacity_bytes = 2 * disk_space.RESERVE_BYTES
        self.grid.advance(3)
        for number in range(200):
            self.run_(self.client.mkdir(f"/{number}"))
        self.grid.advance(1)
        self.assertEqual(self.read("/a"), b"short")
        return logs, log_index

    def test_little_room(self) -> None:
        """On a nearly full disk, the log is truncated even if it holds unflushed inline data."""
        logs, log_index = self.fill_disks()
        self.assertFalse(any(log._journal.is_too_long for log in logs))
        self.assertGreater(min(log._journal.first_index for log in logs), log_index)

    def test_no_room(self) -> None:
        """If inline data does not fit in the database, the log retains it and no head stops."""
        full = sqlite3.OperationalError("database or disk is full")
        self.patch(InlineStore, "write", Mock(side_effect=full))
        logs, log_index = self.fill_disks()
        self.assertEqual([log.failure for log in logs], [None] * 3)
        self.assertLessEqual(max(log._journal.first_index for log in logs), log_index)

    def test_room_for_the_log(self) -> None:
        """Inline data is not moved to the database if that could leave no space for the log.

        This also applies when a backup is requested.
        """
        self.patch(head_log, "INLINE_SPACE_FACTOR", disk_space.RESERVE_BYTES)
        self.patch(InlineStore, "write", Mock(side_effect=AssertionError))
        logs, log_index = self.fill_disks()
        self.assertEqual([log.failure for log in logs], [None] * 3)
        self.assertLessEqual(max(log._journal.first_index for log in logs), log_index)
        with self.assertRaises(NoSpace):
            self.run_(logs[0].complete_database().__aenter__())
