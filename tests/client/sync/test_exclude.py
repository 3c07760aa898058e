"""Tests for rsync-style exclude patterns."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.sync.exclude import NOTHING, Excludes
from filegrid.errors import InvalidRequest

CASES = {
    "*.tmp": (["a.tmp", "d/e/.tmp"], ["a.tmp2", "tmp"]),
    "cache/": (["cache/", "d/cache/"], ["cache", "d/cache", "cache2/"]),
    "/build": (["build", "build/"], ["d/build", "build2"]),
    "/doc/*.ps": (["doc/a.ps"], ["doc/d/a.ps", "d/doc/a.ps"]),
    "doc/*.ps": (["doc/a.ps", "d/doc/a.ps"], ["doc/d/a.ps", "xdoc/a.ps"]),
    "a/**": (["a/b", "a/b/c", "d/a/b/"], ["a", "a/"]),
    "a/**/z": (["a/b/z", "a/b/c/z"], ["a/z2", "z"]),
    "/a/***": (["a/", "a/b/c"], ["a", "ab", "d/a"]),
    "file?": (["file1", "d/fileé"], ["file", "file10"]),
    "[a-c]x": (["ax", "d/cx"], ["dx", "/x"]),
    "[!a-c]x": (["dx", "^x"], ["ax", "d/x2"]),
    "[]x]": (["]", "x"], ["[", "[]x]"]),
    "[[:digit:]x]": (["0", "x"], ["a", ":", "d]"]),
    "a[": (["a["], ["a"]),
    r"\*": (["*"], ["a"]),
    r"\a": ([r"\a"], ["a"]),
    "a.b+(c)|d": (["a.b+(c)|d"], ["aXb+(c)", "d"]),
    "new\nline*": (["new\nline\n"], ["new"]),
}


class Patterns(SynchronousTestCase):
    def test_match(self) -> None:
        """Each pattern matches the expected paths and no others. A trailing slash marks a
        folder.
        """
        for pattern, cases in CASES.items():
            excludes = Excludes([pattern])
            for is_match, paths in zip((True, False), cases, strict=True):
                for path in paths:
                    found = excludes.match(path.rstrip("/"), is_folder=path.endswith("/"))
                    self.assertEqual(found, is_match, f"{pattern!r} and {path!r}")

    def test_several(self) -> None:
        """A path is excluded if any pattern matches, and an empty list excludes nothing."""
        excludes = Excludes(["b/", "a"])
        self.assertTrue(excludes.match("a", is_folder=False))
        self.assertFalse(excludes.match("b", is_folder=False))
        self.assertFalse(NOTHING.match("a", is_folder=False) or bool(NOTHING))

    def test_invalid(self) -> None:
        """An empty or malformed pattern raises InvalidRequest."""
        for pattern in ("", "/", "[z-a]", "[[:digits:]]"):
            with self.assertRaises(InvalidRequest):
                Excludes([pattern])
