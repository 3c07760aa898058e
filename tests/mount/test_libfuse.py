"""The choice of the libfuse version."""

from __future__ import annotations

import ctypes.util
import importlib.util
from unittest import SkipTest

from twisted.trial.unittest import SynchronousTestCase

import filegrid.mount  # noqa: F401  # importing it selects the version


class Libfuse(SynchronousTestCase):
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
