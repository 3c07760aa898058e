"""Tests for managing the processes of a local grid, with small scripts in place of twistd."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.deploy.local_grid import LocalGrid
from filegrid.deploy.local_home import Home, Shape, save_home
from filegrid.errors import DeadlineExceeded, InvalidRequest, Unavailable

SHAPE = Shape(heads=1, health=0, chunk_servers=2)

FAILS = """
import sys
print("filegrid-chunk: 127.0.0.1:7: cannot listen here; change node.listen", file=sys.stderr)
print("An error has occurred: b'filegrid.start.StartFailed: filegrid-chunk: 127.0'")
sys.exit(1)
"""

LOGS = """
import sys
log = sys.argv[sys.argv.index("--logfile") + 1]
with open(log, "a") as file:
    file.write("2026-01-01 [filegrid.start#critical] filegrid-chunk: disk: no space\\n")
sys.exit(1)
"""

RECORDS = """
import sys
with open("arguments", "a") as file:
    file.write(" ".join(sys.argv[1:]) + "\\n")
"""


class GridTest(SynchronousTestCase):
    """Base class with a home that has no certificates, since no real node is started."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).resolve()
        for name in ("run", "log", "nodes", "etc"):
            (self.folder / name).mkdir(parents=True)
        nodes = SHAPE.nodes()
        save_home(self.folder, Home(shape=SHAPE, ports=dict.fromkeys(nodes, 1)))

    def grid(self, script: str = "") -> LocalGrid:
        return LocalGrid(self.folder, [sys.executable, "-S", "-c", script])

    def process(self, *arguments: str, script: str = "") -> subprocess.Popen[bytes]:
        """Start a process that prints a line once it is set up, and then sleeps."""
        command = f"{script}\nprint(flush=True)\nimport time\ntime.sleep(60)"
        process = subprocess.Popen(
            [sys.executable, "-S", "-c", command, *arguments], stdout=subprocess.PIPE
        )
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        assert process.stdout is not None
        process.stdout.readline()
        return process

    def node(self, name: str, script: str = "") -> subprocess.Popen[bytes]:
        """Start a process that appears to be the node `name`."""
        file = self.folder / "run" / f"{name}.pid"
        process = self.process("--pidfile", str(file), script=script)
        file.write_text(str(process.pid))
        return process


class ProcessTests(GridTest):
    """Identifying a node's process."""

    def test_running(self) -> None:
        """A node is running if its process exists."""
        process = self.node("chunk-1")
        self.assertEqual(self.grid().pid("chunk-1"), process.pid)
        self.assertEqual(self.grid().running(), ["chunk-1"])

    def test_same_home_by_another_path(self) -> None:
        """Nodes are found when the home is reached through a symbolic link."""
        process = self.node("chunk-1")
        link = self.folder.with_name(self.folder.name + "-link")
        link.symlink_to(self.folder)
        self.assertEqual(LocalGrid(link).pid("chunk-1"), process.pid)

    def test_reused_pid(self) -> None:
        """An unrelated process that has reused a node's PID is never signalled."""
        stranger = self.process("--pidfile", "/elsewhere/run/chunk-1.pid")
        (self.folder / "run" / "chunk-1.pid").write_text(str(stranger.pid))
        grid = self.grid()
        self.assertIsNone(grid.pid("chunk-1"))
        grid.stop("chunk-1")
        grid.kill("chunk-1")
        grid.down()
        self.assertIsNone(stranger.poll())

    def test_damaged_pid_file(self) -> None:
        """A PID file that is malformed or names no process means that the node is down."""
        for text in ("", "many", "999999999"):
            (self.folder / "run" / "chunk-1.pid").write_text(text)
            self.assertIsNone(self.grid().pid("chunk-1"))

    def test_unknown_node(self) -> None:
        """The error for an unknown node suggests the closest name."""
        error = self.assertRaises(InvalidRequest, self.grid().kill, "chunk1")
        self.assertIn("did you mean chunk-1?", str(error))


class StopTests(GridTest):
    """Stopping nodes."""

    def test_stop(self) -> None:
        """``stop`` terminates a node with SIGTERM, even a suspended one, and removes its PID
        file.
        """
        process = self.node("chunk-1")
        os.kill(process.pid, signal.SIGSTOP)
        self.grid().stop("chunk-1")
        self.assertEqual(process.wait(), -signal.SIGTERM)
        self.assertFalse((self.folder / "run" / "chunk-1.pid").exists())
        self.grid().stop("chunk-1")

    def test_ignores_sigterm(self) -> None:
        """``stop`` times out if a node ignores SIGTERM, and ``kill`` then ends the node."""
        process = self.node("chunk-1", "import signal; signal.signal(signal.SIGTERM, lambda *_: 0)")
        stop = self.grid().stop
        error = self.assertRaises(DeadlineExceeded, stop, "chunk-1", timeout_seconds=0.1)
        self.assertIn("filegrid kill chunk-1", str(error))
        self.grid().kill("chunk-1")
        self.assertEqual(process.wait(), -signal.SIGKILL)

    def test_down(self) -> None:
        """``down`` stops every node and is idempotent."""
        processes = [self.node(name) for name in SHAPE.nodes()]
        self.grid().down()
        self.assertEqual([p.wait() for p in processes], [-signal.SIGTERM] * 3)
        self.grid().down()


