"""A test case with a grid of real processes, sockets and disks."""

from __future__ import annotations

import filecmp
import json
import os
import random
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

import psutil
from twisted.trial.unittest import SynchronousTestCase

from tests.functional.warm import warm_python

CHUNK_BYTES = 1024 * 1024
MIB = 1024 * 1024

COMMAND = ("-c", "from filegrid.cli.main import main; main()")
FILEGRID = (sys.executable, *COMMAND)


def _kill_nodes(folder: Path) -> None:
    """Kill the nodes that are still running in any grid under `folder`."""
    for pid_file in folder.rglob("*.pid"):
        with suppress(ValueError, psutil.NoSuchProcess):
            process = psutil.Process(int(pid_file.read_text()))
            if str(pid_file) in process.cmdline():  # the process id may have been reused
                process.kill()


class RealGrid(SynchronousTestCase):
    """Base class for scenario tests on a real grid, in which each step builds on the last."""

    timeout = 240

    starts_cold = False
    """Whether commands and nodes start in a fresh interpreter, as they do for users."""

    def setUp(self) -> None:
        self.home = Path(self.mktemp()).resolve()
        self.files = Path(self.mktemp()).resolve()
        self.files.mkdir()
        self.environment = {**os.environ, "FILEGRID_GRID": str(self.home / "grid.toml")}
        self.addCleanup(_kill_nodes, self.home.parents[1])  # the parent of all this test's folders

    def tearDown(self) -> None:
        if self.home.exists():
            self.filegrid("down", "--home", str(self.home))

    def python(self) -> str:
        """Return the Python executable for a new process in this environment."""
        if self.starts_cold:
            return sys.executable
        return warm_python(self.environment.get("PYTHONPATH", ""))

    def begin(
        self, *arguments: str, stdin: int | IO[bytes] = subprocess.DEVNULL
    ) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [self.python(), *COMMAND, *arguments],
            env=self.environment,
            text=True,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def filegrid(self, *arguments: str, code: int = 0) -> str:
        """Run a command and return its output. Fail the test unless it exits with `code`."""
        process = self.begin(*arguments)
        out, err = process.communicate(timeout=120)
        self.assertEqual(process.returncode, code, f"{arguments}: {out}{err}")
        return out

    def up(self) -> None:
        self.filegrid(
            *("up", "--home", str(self.home), "--chunk-servers", "4", "--gateways", "0"),
            *("--set", f"grid.chunk_bytes={CHUNK_BYTES}"),
            *("--set", "chunk.heartbeat_seconds=0.2", "--set", "chunk.suspect_seconds=0.6"),
            *("--set", "chunk.dead_seconds=1.5"),
        )

    def node(self, verb: str, name: str) -> None:
        self.filegrid(verb, name, "--home", str(self.home))

    def status(self) -> Any:
        return json.loads(self.filegrid("status", "--json"))

    def make_file(self, name: str, size: int) -> Path:
        path = self.files / name
        path.write_bytes(random.Random(size).randbytes(size))
        return path

    def assertSame(self, path: Path, other: Path) -> None:
        self.assertTrue(filecmp.cmp(path, other, shallow=False), f"{path} is not {other}")

    def until_clean(self, seconds: float) -> None:
        deadline_at = time.monotonic() + seconds
        while True:
            process = self.begin("fsck", "--verify", "--json")
            out, err = process.communicate(timeout=120)
            if process.returncode == 0:
                return
            self.assertLess(time.monotonic(), deadline_at, f"not clean: {out}{err}")
