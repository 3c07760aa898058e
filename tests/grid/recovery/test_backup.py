"""Test metadata backups of a running grid."""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

from filegrid.client.admin import backup
from filegrid.client.admin.backup import BackedUp
from filegrid.client.servers.context import ClientContext
from filegrid.errors import NoSpace, NoSuchPath, NotPermitted, VersionConflict
from filegrid.head.log import corruption
from filegrid.head.recovery import backups
from filegrid.head.recovery.backups import IDLE_SECONDS, MAX_DOWNLOADS
from filegrid.model import Role
from filegrid.protocol.wire import backup_pb2
from filegrid.storage.backup_file import HEADER_BYTES, verify
from tests.grid.case import CHUNK, content
from tests.grid.multi_head_case import HeadsCase


class BackingUp(HeadsCase):
    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("ann", role=Role.OPERATOR)
        self.folder = Path(self.mktemp())
        self.folder.mkdir()

    def tearDown(self) -> None:
        self.run_(self.operator.close())
        super().tearDown()

    def back_up(self, name: str = "backup") -> BackedUp:
        return self.run_(self.operator.backup(self.folder / name))

    def check(self, path: Path) -> set[str]:
        """Verify a backup file, and return the names in its root folder."""
        with open(path, "rb") as file:

            def read(length: int, offset: int) -> bytes:
                file.seek(offset)
                return file.read(length)

            verify(read, str(path))
        image = self.folder / "image"
        image.write_bytes(path.read_bytes()[HEADER_BYTES:])
        with closing(sqlite3.connect(image)) as database:
            rows = database.execute("SELECT name FROM nodes WHERE parent = 1")
            return {name.decode() for (name,) in rows}

    def copies(self) -> list[str]:
        """Return the temporary backup files on the heads' disks."""
        return [
            name
            for machine in self.grid.heads
            for name in machine.disk.names("/data")
            if name.startswith("outgoing")
        ]

    def test_whole(self) -> None:
        """A backup contains every change acknowledged before it, and leaves no temporary files."""
        for number in range(5):
            self.put(f"/f{number}", content(2 * CHUNK, number))
        made = self.back_up()
        self.assertEqual((made.files, made.bytes, made.chunks), (5, 10 * CHUNK, 10))
        self.assertEqual(made.lineage, 1)
        path = self.folder / "backup"
        self.assertEqual(made.size, path.stat().st_size)
        self.assertEqual(self.check(path), {f"f{number}" for number in range(5)})
        self.assertEqual(self.copies(), [])
        self.assertEqual({one.name for one in self.folder.iterdir()}, {"backup", "image"})

    def test_while_changing(self) -> None:
        """A backup is a consistent snapshot, even during concurrent changes."""
        making = [self.begin(self.client.mkdir(f"/{number}")) for number in range(200)]
        self.back_up()
        for one in making:
            self.grid.wait(one)
        found = self.check(self.folder / "backup")
        self.assertEqual(found, {str(number) for number in range(len(found))})

    def test_leader_dies(self) -> None:
        """If the leader dies during a backup, the next leader makes the backup."""
        self.put("/f", b"x")
        self.grid.work_seconds = 0.05
        making = self.begin(self.operator.backup(self.folder / "backup"))
        self.until(lambda: bool(self.copies()))
        self.leader().kill()
        self.grid.wait(making)
        self.assertEqual(self.check(self.folder / "backup"), {"f"})

    def test_shorter_copy_of_another_head(self) -> None:
        """A retried backup contains no leftover data from the first attempt."""
        self.put("/f", b"x")
        pieces = backup._pieces
        tries: list[int] = []

        async def lost_once(access: ClientContext, number: int) -> AsyncIterator[bytes]:
            async for data in pieces(access, number):
                yield data
            if not tries:
                tries.append(number)
                yield bytes(1_000_000)
                raise VersionConflict("this head does not have that backup")

        self.patch(backup, "_pieces", lost_once)
        made = self.back_up()
        self.assertEqual((self.folder / "backup").stat().st_size, made.size)
        self.assertEqual(self.check(self.folder / "backup"), {"f"})

    def test_of_a_damaged_state(self) -> None:
        """If a backup finds the leader's database corrupt, the next leader makes the backup."""
        self.put("/f", b"x")
        damaged = self.leader()
        look, malformed = corruption.check_integrity, sqlite3.DatabaseError("row 1 is missing")

        def look_for_damage(database: sqlite3.Connection) -> None:
            if damaged.node is not None:
                raise malformed
            look(database)

        self.patch(backups, "check_integrity", look_for_damage)
        self.back_up()
        self.assertIsNone(damaged.node)
        self.assertEqual(self.check(self.folder / "backup"), {"f"})

    def test_not_by_a_client(self) -> None:
        """Only operators can make backups, and a refused attempt leaves no file."""
        with self.assertRaises(NotPermitted):
            self.run_(self.client.backup(self.folder / "backup"))
        self.assertEqual(list(self.folder.iterdir()), [])

    def test_cannot_be_written(self) -> None:
        """A backup to a missing local folder fails before any request is sent."""
        with self.assertRaises(NoSuchPath):
            self.run_(self.operator.backup(self.folder / "missing" / "backup"))
        self.assertEqual(self.copies(), [])

    def test_no_space_for_the_log(self) -> None:
        """A backup that would use the log's space is refused, and the old file is kept (R22)."""
        (self.folder / "backup").write_bytes(b"old")
        self.leader().disk.capacity_bytes = 100 * 1024 * 1024
        with self.assertRaises(NoSpace):
            self.back_up()
        self.assertEqual((self.folder / "backup").read_bytes(), b"old")

    def test_nobody_reads(self) -> None:
        """A backup that is requested but never downloaded is deleted after an idle timeout."""
        session = self.operator.access.session
        for _ in range(MAX_DOWNLOADS):
            self.run_(session.call(backup_pb2.BeginBackup(), backup_pb2.BackupBegun))
        self.grid.advance(1)
        self.assertEqual(len(self.copies()), MAX_DOWNLOADS)
        self.grid.advance(IDLE_SECONDS + 1)
        self.assertEqual(self.copies(), [])
        self.back_up()