class StartTests(GridTest):
    """Starting nodes and reporting failed starts."""

    def arguments(self) -> list[str]:
        return (self.folder / "run" / "arguments").read_text().splitlines()

    def test_printed_reason(self) -> None:
        """The error quotes the service's own message, not twistd's."""
        grid = self.grid(FAILS)
        (self.folder / "log" / "chunk-1.log").write_text("an old story\n")
        error = self.assertRaises(Unavailable, grid.start, "chunk-1")
        self.assertEqual(
            str(error),
            "chunk-1: did not start: 127.0.0.1:7: cannot listen here; change node.listen",
        )
        self.assertIn(error, grid.failures())  # even if the grid can run without this node

    def test_logged_reason(self) -> None:
        """If the service printed nothing, the reason comes from the log lines of this start."""
        (self.folder / "log" / "chunk-1.log").write_text("filegrid-chunk: an old story\n")
        error = self.assertRaises(Unavailable, self.grid(LOGS).start, "chunk-1")
        self.assertIn("did not start: disk: no space", str(error))

    def test_silent(self) -> None:
        """If a start fails without any message, the error names the log file."""
        error = self.assertRaises(Unavailable, self.grid("raise SystemExit(1)").start, "chunk-1")
        self.assertIn(f"no error message was logged; see {self.folder}/log/chunk-1.log", str(error))

    def test_arguments(self) -> None:
        """A node is started with its PID file, log and settings, and a running node is skipped."""
        self.node("chunk-2")
        self.grid(RECORDS).start("chunk-1", "chunk-2")
        home = self.folder
        self.assertEqual(
            self.arguments(),
            [
                f"--pidfile {home}/run/chunk-1.pid --logfile {home}/log/chunk-1.log --umask 077"
                f" filegrid-chunk --config {home}/etc/chunk-1.toml --create"
            ],
        )

    def creates(self) -> list[bool]:
        return [line.endswith(" --create") for line in self.arguments()]

    def test_creates_once(self) -> None:
        """The first head gets ``--create`` only until the grid has been ready once (R1)."""
        grid = self.grid(RECORDS)
        grid.start("head-1")
        grid.wait_ready(lambda: None)
        grid.start("head-1")
        self.assertEqual(self.creates(), [True, False])
        self.assertTrue(grid.home.created)

    def test_creates_after_failure(self) -> None:
        """After a failed first start, ``--create`` is passed again even if files were left
        behind.
        """
        self.assertRaises(Unavailable, self.grid("raise SystemExit(1)").start, "head-1")
        (self.folder / "nodes" / "head-1" / "log").mkdir(parents=True)
        self.grid(RECORDS).start("head-1")
        self.assertEqual(self.creates(), [True])

    def test_chunk_server_without_folder(self) -> None:
        """A chunk server gets ``--create`` only if its data folder is missing."""
        grid = self.grid(RECORDS)
        grid.start("chunk-1")
        (self.folder / "nodes" / "chunk-1" / "chunks").mkdir(parents=True)
        grid.start("chunk-1")
        self.assertEqual(self.creates(), [True, False])


class ReadyTests(GridTest):
    """Waiting until the grid accepts writes."""

    def test_ready(self) -> None:
        """``wait_ready`` polls until the check reports no problem."""
        for name in SHAPE.nodes():
            self.node(name)
        answers = ["no head", None]
        self.grid().wait_ready(lambda: answers.pop(0))
        self.assertEqual(answers, [])

    def test_died(self) -> None:
        """If a node has exited, the error quotes its last log message."""
        log = self.folder / "log" / "head-1.log"
        log.write_text("[filegrid.start#critical] filegrid-head: the folder is of another grid\n")
        error = self.assertRaises(Unavailable, self.grid().wait_ready, lambda: "no head")
        self.assertEqual(str(error), "head-1: did not start: the folder is of another grid")

    def test_timeout(self) -> None:
        """The timeout error gives the last reason why the grid was not ready."""
        for name in SHAPE.nodes():
            self.node(name)
        wait = self.grid().wait_ready
        error = self.assertRaises(DeadlineExceeded, wait, lambda: "no head", timeout_seconds=0.05)
        self.assertIn("no head", str(error))
