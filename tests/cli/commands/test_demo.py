"""Tests for the demo that need no grid: cleanup, fault timing and output."""

from __future__ import annotations

import io
import tempfile
import threading
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from unittest.mock import Mock

from rich.console import Console
from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.commands import demo
from filegrid.cli.commands.demo import _Demo
from filegrid.cli.main import run
from filegrid.deploy import local_grid
from filegrid.deploy.local_grid import LocalGrid
from filegrid.errors import DeadlineExceeded, NoSpace, Unavailable


class CleanUpTests(SynchronousTestCase):
    """The demo removes its folder however it ends."""

    def ends(self, error: BaseException) -> tuple[int, str]:
        """Return the exit code and output of a demo whose nodes raise `error` on start."""
        folder = Path(self.mktemp())
        folder.mkdir()
        self.patch(tempfile, "tempdir", str(folder))

        def start(_: LocalGrid, *names: str) -> None:
            self.assertEqual(names[:2], ("head-1", "head-2"))
            raise error

        self.patch(local_grid.LocalGrid, "start", start)
        out = io.StringIO()
        with redirect_stdout(out), redirect_stderr(out):
            code = run(["demo"])
        self.assertEqual(list(folder.iterdir()), [])
        return code, out.getvalue()

    def test_failure(self) -> None:
        """A failed demo prints a one-line error and removes its folder."""
        code, said = self.ends(Unavailable("did not start: port taken", "chunk-1"))
        self.assertEqual(code, 5)
        self.assertIn("filegrid: chunk-1: did not start: port taken", said)
        self.assertNotIn("Done", said)

    def test_interrupted(self) -> None:
        """A demo interrupted by Ctrl-C exits with 130 and removes its folder."""
        self.assertEqual(self.ends(KeyboardInterrupt())[0], 130)


class FaultTimingTests(SynchronousTestCase):
    """Fault injection during a transfer."""

    def demo(self) -> _Demo:
        return _Demo(Console(file=io.StringIO()), LocalGrid("nowhere"), Path("nowhere"))

    def test_at_the_same_time(self) -> None:
        """The fault is injected while the transfer is running."""
        struck = threading.Event()
        seen: list[bool] = []
        self.demo()._run_with_fault(lambda: seen.append(struck.wait(5)), struck.set)
        self.assertEqual(seen, [True])

    def test_transfer_fails(self) -> None:
        """An error in the transfer propagates to the demo."""

        def transfer() -> None:
            raise NoSpace("full")

        self.assertRaises(NoSpace, self.demo()._run_with_fault, transfer, lambda: None)


class ReportTests(SynchronousTestCase):
    """The facts that the demo prints."""

    def setUp(self) -> None:
        self.demo = _Demo(Console(file=io.StringIO()), LocalGrid("nowhere"), Path(self.mktemp()))

    def test_waits_for_new_leader(self) -> None:
        client = Mock()
        client.status.side_effect = [{"leader": name} for name in ("head-1", None, "head-2")]
        self.assertEqual(self.demo._leader(client, other_than="head-1"), "head-2")

    def test_no_leader(self) -> None:
        self.patch(demo, "_TIMEOUT_SECONDS", 0)
        client = Mock(status=lambda: {"leader": None})
        self.assertRaises(DeadlineExceeded, self.demo._leader, client)

    def test_makes_its_own_files(self) -> None:
        """The demo generates its files, because the stand-alone executable has no source files to
        upload.
        """
        self.patch(demo, "_BIG_BYTES", 0)
        self.demo._local.mkdir(parents=True)
        _, small = self.demo._make_files()
        self.assertEqual([file.parent for file in small], [self.demo._local] * 40)
        self.assertTrue(all(file.stat().st_size for file in small))
