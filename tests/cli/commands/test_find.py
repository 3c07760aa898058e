"""Tests for `filegrid find`."""

from __future__ import annotations

import os

from tests.cli.commands.test_files import CommandCase

OLD = 1_000_000_000


class Find(CommandCase):
    def found(self, *options: object) -> list[str]:
        return self.do("find", "/", *options).splitlines()

    def test_find(self) -> None:
        """``find`` filters by name, type, size and time, alone or combined, and lists everything by
        default.
        """
        for number in range(30):  # more folders than are prefetched
            (self.folder / "d" / f"e{number}").mkdir(parents=True)
        self.local("d/old.txt", b"1234")
        os.utime(self.folder / "d" / "old.txt", (OLD, OLD))
        self.local("d/e7/new.txt", b"x" * 2000)
        (self.folder / "d" / "link.txt").symlink_to("old.txt")
        self.do("put", "-r", self.folder / "d", "/d")
        self.assertEqual(len(self.found()), 35)
        for options, wanted in {
            ("--name", "*.txt", "--type", "f"): ["/d/old.txt", "/d/e7/new.txt"],
            ("--type", "l"): ["/d/link.txt"],
            ("--type", "d", "--name", "e1?"): [f"/d/e{number}" for number in range(10, 20)],
            ("--size", "+1k"): ["/d/e7/new.txt"],
            ("--size", "-1k"): ["/d/old.txt"],
            ("--size", "4"): ["/d/old.txt"],
            ("--older", "2002-01-01", "--type", "f"): ["/d/old.txt"],
            ("--newer", "1d", "--name", "*.txt"): ["/d/link.txt", "/d/e7/new.txt"],
        }.items():
            self.assertEqual(self.found(*options), wanted, options)
        self.assertEqual(self.do("find", "/d/old.txt", "-0"), "/d/old.txt\0")
        (one,) = self.json("find", "/", "--size", "4")
        self.assertEqual(one["path"], "/d/old.txt")
        self.assertEqual(self.fails("find", "/", "--size", "large")[0], 2)
        self.assertEqual(self.fails("find", "/", "--newer", "soon")[0], 2)
        self.assertEqual(self.fails("find", "/none")[0], 3)
