"""Names of one file: hard links here, files that share their chunks in the grid.

There each says in its metadata which is the first of them, by its path from the folder that it is
in. So a folder that is moved or copied keeps its hard links, and does not share them with others;
a file that is written anew has no such metadata, and is one of its own again.
"""

from __future__ import annotations

import posixpath
from collections.abc import Mapping
from urllib.parse import quote, unquote

from filegrid.client import Stat

KEY = "hard-link"

MAX_MARK_BYTES = 4096
"""Half of what metadata may have; files with a longer one are stored each by itself."""


def mark(path: str, first: str) -> str:
    """What the file `path` says, where `first` is the first of its names; empty if too long."""
    found = quote(posixpath.relpath(first, posixpath.dirname(path)))
    return found if len(found) <= MAX_MARK_BYTES else ""


def first_of(stat: Stat) -> str | None:
    """The path of the first name of a file; None where it has no others."""
    found = stat.metadata.get(KEY)
    if not found or stat.kind != "file":
        return None
    return posixpath.normpath(posixpath.join(posixpath.dirname(stat.path), unquote(found)))


def with_mark(metadata: Mapping[str, str], wanted: str) -> dict[str, str]:
    others = {name: value for name, value in metadata.items() if name != KEY}
    return {**others, KEY: wanted} if wanted else others
