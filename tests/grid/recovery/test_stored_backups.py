"""Test the scheduled backups that the grid stores on its own chunk servers."""

from __future__ import annotations

import random
from collections.abc import Callable

from filegrid.chunk.store import Store
from filegrid.client.grid import GridClient
from filegrid.client.tools.fsck import Finding, Fsck
from filegrid.config.settings import BackupSettings
from filegrid.deploy.surviving_state import newest_backup
from filegrid.errors import Unavailable
from filegrid.head.recovery import scheduled_backups
from filegrid.head.recovery.lineage import NewLineage, begin_lineage, open_image
from filegrid.head.recovery.salvage import Salvage
from filegrid.head.servers.internal_session import InternalSession
from filegrid.model import Role
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.storage.backup_file import HEADER_BYTES, STORED_AS
from tests.grid.case import CHUNK, content
from tests.grid.multi_head_case import HeadsCase

INTERVAL = 12


class Keeping(HeadsCase):
    sections = {"backup": BackupSettings(interval_seconds=INTERVAL)}
    settings = {"collection_grace_seconds": 1, "trash_seconds": 0}

    def kept(self) -> int:
        """Return the number of stored backups from the leader's database, or -1 without a
        leader.
        """
        leader = self.grid.leader()
        return len(self.node(leader)._namespace.backups()) if leader is not None else -1

    def until_kept(self, count: int) -> None:
        self.until(lambda: self.kept() == count, 2 * INTERVAL)

    def events(self) -> list[Event.Kind.ValueType]:
        found = self.node(self.leader())._namespace.last_events(1000)
        backups = (Event.KIND_BACKUP_FAILED, Event.KIND_BACKUP_KEPT)
        return [one.kind for one in found if one.kind in backups]

    def find(self) -> tuple[BackupHeader, Callable[[int, int], bytes]]:
        """Find the newest backup using only the disks of the chunk servers."""
        salvage, stores = Salvage(), []
        for machine in self.grid.chunk_servers:
            store = Store(machine.disk, "/data", grid_id="simulated")
            for chunk in store.load():
                salvage.add(store.header(chunk.id))
            stores.append(store)
        found = newest_backup(salvage.take(STORED_AS), stores)
        assert found is not None
        return found

    def test_when(self) -> None:
        """One backup is stored per interval, replicated like a file but not in the namespace."""
        self.put("/f", content(CHUNK))
        before = self.all_stored()
        self.grid.advance(INTERVAL / 2)
        self.assertEqual(self.kept(), 0)
        self.until_kept(1)
        begun = self.grid.clock.seconds()
        (chunk,) = self.all_stored() - before
        holders = [one for one in self.grid.chunk_servers if chunk in self.stored_chunks(one)]
        self.assertEqual(len(holders), 3)
        self.until_kept(2)
        self.assertLess(abs(self.grid.clock.seconds() - begun - INTERVAL), 1)
        status = self.status()
        self.assertEqual((status.files, status.bytes), (1, CHUNK))
        self.assertGreater(status.backups.last_bytes, HEADER_BYTES)
        self.assertEqual(self.names(self.leader()), ["/f"])
        self.assertEqual(self.events(), [])

    def test_another_leader(self) -> None:
        """A new leader keeps the backup schedule, and redoes and collects an interrupted backup."""
        self.shorten_sessions(30)
        self.until_kept(1)
        known = self.all_stored()
        self.leader().kill()
        self.until(lambda: self.grid.leader() is not None)
        self.grid.advance(INTERVAL / 2)
        self.assertEqual(self.kept(), 1)
        self.until(lambda: self.all_stored() != known, INTERVAL)
        dying = self.leader()
        dying.kill()  # without a quorum, this backup cannot be published yet
        for machine in self.grid.heads:
            if machine.node is None:
                self.grid.wait(machine.start())
        self.until_kept(2)
        self.grid.advance(40)  # until the session lease has expired
        self.until(lambda: len(self.all_stored()) == self.kept(), 60)

    def test_the_oldest_go(self) -> None:
        """Only the newest backups are retained, and the chunks of older ones are collected."""
        self.patch(scheduled_backups, "MAX_KEPT", 3)
        for count in (1, 2, 3):
            self.until_kept(count)
        first = self.node(self.leader())._namespace.backups()[0]
        self.grid.advance(2.5 * INTERVAL)
        kept = self.node(self.leader())._namespace.backups()
        self.assertEqual(len(kept), 3)
        self.assertNotIn(first, kept)
        self.until(lambda: len(self.all_stored()) == 3, 60)
        self.assertEqual(self.status().chunks.total, 3)

    def test_failure(self) -> None:
        """A failed backup causes an event and a warning, and is retried until it succeeds."""
        for machine in self.grid.chunk_servers[1:]:
            self.grid.wait(machine.stop())
        self.grid.advance(4 * INTERVAL)
        status = self.status()
        self.assertEqual(status.backups.kept, 0)
        self.assertIn("the scheduled metadata backup failed", " ".join(status.warnings))
        self.assertEqual(self.events(), [Event.KIND_BACKUP_FAILED])
        for machine in self.grid.chunk_servers[1:]:
            self.grid.wait(machine.start())
        self.until_kept(1)
        self.grid.advance(1)
        self.assertEqual(self.status().backups.failure, "")
        self.assertEqual(self.events(), [Event.KIND_BACKUP_FAILED, Event.KIND_BACKUP_KEPT])

    def test_a_server_dies_meanwhile(self) -> None:
        """A backup that loses a replica is repaired, and fsck uses its reserved name."""
        self.until_kept(1)
        (chunk,) = self.all_stored()
        holder = next(one for one in self.grid.chunk_servers if chunk in self.stored_chunks(one))
        holder.kill()
        self.grid.advance(6)
        found: list[Finding] = []
        self.run_(Fsck(self.client, found.append).ask("/"))
        self.assertLessEqual({one.path for one in found}, {STORED_AS})
        self.until_healthy()
        others = [one for one in self.grid.chunk_servers if one is not holder]
        self.assertEqual(sum(chunk in self.stored_chunks(one) for one in others), 3)
        self.find()  # the repaired replicas still identify the backup

    def test_all_heads_lost(self) -> None:
        """After all heads lose their disks, the namespace can be restored from chunk servers."""
        self.put("/d", content(3 * CHUNK))
        self.run_(self.client.rename("/d", "/renamed"))  # a rename is not recorded in any chunk
        self.until_kept(1)
        self.until_kept(2)
        for machine in self.grid.heads:
            machine.kill()
            machine.disk.wipe()
        header, read = self.find()
        self.assertEqual(header.files, 1)
        first = self.grid.heads[0]
        birth = NewLineage(grid_id="simulated", name=first.name, lineage=2, rng=random.Random(1))
        begin_lineage(
            first.disk,
            "/data",
            birth,
            lambda path: open_image(
                first.disk, path, lambda length, offset: read(length, HEADER_BYTES + offset)
            ),
        )
        for machine in self.grid.heads:
            self.grid.wait(machine.start())
        self.until(lambda: self.grid.leader() is not None and self.node(self.leader()).voters == 3)
        client: GridClient = self.new_client("client-2")
        self.addCleanup(lambda: self.run_(client.close()))
        self.assertEqual(self.run_(client.read_bytes("/renamed")), content(3 * CHUNK))
        self.until_kept(2)  # the first of this lineage, plus the one listed in the backup
        operator = self.new_client("ann", role=Role.OPERATOR)
        self.assertEqual(self.run_(operator.discard_unknown()), 1)
        self.run_(operator.close())


