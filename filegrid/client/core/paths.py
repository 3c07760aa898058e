"""Validate and normalize grid paths."""

from __future__ import annotations

import os
from typing import TypeAlias

from filegrid.model import MAX_FOUND_PATH_BYTES, join_path, split_path

AnyPath: TypeAlias = str | os.PathLike[str]
"""An absolute grid path, as a string or a path-like object such as ``PurePosixPath``."""


def path_text(path: AnyPath) -> str:
    """Return a path as a string.

    :raises TypeError: if it is bytes or not a path.
    """
    found = path if isinstance(path, str) else getattr(path, "__fspath__", lambda: path)()
    if not isinstance(found, str):
        kind = type(path).__name__
        raise TypeError(f"a grid path must be a str or an os.PathLike of str, not {kind}: {path!r}")
    return found


def normalize_path(path: AnyPath) -> str:
    """Return the canonical form of a grid path.

    :raises InvalidPath: if the path is malformed.
    """
    return join_path(split_path(path_text(path)))


def lookup_path(path: AnyPath) -> str:
    """Return the canonical form of a path to look up. The length limit is higher than for a path
    that is being created.
    """
    return join_path(split_path(path_text(path), MAX_FOUND_PATH_BYTES))
