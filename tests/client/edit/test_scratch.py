"""What a mount needs of this machine, where that has little, or more than one of it."""

from __future__ import annotations

import ctypes.util
import importlib.util
import tempfile
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.edit.scratch import Scratch


class Machines(SynchronousTestCase):
    def test_no_folder(self) -> None:
        """Where nothing can be written to, what waits for the grid does so in memory."""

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
        """No other release of libfuse is taken, whatever else is there."""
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
