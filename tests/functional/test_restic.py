"""Test restic, if it is installed, against a grid whose nodes fail during the backups."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from twisted.trial.unittest import SkipTest

from filegrid.deploy.environment import read_environment
from tests.functional.case import MIB, RealGrid

RESTIC = shutil.which("restic")


class Backups(RealGrid):
    def restic(self, *arguments: str) -> subprocess.Popen[str]:
        known = read_environment(self.home)
        environment = {**os.environ, **known, "RESTIC_PASSWORD": "secret"}
        environment["RESTIC_REPOSITORY"] = f"s3:{known['AWS_ENDPOINT_URL']}/backups"
        environment["RESTIC_CACHE_DIR"] = str(self.files / "cache")
        return subprocess.Popen(
            [str(RESTIC), "--cacert", known["AWS_CA_BUNDLE"], *arguments],
            env=environment,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def ends_well(self, process: subprocess.Popen[str]) -> None:
        out, _ = process.communicate(timeout=120)
        self.assertEqual(process.returncode, 0, out)

    def test_while_nodes_die(self) -> None:
        """Backup, prune and restore succeed although a chunk server and the leader are killed."""
        if RESTIC is None:
            raise SkipTest("there is no restic")
        self.filegrid("up", "--home", str(self.home), "--health", "0", "--chunk-servers", "4")
        source = self.files / "source"
        source.mkdir()
        for number in range(8):
            shutil.move(self.make_file(f"{number}", 4 * MIB + number), source)
        self.ends_well(self.restic("init"))
        backup = self.restic("backup", str(source))
        self.node("kill", "chunk-2")
        self.ends_well(backup)
        (source / "0").unlink()
        self.ends_well(self.restic("backup", str(source)))
        thinned = self.restic("forget", "--keep-last", "1", "--prune")
        self.node("kill", self.status()["leader"])
        self.ends_well(thinned)
        self.ends_well(self.restic("check", "--read-data"))
        target = self.files / "target"
        self.ends_well(self.restic("restore", "latest", "--target", str(target)))
        restored = Path(f"{target}{source}")
        self.assertEqual(len(list(restored.iterdir())), 7)
        for file in source.iterdir():
            self.assertSame(file, restored / file.name)
