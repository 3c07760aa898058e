"""Tests for the mount's local dependencies: a temporary folder and libfuse."""

from __future__ import annotations

import ctypes.util
import importlib.util
import tempfile
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.edit.scratch import Scratch


class Machines(SynchronousTestCase):
    def test_no_folder(self) -> None:
        """Without a writable temporary folder, pending writes are kept in memory."""

        def gettempdir() -> str:
            raise FileNotFoundError(2, "No usable temporary directory found")

        self.patch(tempfile, "gettempdir", gettempdir)
        self.patch(tempfile, "TemporaryFile", lambda **_: gettempdir())
        scratch = Scratch()
        self.addCleanup(scratch.close)
        scratch.write(b"ab", 5000)
        scratch.drop(0, 5001)
        self.assertEqual(scratch.read(4999, 9), b"\0\0b")

    def test_libfuse(self) -> None:
        """Only libfuse 3 is loaded, even if other versions are installed."""
        found = importlib.util.find_spec("mfusepy")
        if found is None or found.loader is None:
            raise SkipTest("mfusepy is not installed")
        asked: list[str] = []
        find = ctypes.util.find_library

        def find_library(name: str) -> str | None:
            asked.append(name)
            return find(name)

        self.patch(ctypes.util, "find_library", find_library)
        found.loader.exec_module(importlib.util.module_from_spec(found))
        self.assertEqual(asked, ["fuse3"])
