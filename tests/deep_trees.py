"""Helpers for trees that are deeper than Python's recursion limit."""

from __future__ import annotations

import inspect
import sys

DEEP = "/".join(["d"] * 220)


def lower_recursion_limit(case) -> None:
    """Allow fewer frames than `DEEP` has folders. Trees beyond the default limit are slow."""
    case.addCleanup(sys.setrecursionlimit, sys.getrecursionlimit())
    sys.setrecursionlimit(len(inspect.stack(0)) + 200)