class InVain(HeadsCase):
    sections = {"backup": BackupSettings(interval_seconds=INTERVAL)}
    settings = {"collection_grace_seconds": 3600}

    def test_room(self) -> None:
        """The chunks of a failed backup are freed at once; those of a successful one are kept."""
        change, failed = InternalSession.change, list[set[str]]()

        async def fail(deposit: InternalSession, command: journal.Command) -> journal.Outcome:
            if command.HasField("keep_backup") and not failed:
                failed.append(self.all_stored())
                raise Unavailable("it cannot be kept")
            return await change(deposit, command)

        self.patch(InternalSession, "change", fail)
        self.until(lambda: bool(failed), 2 * INTERVAL)
        self.assertEqual(len(failed[0]), 1)
        self.grid.advance(3)
        self.assertEqual(self.all_stored(), set())
        leader = self.node(self.leader())
        self.until(lambda: len(leader._namespace.backups()) == 1, 2 * INTERVAL)
        self.grid.advance(3)
        self.assertEqual(len(self.all_stored()), 1)


class NotKeeping(HeadsCase):
    sections = {"backup": BackupSettings(interval_seconds=0)}
    heads = 1

    def test_never(self) -> None:
        """An interval of 0 disables scheduled backups."""
        self.grid.advance(100)
        status = self.status()
        self.assertEqual((status.backups.interval_seconds, status.backups.kept), (0, 0))
        self.assertEqual(self.all_stored(), set())
