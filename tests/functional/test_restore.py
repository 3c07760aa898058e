"""Test the recovery of real grids whose heads are all killed and their data deleted."""

from __future__ import annotations

import json
import os
import shutil
import time
from pathlib import Path

from filegrid.deploy.local_grid import LocalGrid
from tests.functional.case import MIB, RealGrid

CHUNK = 2 * MIB
"""Large enough that each chunk has its own file, which a test can delete."""


class LostHeads(RealGrid):
    def setUp(self) -> None:
        super().setUp()
        self.new = Path(self.mktemp()).resolve()
        self.operator = ("--grid", str(self.home / "operator.toml"))

    def tearDown(self) -> None:
        if self.new.exists():
            self.filegrid("down", "--home", str(self.new))
        super().tearDown()

    def up(self, *more: str) -> None:
        self.filegrid(
            *("up", "--home", str(self.home), "--health", "0", "--chunk-servers", "3"),
            *("--gateways", "0"),
            *("--set", f"grid.chunk_bytes={CHUNK}", *more),
        )

    def lose_heads(self, *numbers: int) -> None:
        grid = LocalGrid(self.home)
        for number in numbers or (1, 2, 3):
            grid.kill(f"head-{number}")
            shutil.rmtree(self.home / "nodes" / f"head-{number}")

    def snapshot(self, top: Path | None = None) -> dict[str, int]:
        """Return the size of every file under `top`, by default the old home."""
        return {
            str(Path(folder) / name): (Path(folder) / name).stat().st_size
            for folder, _, names in os.walk(top or self.home)
            for name in names
        }

    def test_restore(self) -> None:
        """A restore recovers the files in the backup and leaves the old home unchanged."""
        self.up()
        big = self.make_file("big", 5 * CHUNK + 123)
        self.filegrid("put", str(big), "/big")
        backup = self.files / "backup"
        made = json.loads(self.filegrid("backup", str(backup), "--json", *self.operator))
        self.assertEqual((made["files"], made["bytes"]), (1, 5 * CHUNK + 123))
        self.filegrid("backup", str(self.files / "no" / "b"), *self.operator, code=3)
        self.filegrid("backup", str(self.files / "b"), code=7)
        self.filegrid("put", str(big), "/young")
        into_new = ("--home", str(self.new), "--chunk-data", str(self.home))
        self.filegrid("restore", str(backup), *into_new, code=2)  # the old grid is still running

        self.lose_heads()
        self.filegrid("down", "--home", str(self.home))
        before = self.snapshot()
        self.filegrid("restore", str(big), *into_new, code=6)
        self.filegrid("restore", str(backup), *into_new)
        self.assertEqual(self.snapshot(), before)

        self.environment["FILEGRID_GRID"] = str(self.new / "grid.toml")
        self.filegrid("up", "--home", str(self.new))
        self.until_clean(30)
        self.filegrid("get", "/big", str(self.files / "out"))
        self.assertSame(big, self.files / "out")
        self.filegrid("stat", "/young", code=3)
        self.filegrid("put", str(big), "/new")
        self.assertEqual(self.status()["grid_id"], made["grid_id"])
        said = self.filegrid("discard-unknown", "--grid", str(self.new / "operator.toml"))
        self.assertEqual(said, "6 chunks will be deleted\n")
        self.assertEqual(self.snapshot(), before)

    def test_rebuild(self) -> None:
        """A rebuild recovers files from chunks alone, and puts incomplete ones in /lost+found."""
        self.up()
        big = self.make_file("big", 5 * CHUNK + 123)
        exact = self.make_file("exact", 2 * CHUNK)
        self.filegrid("mkdir", "/d")
        self.filegrid("put", str(big), "/d/big")
        with exact.open("rb") as stream:  # the length is not known in advance
            piped = self.begin("put", "-", "/exact", stdin=stream)
            _, err = piped.communicate(timeout=120)
        self.assertEqual(piped.returncode, 0, err)
        self.filegrid("put", str(big), "/torn")
        torn = json.loads(self.filegrid("stat", "/torn", "--json"))["chunks"]
        self.lose_heads()
        self.filegrid("down", "--home", str(self.home))
        for replica in torn[2]["replicas"]:
            (self.home / "nodes" / replica["server"] / replica["file"]).unlink()

        into_new = ("--home", str(self.new), "--chunk-data", str(self.home))
        made = json.loads(self.filegrid("rebuild", *into_new, "--json"))
        self.assertEqual((made["found"], made["backup"], made["lineage"]), (2, None, 2))
        self.environment["FILEGRID_GRID"] = str(self.new / "grid.toml")
        self.filegrid("up", "--home", str(self.new))
        self.until_clean(30)
        for path, original in (("/d/big", big), ("/exact", exact)):
            self.filegrid("get", path, "--force", str(self.files / "out"))
            self.assertSame(original, self.files / "out")
        (lost,) = made["lost"]
        self.filegrid("get", f"{lost}from-chunk-00000003", str(self.files / "part"))
        self.assertEqual((self.files / "part").read_bytes(), big.read_bytes()[3 * CHUNK :])
        self.filegrid("put", str(big), "/new")

    def test_additional_disks(self) -> None:
        """A rebuild also finds the chunks on a chunk server's additional disks."""
        disk = self.files / "disk"
        self.filegrid(
            *("up", "--home", str(self.home), "--heads", "1", "--health", "0", "--gateways", "0"),
            *("--chunk-servers", "1", "--racks", "1", "--set", f"node.disks={disk}"),
            *("--set", "grid.replication=1", "--set", "grid.min_replicas=1"),
            *("--set", f"grid.chunk_bytes={CHUNK}"),
        )
        big = self.make_file("big", 12 * CHUNK)
        self.filegrid("put", str(big), "/big")
        self.filegrid("down", "--home", str(self.home))
        self.assertTrue(any((disk / "chunks").rglob("*")))
        shutil.rmtree(self.home / "nodes" / "head-1")
        before = self.snapshot(disk)
        into_new = ("--home", str(self.new), "--chunk-data", str(self.home))
        self.filegrid("restore", *into_new, code=3)  # the grid has no backup yet
        self.assertEqual(list(self.files.glob("disk-*")), [])
        made = json.loads(self.filegrid("rebuild", *into_new, "--json"))
        self.assertEqual((made["chunks"], made["found"], made["lost"]), (12, 1, []))
        self.environment["FILEGRID_GRID"] = str(self.new / "grid.toml")
        self.filegrid("up", "--home", str(self.new))
        self.filegrid("get", "/big", str(self.files / "out"))
        self.assertSame(big, self.files / "out")
        self.filegrid("put", "--force", str(self.make_file("other", MIB)), "/big")
        self.assertEqual(self.snapshot(disk), before)

    def test_one_head_left(self) -> None:
        """One surviving head's data restores every acknowledged change, without a backup."""
        self.up()
        big = self.make_file("big", CHUNK + 123)
        self.filegrid("put", str(big), "/big")
        self.filegrid("mv", "/big", "/renamed")
        time.sleep(1)  # followers learn of the commit from the leader's next message
        self.lose_heads(1, 2)
        self.filegrid("down", "--home", str(self.home))
        before = self.snapshot()
        self.filegrid("restore", "--home", str(self.new), "--chunk-data", str(self.home))
        self.assertEqual(self.snapshot(), before)
        self.environment["FILEGRID_GRID"] = str(self.new / "grid.toml")
        self.filegrid("up", "--home", str(self.new))
        self.until_clean(30)
        self.assertEqual(self.filegrid("ls", "/"), "renamed\n")
        self.filegrid("get", "/renamed", str(self.files / "out"))
        self.assertSame(big, self.files / "out")

    def test_damaged_log(self) -> None:
        """If the only head's log is corrupt, the error says to keep it, and a restore recovers all
        names.
        """
        self.up("--heads", "1", "--chunk-servers", "1", "--set", "grid.replication=1")
        big = self.make_file("big", CHUNK + 123)
        self.filegrid("put", str(big), "/big")
        self.filegrid("mv", "/big", "/renamed")
        LocalGrid(self.home).kill("head-1")
        log = min((self.home / "nodes" / "head-1" / "log").iterdir())  # there may be several
        data = bytearray(log.read_bytes())
        data[100] ^= 1
        log.write_bytes(data)
        started = self.begin("up", "--home", str(self.home))
        _, said = started.communicate(timeout=120)
        self.assertNotEqual(started.returncode, 0)
        self.assertIn("the log is damaged", said)
        self.assertIn("keep the folder", said)
        self.filegrid("down", "--home", str(self.home))
        self.filegrid("restore", "--home", str(self.new), "--chunk-data", str(self.home))
        self.environment["FILEGRID_GRID"] = str(self.new / "grid.toml")
        self.filegrid("up", "--home", str(self.new))
        self.filegrid("get", "/renamed", str(self.files / "out"))
        self.assertSame(big, self.files / "out")

    def test_backup_stored_in_grid(self) -> None:
        """The namespace can be restored from the latest backup stored on the chunk servers."""
        self.up("--set", "backup.interval_seconds=2")
        big = self.make_file("big", CHUNK + 123)
        self.filegrid("put", str(big), "/big")
        self.filegrid("mv", "/big", "/renamed")  # chunks do not record renames
        self.filegrid("mkdir", "/empty")
        known = self.status()["backups"]["kept"]
        deadline_at = time.monotonic() + 30
        while self.status()["backups"]["kept"] < known + 2:
            self.assertLess(time.monotonic(), deadline_at)
        self.lose_heads()
        self.filegrid("down", "--home", str(self.home))
        before = self.snapshot()
        second = self.new.with_name("rebuilt")
        self.filegrid("restore", "--home", str(self.new), "--chunk-data", str(self.home))
        rebuilt = json.loads(
            self.filegrid(
                "rebuild", "--home", str(second), "--chunk-data", str(self.home), "--json"
            )
        )
        self.assertEqual(self.snapshot(), before)
        self.assertEqual((rebuilt["backup"]["files"], rebuilt["lost"]), (1, []))
        self.environment["FILEGRID_GRID"] = str(self.new / "grid.toml")
        self.filegrid("up", "--home", str(self.new))
        self.until_clean(30)
        self.filegrid("get", "/renamed", str(self.files / "out"))
        self.assertSame(big, self.files / "out")
        self.assertEqual(self.filegrid("ls", "/"), "empty\nrenamed\n")
