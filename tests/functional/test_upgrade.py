"""Test a rolling upgrade from the first release while old and new clients are running."""

from __future__ import annotations

import io
import os
import random
import shutil
import sqlite3
import subprocess
import sys
import tarfile
import time
from pathlib import Path

from twisted.trial.unittest import SkipTest

from filegrid.levels import LATEST, Level
from tests.functional.case import CHUNK_BYTES, RealGrid
from tests.functional.warm import warm_python

ROOT = Path(__file__).parents[2]

FIRST_RELEASE = "e4272ef"

RAISED_SECONDS = 60.0

_TABLES = ("nodes", "folders", "contents", "chunks", "trash", "voters", "heads", "servers")
_APPEND = """
import sys, filegrid
with filegrid.connect() as grid:
    with grid.open("/log", "ab") as file:
        file.write(sys.argv[1].encode())
    print(grid.read_bytes("/log").decode(), end="")
"""
_STATE = "nodes/{}/namespace.sqlite"


class Upgrade(RealGrid):
    timeout = 1800

    def setUp(self) -> None:
        super().setUp()
        self.old = self.files / "first-release"
        command = ["git", "-C", str(ROOT), "archive", FIRST_RELEASE]
        if shutil.which("git") is None:
            raise SkipTest("the first release comes from git, which is not here")
        archive = subprocess.run(command, capture_output=True)
        if archive.returncode:
            raise SkipTest(f"this checkout has no {FIRST_RELEASE}: {archive.stderr.decode()}")
        with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as files:
            files.extractall(self.old, filter="data")
        self.new_environment = self.environment
        self.old_environment = {
            **self.environment,
            "PYTHONPATH": os.pathsep.join([str(self.old), os.environ.get("PYTHONPATH", "")]),
        }

    def restart(self, node: str, *, old: bool = False) -> None:
        self.node("stop", node)
        self.environment = self.old_environment if old else self.new_environment
        self.node("start", node)
        self.environment = self.new_environment

    def client(self, environment: dict[str, str], folder: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [sys.executable, str(ROOT / "tests/functional/busy_client.py"), folder],
            env=environment,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def append(self, environment: dict[str, str], text: str) -> str:
        """Append `text` to the log file, and return the contents that the same client then
        reads.
        """
        command = [warm_python(environment.get("PYTHONPATH", "")), "-c", _APPEND, text]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def read(self, head: str, query: str) -> list[tuple[object, ...]]:
        database = sqlite3.connect(self.home / _STATE.format(head))
        try:
            return database.execute(query).fetchall()
        finally:
            database.close()

    def level(self, head: str) -> int:
        rows = self.read(head, "SELECT value FROM meta WHERE key = 'level'")
        return int(str(rows[0][0])) if rows else Level.FIRST

    def test_node_by_node(self) -> None:
        """A rolling upgrade causes no client errors or data loss, and all heads agree afterwards.

        The log's feature level rises only after the last head is upgraded.
        """
        self.environment = self.old_environment
        self.filegrid(
            *("up", "--home", str(self.home), "--chunk-servers", "4", "--health", "1"),
            *("--set", f"grid.chunk_bytes={CHUNK_BYTES}"),
        )
        self.environment = self.new_environment
        clients = [
            self.client(self.old_environment, "/old"),
            self.client(self.new_environment, "/new"),
        ]
        heads = ["head-1", "head-2", "head-3"]
        nodes = [*heads, "health-1", "chunk-1", "chunk-2", "chunk-3", "chunk-4"]
        random.shuffle(nodes)
        print("order:", *nodes)
        last = next(node for node in reversed(nodes) if node in heads)
        first = next(node for node in nodes if node in heads)
        for node in nodes:
            if node == last:
                self.restart(first, old=True)  # a downgrade is still possible
                self.assertEqual([self.level(head) for head in heads], [Level.FIRST] * 3)
                self.restart(first)
            self.restart(node)
            time.sleep(2.0)
            for client in clients:
                self.assertIsNone(client.poll(), f"after {node}")
        deadline_at = time.monotonic() + RAISED_SECONDS
        while {self.level(head) for head in heads} != {LATEST}:
            self.assertLess(time.monotonic(), deadline_at)
            time.sleep(0.5)
        for client in clients:
            said, error = client.communicate("", timeout=120)
            self.assertEqual(client.returncode, 0, error)
            print("client:", said.strip())
        # Old clients can also read data that needs the new log level.
        self.assertEqual(self.append(self.new_environment, "new,"), "new,")
        self.assertEqual(self.append(self.new_environment, "new,"), "new,new,")
        self.assertEqual(self.append(self.old_environment, "old,"), "new,new,old,")
        self.assertEqual(self.append(self.new_environment, "new"), "new,new,old,new")
        self.until_clean(60)
        self.node("stop", "health-1")
        time.sleep(1.0)
        self.filegrid("down", "--home", str(self.home))
        for table in _TABLES:
            rows = [sorted(self.read(head, f"SELECT * FROM {table}"), key=repr) for head in heads]
            self.assertEqual(rows[0], rows[1], table)
            self.assertEqual(rows[0], rows[2], table)
        self.environment = self.old_environment
        # a downgrade is now refused
        self.filegrid("start", "head-1", "--home", str(self.home), code=5)
