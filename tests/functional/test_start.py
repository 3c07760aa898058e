"""Tests for startup errors under a real twistd, and for a local grid of stub services."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.deploy.local_grid import LocalGrid
from filegrid.deploy.local_home import Shape
from filegrid.errors import Unavailable
from filegrid.model import Address
from filegrid.start import check_port

TWISTD = """
import sys, types
import filegrid.head, filegrid.chunk
from twisted.application.service import Service
from filegrid.errors import WrongGrid, Unavailable
from filegrid.service.options import ServiceOptions
from filegrid.start import fail_start

class Dummy(Service):
    def __init__(self, options): self.data = options.settings().node.data
    def startService(self):
        from twisted.internet import reactor
        fault = self.data.name.partition(".")[2]
        if fault == "bug": raise KeyError("oops")
        if fault == "foreign": raise WrongGrid("is of another grid", str(self.data))
        if fault == "late":
            reactor.callLater(0, fail_start, reactor, "filegrid-head", Unavailable("hangs", "disk"))

class Head(ServiceOptions):
    role = "head"
    optFlags = [["create", None, ""]]

class Chunk(ServiceOptions):
    role = "chunk"
    optFlags = [["create", None, ""]]

for package, options in ((filegrid.head, Head), (filegrid.chunk, Chunk)):
    plugin = types.ModuleType(package.__name__ + ".plugin")
    plugin.Options, plugin.make_service = options, Dummy
    package.plugin = sys.modules[plugin.__name__] = plugin
from twisted.scripts.twistd import run
run()
"""
"""A twistd with stub services that fail according to the name of their data folder."""

HEAD = """
[node]
name = "head-1"
data = "data.{fault}"
listen = "127.0.0.1:7000"
heads = ["127.0.0.1:7000"]
[tls]
certificate = "head-1.pem"
authority = "ca.pem"
"""


class Twistd(SynchronousTestCase):
    """Base class with a folder in which to start services."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).resolve()
        self.folder.mkdir(parents=True)

    def twistd(self, *options: str, fault: str, flags: tuple[str, ...] = ()) -> tuple[int, str]:
        (self.folder / "head.toml").write_text(HEAD.format(fault=fault))
        command = [sys.executable, "-c", TWISTD, *options, "filegrid-head", "--config", "head.toml"]
        done = subprocess.run(
            [*command, *flags], cwd=self.folder, capture_output=True, text=True, timeout=30
        )
        return done.returncode, done.stderr


class TwistdTests(Twistd):
    """Tests that a failed start prints one line and exits with a nonzero code."""

    def test_settings(self) -> None:
        """Invalid settings are reported before twistd daemonizes."""
        code, said = self.twistd(fault="", flags=("--grid-replication", "0"))
        self.assertEqual(code, 1)
        self.assertEqual(said.count("\n"), 1, said)
        self.assertTrue(
            said.startswith("filegrid-head: command line: grid.replication: invalid value 0"), said
        )

    def test_start_fails(self) -> None:
        """An error in startService is printed as one line and also logged."""
        code, said = self.twistd("-n", "--logfile", "log", fault="foreign")
        line = f"filegrid-head: {self.folder}/data.foreign: is of another grid\n"
        self.assertEqual((code, said), (1, line))
        self.assertIn(line, (self.folder / "log").read_text())
        self.assertFalse((self.folder / "twistd.pid").exists())

    def test_start_fails_in_the_background(self) -> None:
        """The error reaches the terminal even after twistd has daemonized."""
        code, said = self.twistd(fault="foreign")
        self.assertEqual(code, 1)
        self.assertTrue(said.startswith(f"filegrid-head: {self.folder}/data.foreign: is of"), said)

    def test_failure_after_reactor_starts(self) -> None:
        """A startup failure after the reactor starts shuts twistd down cleanly with exit code 1."""
        code, said = self.twistd("-n", "--logfile", "log", fault="late")
        self.assertEqual((code, said), (1, "filegrid-head: disk: hangs\n"))
        self.assertIn("Server Shut Down", (self.folder / "log").read_text())

    def test_bug(self) -> None:
        """An unexpected exception prints one line, and its traceback is logged."""
        code, said = self.twistd("-n", "--logfile", "log", fault="bug")
        self.assertEqual((code, said.count("\n")), (1, 1), said)
        self.assertIn("Traceback", (self.folder / "log").read_text())


class PidFileTests(Twistd):
    """Tests that a stale pid file does not prevent a service from starting."""

    def start(self, *options: str) -> None:
        self.assertEqual(self.twistd(*options, fault=""), (0, ""))

    def end(self, name: str) -> None:
        """Kill the process with SIGKILL, which leaves its pid file behind."""
        with contextlib.suppress(FileNotFoundError):
            os.kill(int((self.folder / name).read_text()), signal.SIGKILL)

    def test_reused_pid(self) -> None:
        """A service starts even if the recorded pid has been reused, as in a container."""
        self.addCleanup(self.end, "twistd.pid")
        (self.folder / "twistd.pid").write_text(str(os.getpid()))
        self.start()
        self.end("twistd.pid")
        self.start()

    def test_another_twistd(self) -> None:
        """A service starts even if the recorded pid now belongs to another twistd service."""
        other, pid_file = self.folder / "other.pid", self.folder / "twistd.pid"
        self.addCleanup(self.end, "other.pid")
        self.addCleanup(self.end, "twistd.pid")
        self.start("--pidfile", "other.pid")
        shutil.copy(other, pid_file)
        os.utime(pid_file, (0, 0))
        self.start()
        self.assertNotEqual(pid_file.read_text(), other.read_text())

    def test_two_in_one_folder(self) -> None:
        """A second service names its pid and log files after its node, and leaves the first's
        alone.
        """
        self.addCleanup(self.end, "twistd.pid")
        self.addCleanup(self.end, "head-1.pid")
        self.start()
        first = (self.folder / "twistd.pid").read_text()
        self.start()
        self.assertEqual((self.folder / "twistd.pid").read_text(), first)
        self.assertNotEqual((self.folder / "head-1.pid").read_text(), first)
        self.assertTrue((self.folder / "head-1.log").exists())


class PortTests(SynchronousTestCase):
    """Tests for `check_port`."""

    def test_port_in_use(self) -> None:
        """A port in use raises an error that includes its address; a free port does not."""
        with socket.create_server(("127.0.0.1", 0)) as server:
            taken = Address("127.0.0.1", server.getsockname()[1])
            error = self.assertRaises(Unavailable, check_port, taken)
            self.assertIn(
                f"{taken}: cannot listen on this address (Address already in use)", str(error)
            )
        check_port(taken)


class LocalGridTests(SynchronousTestCase):
    """Tests for a local grid of processes."""

    def test_lifecycle(self) -> None:
        """A local grid can be created, started and stopped, and a killed node restarted."""
        grid = LocalGrid(self.mktemp(), [sys.executable, "-c", TWISTD])
        grid.make(Shape(heads=1, health=0, chunk_servers=1))
        for name in grid.nodes:
            self.addCleanup(grid.kill, name)
        grid.start(*grid.nodes)
        self.assertEqual(grid.running(), ["head-1", "chunk-1"])
        first = grid.pid("chunk-1")
        grid.kill("chunk-1")
        self.assertIsNone(grid.pid("chunk-1"))
        grid.start("chunk-1")
        self.assertNotEqual(grid.pid("chunk-1"), first)
        grid.down()
        self.assertEqual(grid.running(), [])
        self.assertEqual(list((grid.folder / "run").iterdir()), [])
        began_at = time.monotonic()
        grid.down()
        self.assertLess(time.monotonic() - began_at, 1)
