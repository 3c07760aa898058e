"""Tests for the command's entry point: exit codes, one-line errors and shared options."""

from __future__ import annotations

import io
import json
import os
import shlex
import subprocess
import sys
from collections.abc import Callable
from contextlib import nullcontext, redirect_stderr, redirect_stdout
from pathlib import Path
from unittest import mock

import click
from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.app import Commands, with_shared_options
from filegrid.cli.commands import heads
from filegrid.cli.commands import local_grid as nodes
from filegrid.cli.common.output import Invocation, error_line, exit_code
from filegrid.cli.main import run
from filegrid.deploy import environment, local_grid
from filegrid.deploy.local_home import Home, Shape, save_home
from filegrid.errors import GridError, InvalidRequest, NoSpace, NoSuchPath, OutcomeUnknown


class RunTest(SynchronousTestCase):
    def command(self, function: Callable[[], object]) -> None:
        """Make `function` the only command."""
        made = with_shared_options(click.Command("do", callback=function))
        self.patch(Commands, "get_command", lambda _, ctx, name: {"do": made}.get(name))

    def result(self, *arguments: str) -> tuple[int, str, str]:
        """Run a command, and return its exit code, standard output and standard error."""
        out, err = io.StringIO(), io.StringIO()
        with redirect_stdout(out), redirect_stderr(err):
            code = run(list(arguments))
        return code, out.getvalue(), err.getvalue()


class ErrorTests(RunTest):
    """Exit codes and error output."""

    def fails(self, error: BaseException) -> tuple[int, str, str]:
        def function() -> None:
            raise error

        self.command(function)
        return self.result("do")

    def test_grid_errors(self) -> None:
        """A GridError is printed as one line and determines the exit code."""
        self.assertEqual(
            self.fails(NoSuchPath("nothing has this path", "/a\nb", advice="look")),
            (3, "", "filegrid: /a b: nothing has this path; look\n"),
        )
        self.assertEqual(self.fails(OutcomeUnknown("who knows"))[0], 9)

    def test_local_errors(self) -> None:
        """Local file errors have the same exit codes as the equivalent grid errors."""
        error = FileNotFoundError(2, "No such file or directory", "here.bin")
        expected = (3, "", "filegrid: here.bin: No such file or directory\n")
        self.assertEqual(self.fails(error), expected)
        self.assertEqual(self.fails(OSError(28, "No space left on device"))[0], 8)
        self.assertEqual(self.fails(OSError(122, "Disk quota exceeded"))[0], 8)
        self.assertEqual(self.fails(PermissionError(13, "Permission denied"))[0], 7)
        nowhere = FileNotFoundError(2, "No usable temporary directory found in ['/tmp']")
        self.assertEqual(self.fails(nowhere)[0], 1)

    def test_interrupted(self) -> None:
        """Ctrl-C exits with 130 and prints no message."""
        code, out, err = self.fails(KeyboardInterrupt())
        self.assertEqual((code, out, err.strip()), (130, "", ""))

    def test_unexpected_exception(self) -> None:
        """An unexpected exception propagates with its traceback."""
        self.assertRaises(ZeroDivisionError, self.fails, ZeroDivisionError())

    def test_usage(self) -> None:
        """A usage error is one line, with exit code 2."""
        self.command(lambda: None)
        code, out, err = self.result("do", "--nonsense")
        self.assertEqual((code, out, err.count("\n")), (2, "", 1))
        self.assertIn("filegrid do: No such option", err)
        self.assertNotIn(".;", err)
        self.assertEqual(self.result("undo")[0], 2)
        self.assertEqual(self.result()[0], 2)

    def test_exit_codes(self) -> None:
        """The exit code comes from the error's class, and defaults to 1."""
        self.assertEqual(exit_code(NoSpace("full")), 8)
        self.assertEqual(exit_code(GridError("?")), 1)
        self.assertEqual(exit_code(OSError(5, "Input/output error")), 1)
        self.assertEqual(error_line(GridError("broken")), "filegrid: broken")


class SharedOptionTests(RunTest):
    """The ``--grid`` and ``--timeout`` options."""

    def said(self, *arguments: str) -> Invocation:
        seen: list[Invocation] = []

        @click.pass_obj
        def function(invocation: Invocation) -> None:
            seen.append(invocation)

        self.command(function)
        self.assertEqual(self.result(*arguments), (0, "", ""))
        return seen[0]

    def test_before_or_after_the_command(self) -> None:
        """Shared options are accepted before or after the command name."""
        expected = Invocation(grid="a.toml", timeout_seconds=2.0)
        self.assertEqual(self.said("--grid", "a.toml", "--timeout", "2", "do"), expected)
        self.assertEqual(self.said("do", "--timeout=2", "--grid=a.toml"), expected)
        self.assertEqual(self.said("--grid=a.toml", "do", "--timeout", "2"), expected)
        self.assertEqual(self.said("do"), Invocation())

    def test_timeout_limits_polling(self) -> None:
        """``--timeout`` also limits the wait for a background operation."""
        grid = mock.Mock(status=lambda: {"heads": [], "upgrade": {"unable": []}})
        self.patch(heads, "open_grid", lambda: nullcontext(grid))
        self.patch(heads, "POLL_SECONDS", 0.01)
        code, _, err = self.result("heads", "add", "head-4", "h:1", "--timeout", "0.02")
        self.assertEqual((code, "did not finish within 0.02 s" in err), (5, True))


