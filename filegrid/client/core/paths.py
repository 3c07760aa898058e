"""Paths in the grid, as people write them."""

from __future__ import annotations

import os
from typing import TypeAlias

from filegrid.model import MAX_FOUND_PATH_BYTES, join_path, split_path

AnyPath: TypeAlias = str | os.PathLike[str]
"""An absolute path in the grid: text, or an object that stands for it, as pathlib's
``PurePosixPath`` does."""


def text_of(path: AnyPath) -> str:
    """:raises TypeError: for bytes, and for what is no path."""
    found = path if isinstance(path, str) else getattr(path, "__fspath__", lambda: path)()
    if not isinstance(found, str):
        kind = type(path).__name__
        raise TypeError(f"a grid path is a str or an os.PathLike of one, not {kind}: {path!r}")
    return found


def normal(path: AnyPath) -> str:
    """The one spelling of a grid path.

    :raises InvalidPath: where it is none.
    """
    return join_path(split_path(text_of(path)))


def findable(path: AnyPath) -> str:
    """As :func:`normal`, of what is there already: it may lie deeper than anything can be made."""
    return join_path(split_path(text_of(path), MAX_FOUND_PATH_BYTES))
