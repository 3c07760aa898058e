"""Tests for `filegrid top` and `filegrid status --watch`."""

from __future__ import annotations

import json
from types import SimpleNamespace
from typing import NoReturn

from rich.console import Console

from filegrid.cli.commands import status as condition
from filegrid.cli.commands.top import render_screen
from filegrid.cli.common.output import INTERRUPTED
from filegrid.errors import Unavailable
from tests.cli.commands.test_files import CommandCase


class Watching(CommandCase):
    def setUp(self) -> None:
        super().setUp()
        self.looks = 2
        self.patch(condition, "time", SimpleNamespace(sleep=self.sleep))

    def sleep(self, seconds: float) -> None:
        self.looks -= 1
        if not self.looks:
            raise KeyboardInterrupt

    def test_status(self) -> None:
        """The status is repeated until Ctrl-C; with ``--json``, one document per line."""
        code, out, _ = self.result("status", "--watch", "--json")
        self.assertEqual(code, INTERRUPTED)
        self.assertEqual([json.loads(line)["leader"] for line in out.splitlines()], ["head-1"] * 2)
        self.looks = 2
        self.assertEqual(self.result("status", "--watch")[1].count(b"leader  head-1, epoch"), 2)

    def test_away(self) -> None:
        """Polling continues while the grid is unreachable."""

        class Away:
            def status(self) -> NoReturn:
                raise Unavailable("no head answers")

        self.looks = 3
        looks = condition.poll_status(Away())  # type: ignore[arg-type]  # a minimal fake
        self.assertEqual([str(next(looks)), str(next(looks))], ["no head answers"] * 2)

    def test_top(self) -> None:
        """Without a terminal, ``top`` prints one screen, with problems first."""
        self.grid.chunk_servers[0].kill()
        self.grid.advance(10)
        lines = self.do("top").splitlines()
        self.assertTrue(lines[0].startswith("yellow  head-1, epoch "), lines[0])
        self.assertIn("chunk-1 is dead", lines[1])
        self.assertEqual(sum(" live " in line for line in lines), 4)

    def test_names(self) -> None:
        """Markup and escape sequences in rack names are shown as plain text."""
        state = self.json("status")
        state["chunk_servers"][0]["rack"] = "[red]dc\x1b[1m"
        console = Console(width=200)
        with console.capture() as capture:
            console.print(render_screen(state))
        self.assertIn("[red]dc\\x1b[1m", capture.get())
