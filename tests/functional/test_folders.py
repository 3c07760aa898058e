"""Tests for copying local folders to a real grid and back."""

from __future__ import annotations

import json
import os
import subprocess
import time
from pathlib import Path

import filegrid
from tests.functional.case import CHUNK_BYTES, COMMAND, MIB, RealGrid

OLD = 1_000_000_000

STAT = "find . -mindepth 1 -printf '%P %M %T@ %l\\0' | sort -z"
"""A command that prints the path, type, permissions, mtime and link target of every entry."""

SAVES_AT_ONCE = (
    "from filegrid.client.write import resumable; resumable.MIN_CHECKPOINT_SECONDS = 0; "
)
"""Code that disables the checkpoint interval, so that a fast upload still saves progress."""


class Folders(RealGrid):
    def fill(self) -> None:
        for number in range(30):
            folder = self.files / f"d{number % 3}"
            folder.mkdir(exist_ok=True)
            (folder / f"f{number}").write_bytes(os.urandom(number * 1000))
        self.make_file("large", 3 * MIB)
        (self.files / "d0" / "f0").chmod(0o600)
        (self.files / "d1" / "f1").chmod(0o555)
        (self.files / "empty").mkdir(mode=0o700)
        (self.files / "odd \n\t\u00e9\u202e").write_bytes(b"odd")
        (self.files / "-r").write_bytes(b"an option")
        (self.files / "inside").symlink_to("d0/f3")
        (self.files / "folder").symlink_to("d1")
        (self.files / "dangling").symlink_to("no such")
        for path in [*self.files.rglob("*"), self.files]:
            os.utime(path, (OLD, OLD), follow_symlinks=False)

    def looks(self, folder: Path) -> bytes:
        return subprocess.run(STAT, shell=True, cwd=folder, capture_output=True, check=True).stdout

    def test_round_trip(self) -> None:
        """A folder round-trips with identical contents and attributes.

        A second run transfers nothing, and a run after a killed download completes it.
        """
        self.up()
        self.fill()
        self.filegrid("put", "-r", str(self.files), "/copy")
        back = self.files.with_name("back")
        self.filegrid("get", "-r", "/copy", str(back))
        subprocess.run(["diff", "-r", "--no-dereference", self.files, back], check=True)
        self.assertEqual(self.looks(back), self.looks(self.files))
        self.assertEqual(back.stat().st_mtime, OLD)

        version = self.version_of("/copy/large")
        self.filegrid("put", "-r", str(self.files), "/copy")
        self.filegrid("put", "-r", "--force", str(self.files), "/copy")
        self.assertEqual(self.version_of("/copy/large"), version)
        self.assertEqual(self.filegrid("trash", "ls", "--json"), "[]\n")
        self.filegrid("get", "-r", "/copy", str(back))

        self.make_file("larger", 16 * MIB)
        self.filegrid("put", "-r", str(self.files), "/copy")
        getting = self.begin("get", "-r", "/copy", str(back))
        deadline_at = time.monotonic() + 60
        while not [*back.glob(".larger.*")]:
            self.assertLess(time.monotonic(), deadline_at, "nothing is downloaded")
        getting.kill()
        getting.communicate()
        self.filegrid("put", "-r", str(back), "/copy")
        self.assertNotIn("filegrid-part", self.filegrid("ls", "-R", "/copy"))
        self.filegrid("get", "-r", "/copy", str(back))
        self.assertSame(back / "larger", self.files / "larger")

    def version_of(self, path: str) -> int:
        """Return the file's version, which unlike other `stat` fields is unaffected by
        scrubbing.
        """
        return int(json.loads(self.filegrid("stat", path, "--json"))["version"])

    def chunk_ids(self, path: str) -> list[str]:
        return [one["id"] for one in json.loads(self.filegrid("stat", path, "--json"))["chunks"]]

    def test_killed(self) -> None:
        """A killed upload of a large file resumes without resending its saved chunks."""
        self.up()
        self.make_file("large", 64 * CHUNK_BYTES + 1)
        command = ["-c", SAVES_AT_ONCE + COMMAND[1], "sync", str(self.files), "grid:/copy"]
        with filegrid.connect(self.home / "grid.toml") as grid:
            grid.mkdir("/copy")
            with subprocess.Popen([self.python(), *command], env=self.environment) as sending:
                deadline_at = time.monotonic() + 60
                while not (found := [*grid.listdir("/copy")]):
                    self.assertLess(time.monotonic(), deadline_at, "nothing is saved")
                sending.kill()
            found = [*grid.listdir("/copy")]
        self.assertIn("filegrid-part", found[0].name)
        saved = self.chunk_ids(found[0].path)
        self.filegrid("sync", str(self.files), "grid:/copy")
        self.assertEqual(self.chunk_ids("/copy/large")[: len(saved)], saved)
        self.assertEqual(self.filegrid("ls", "/copy").split(), ["large"])
        self.filegrid("get", "/copy/large", str(self.files / "back"))
        self.assertSame(self.files / "back", self.files / "large")
