"""`filegrid top` and `filegrid status --watch`: the grid as it is, again and again."""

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
        """It is shown again and again until Ctrl-C; as JSON, each time on a line."""
        code, out, _ = self.result("status", "--watch", "--json")
        self.assertEqual(code, INTERRUPTED)
        self.assertEqual([json.loads(line)["leader"] for line in out.splitlines()], ["head-1"] * 2)
        self.looks = 2
        self.assertEqual(self.result("status", "--watch")[1].count(b"leader  head-1, epoch"), 2)

    def test_away(self) -> None:
        """A grid that cannot be reached is looked for again."""

        class Away:
            def status(self) -> NoReturn:
                raise Unavailable("no head answers")

        self.looks = 3
        looks = condition.poll_status(Away())  # type: ignore[arg-type]  # all that it needs
        self.assertEqual([str(next(looks)), str(next(looks))], ["no head answers"] * 2)

    def test_top(self) -> None:
        """One picture where there is no terminal, with what is wrong first."""
        self.grid.chunk_servers[0].kill()
        self.grid.advance(10)
        lines = self.do("top").splitlines()
        self.assertTrue(lines[0].startswith("yellow  head-1, epoch "), lines[0])
        self.assertIn("chunk-1 is dead", lines[1])
        self.assertEqual(sum(" live " in line for line in lines), 4)

    def test_names(self) -> None:
        """What nodes are called is text, whatever it looks like."""
        state = self.json("status")
        state["chunk_servers"][0]["rack"] = "[red]dc\x1b[1m"
        console = Console(width=200)
        with console.capture() as capture:
            console.print(render_screen(state))
        self.assertIn("[red]dc\\x1b[1m", capture.get())
