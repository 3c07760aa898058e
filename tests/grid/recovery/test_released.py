"""Test that this release opens data folders and backups written by earlier releases."""

from __future__ import annotations

import sqlite3
import tarfile
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import cast

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.grid import GridClient
from filegrid.formats import STATE, STATE_OF_FIRST_LEVEL
from filegrid.head.recovery.lineage import open_image
from filegrid.levels import Level
from filegrid.model import Role
from filegrid.simulation.grid import SimulatedGrid
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import RealDisk
from tests.released.make import APPENDED, FILES

RELEASED = Path(__file__).parents[2] / "released"

CHUNK_BYTES = 2 * 1024 * 1024


class Released(SynchronousTestCase):
    """Simulated hosts with real disks, which hold the data folders of an earlier release."""

    def start(self, folder: Path) -> None:
        """Start all nodes from their existing data folders."""
        grid_id = (folder / "grid_id").read_text()
        self.grid = SimulatedGrid(heads=3, health=1, chunk_servers=3, chunk_bytes=CHUNK_BYTES)
        for machine in self.grid.machines:
            node = replace(machine.settings.node, data=folder / machine.name)
            machine.settings = replace(machine.settings, node=node)
            machine.identity = replace(machine.identity, grid_id=grid_id)
            machine.disk = cast(SimulatedDisk, RealDisk())
            machine._born = True  # do not initialize the data folder
        self.grid.start()
        runtime, identity = self.grid.client_runtime("ann", Role.OPERATOR)
        identity = replace(identity, grid_id=grid_id)
        runtime = self.grid.runtime(identity, cast(SimulatedDisk, RealDisk()))
        self.client = GridClient(runtime, identity, [*self.grid.head_addresses])

    def stop(self) -> None:
        self.grid.run(self.client.close())
        self.grid.stop()

    def check(self, files: dict[str, bytes]) -> None:
        for path, data in files.items():
            self.assertEqual(self.grid.run(self.client.read_bytes(path)), data, path)

    async def restore_all(self) -> None:
        for one in [one async for one in self.client.list_trash()]:
            await self.client.restore(one.id)

    def unpacked(self, release: str) -> Path:
        top = Path(self.mktemp()).resolve()
        with tarfile.open(RELEASED / f"{release}.tar.xz") as archive:
            archive.extractall(top, filter="data")
        return top / "nodes"

    def version(self, state: Path) -> int:
        with closing(sqlite3.connect(state)) as database:
            (version,) = database.execute("PRAGMA user_version").fetchone()
            return int(version)

    def test_first_release(self) -> None:
        """Data folders of release 0.1.0 open, accept changes and are migrated."""
        self.check_upgrade(self.unpacked("0.1.0"), STATE_OF_FIRST_LEVEL)

    def test_second_release(self) -> None:
        """Data folders of release 0.2.0 open with their inline files, grants and share links."""
        folder = self.unpacked("0.2.0")
        self.check_upgrade(folder, STATE_OF_FIRST_LEVEL + Level.INLINE - Level.FIRST)
        self.start(folder)
        self.check({"/log": b"".join(APPENDED), "/copy": FILES["/large"], "/inline": b"inline"})
        stat = self.grid.run(self.client.stat("/inline"))
        self.assertEqual((stat.content_type, stat.metadata), ("text/plain", {"by": "ann"}))
        (grant,) = self.grid.run(self.client.grants("/notes"))
        (share,) = self.grid.run(self.client.shares())
        self.assertEqual((grant.who, share.path), ("bob", "/notes"))
        self.stop()

    def check_upgrade(self, folder: Path, old_version: int) -> None:
        """Assert that files can be read and changed, survive a restart, and that the state
        migrates.
        """
        states = [folder / f"head-{number}" / "namespace.sqlite" for number in (1, 2, 3)]
        self.assertEqual({self.version(state) for state in states}, {old_version})
        self.start(folder)
        self.check(FILES)
        self.assertEqual(self.grid.run(self.client.stat("/notes/small")).replication, 2)
        self.grid.run(self.restore_all())
        self.grid.run(self.client.write_bytes("/notes/small", b"changed", overwrite=True))
        self.grid.run(self.client.rename("/large", "/larger"))
        self.grid.advance(5)
        self.stop()
        self.start(folder)
        changed = {
            "/notes/small": b"changed",
            "/notes/renamed": FILES["/notes/renamed"],
            "/larger": FILES["/large"],
            "/in-the-trash": b"restore me",
        }
        self.check(changed)
        self.stop()
        self.assertEqual({self.version(state) for state in states}, {STATE.newest})

    def test_backup_of_first_release(self) -> None:
        """A backup made by release 0.1.0 opens and lists its files."""
        self.check_backup(self.unpacked("0.1.0") / "backup")

    def test_backup_of_second_release(self) -> None:
        """A backup made by release 0.2.0 opens and lists its files."""
        self.check_backup(self.unpacked("0.2.0") / "backup")

    def check_backup(self, path: Path) -> None:
        """Assert that a backup opens and lists the expected files."""
        disk = RealDisk()
        with closing(disk.open(str(path))) as file:
            database = open_image(
                disk, f"{path}.state", lambda size, at: file.pread(size, 4096 + at)
            )
        with closing(database):
            names = {name for (name,) in database.execute("SELECT name FROM nodes")}
        self.assertLessEqual({b"large", b"notes", b"empty"}, names)