class NodesTests(SynchronousTestCase):
    """The commands that manage a local grid, tested without starting nodes."""

    def setUp(self) -> None:
        self.folder = Path(self.mktemp()).resolve()

    def invoke(self, *arguments: str) -> tuple[int, str]:
        """Run a command, and return its exit code and combined output."""
        out = io.StringIO()
        with redirect_stdout(out), redirect_stderr(out):
            code = run([*arguments, "--home", str(self.folder)])
        return code, out.getvalue()

    def test_settings(self) -> None:
        """``--set`` takes section.key=value, and the value may contain any text."""
        self.assertEqual(nodes.parse_settings(("a.b=c=d", "e.f=")), {"a.b": "c=d", "e.f": ""})
        for wrong in ("a.b", "ab=c", "=1"):
            self.assertRaises(InvalidRequest, nodes.parse_settings, (wrong,))

    def test_refused_before_anything_is_made(self) -> None:
        """``up`` rejects invalid flags with exit code 2 and creates nothing."""
        for flags in (
            ["--heads", "2"],
            ["--health", "2"],
            ["--set", "grid.replication=0"],
            ["--set", "grid.replicaton=3"],
            ["--set", "grid"],
        ):
            code, said = self.invoke("up", *flags)
            self.assertEqual((code, said.count("\n")), (2, 1), said)
            self.assertFalse(self.folder.exists())
        self.assertIn("--set: grid.replicaton", self.invoke("up", "--set", "grid.replicaton=3")[1])

    def test_no_home(self) -> None:
        """A folder that is not a grid's home is named in the error."""
        for arguments in (["down"], ["start", "chunk-1"], ["stop", "chunk-1"], ["kill", "chunk-1"]):
            code, said = self.invoke(*arguments)
            self.assertEqual(code, 3)
            self.assertIn(f"{self.folder}: this folder is not the home of a grid", said)

    def test_nodes_that_do_not_run(self) -> None:
        """Stopping a stopped node succeeds, but naming an unknown node is an error."""
        (self.folder / "run").mkdir(parents=True)
        save_home(self.folder, Home(shape=Shape(), ports={"head-1": 1, "chunk-1": 2}))
        for verb in ("stop", "kill"):
            self.assertEqual(self.invoke(verb, "chunk-1"), (0, "chunk-1 is not running\n"))
            self.assertEqual(self.invoke(verb, "chunk-9")[0], 2)
        self.assertEqual(self.invoke("down"), (0, ""))

    def test_up(self) -> None:
        """``up`` creates and starts a grid and reports on it; a second ``up`` only starts it."""
        started: list[tuple[str, ...]] = []
        self.patch(local_grid.LocalGrid, "start", lambda _, *names: started.append(names))
        self.patch(local_grid.LocalGrid, "wait_ready", lambda _, why: None)
        self.patch(local_grid.LocalGrid, "failures", lambda _: [])
        self.patch(environment, "write_environment", lambda _: None)
        code, said = self.invoke("up", "--chunk-servers", "2", "--json")
        self.assertEqual(code, 0, said)
        document = json.loads(said)
        self.assertEqual(document["grid"], str(self.folder / "grid.toml"))
        counts = (("head", 3), ("health", 3), ("chunk", 2), ("gateway", 1))
        names = [f"{role}-{n + 1}" for role, count in counts for n in range(count)]
        self.assertEqual([n["name"] for n in document["nodes"]], names)
        code, said = self.invoke("up")
        self.assertIn(f"export FILEGRID_GRID={self.folder}/grid.toml", said)
        self.assertEqual(started, [tuple(names)] * 2)
        self.assertEqual(self.invoke("up", "--chunk-servers", "3")[0], 2)

    def test_quoted(self) -> None:
        """The export line that ``up`` prints is quoted for the shell."""
        self.folder = self.folder.with_name("a grid's home")
        self.patch(local_grid.LocalGrid, "start", lambda _, *names: None)
        self.patch(local_grid.LocalGrid, "wait_ready", lambda _, why: None)
        self.patch(local_grid.LocalGrid, "failures", lambda _: [])
        self.patch(environment, "write_environment", lambda _: None)
        said = self.invoke("up")[1]
        (line,) = [line for line in said.splitlines() if "export" in line]
        self.assertEqual(shlex.split(line)[1], f"FILEGRID_GRID={self.folder}/grid.toml")


class TerminalTests(SynchronousTestCase):
    """Output to a terminal whose encoding lacks some characters."""

    def printed(self, program: str) -> bytes:
        main = "from filegrid.cli.common import output; import click; output.escape_unencodable(); "
        return subprocess.run(
            [sys.executable, "-c", main + program],
            env={**os.environ, "PYTHONIOENCODING": "latin-1"},
            capture_output=True,
            check=True,
        ).stdout

    def test_names(self) -> None:
        """Characters that the terminal cannot encode are escaped."""
        self.assertEqual(self.printed("click.echo('\u65e5\xe9')"), b"\\u65e5\xe9\n")

    def test_json(self) -> None:
        """JSON output uses JSON's escapes, so it stays valid."""
        document = json.loads(self.printed("output.print_json(['\u65e5\xe9'])"))
        self.assertEqual(document, ["\u65e5\xe9"])


class LazyTests(SynchronousTestCase):
    """Lazy imports in the command line."""

    def test_help_is_light(self) -> None:
        """``--help`` does not import the reactor or other slow modules."""
        program = "import sys, filegrid.cli.main as m; m.run(['up', '--help']); print(*sys.modules)"
        done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
        self.assertIn("Start a local grid", done.stdout)
        for heavy in (
            "twisted.internet.reactor",
            "twisted.internet.posixbase",
            "psutil",
            "cryptography.x509",
        ):
            self.assertNotIn(heavy, done.stdout.splitlines()[-1].split())
