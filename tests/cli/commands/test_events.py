"""Tests for `filegrid watch` and the audit log in `filegrid events`."""

from __future__ import annotations

import json

from filegrid.cli.common.output import INTERRUPTED
from filegrid.client.watch import BlockingWatch, Change
from filegrid.model import Role
from tests.cli.commands.test_files import CommandCase


class Histories(CommandCase):
    role = Role.OPERATOR

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(1)
        self.blocking.mkdir("/a/b", parents=True)
        self.put("/a/f\n", b"")
        self.blocking.rename("/a/b", "/c")

    def test_watch(self) -> None:
        """``watch`` prints one line per change, and exits without a message on Ctrl-C."""
        real = BlockingWatch.__next__
        left = [3]

        def until_interrupted(watch: BlockingWatch) -> Change:
            left[0] -= 1
            if left[0] < 0:
                raise KeyboardInterrupt
            return real(watch)

        self.patch(BlockingWatch, "__next__", until_interrupted)
        code, out, err = self.result("watch", "/a", "--since", "0")
        self.assertEqual((code, err), (INTERRUPTED, "\n"))
        self.assertEqual(
            [line.partition("  ")[2] for line in out.decode().splitlines()],
            [
                "client-1 at client-1: made /a/b/",
                "client-1 at client-1: made /a/f\\n",
                "client-1 at client-1: moved /a/b to /c/",
            ],
        )
        left[0] = 2
        code, out, err = self.result("watch", "--json", "--since", "1")
        made, put = map(json.loads, out.splitlines())
        self.assertEqual((made["number"], made["kind"], made["path"]), (2, "made", "/a/b"))
        self.assertEqual((put["who"], put["is_folder"]), ("client-1", False))

    def test_who(self) -> None:
        """``events`` filters file and administrative changes by user or by path."""
        self.do("policy", "set", "/c", "--replication", "2")
        self.do("drain", "chunk-5")
        mine = self.do("events", "--who", "client-1")
        self.assertEqual(len(mine.splitlines()), 3)
        name = f"command-{len(self.asked) - 1}"
        self.assertIn(
            f"{name} at {name}: set standing servers=chunk-5 ", self.do("events", "--who", name)
        )
        found = json.loads(self.do("events", "--path", "/c", "--json"))["changes"]
        self.assertEqual([one["kind"] for one in found], ["moved", "set_policy"])
        self.assertEqual(found[1]["text"], "replication=2")
        self.assertEqual(self.do("events", "--who", "nobody"), "")
        self.assertIn("the grid: raise level", self.do("events", "--who", "*"))
