"""Store local hard links in the grid as files that share their chunks.

Each such file has a metadata entry with the path of the group's first name, relative to its own
folder. A folder that is moved or copied therefore keeps its hard links and does not share them with
other folders. A file that is rewritten loses the entry and becomes independent.
"""

from __future__ import annotations

import posixpath
from collections.abc import Mapping
from urllib.parse import quote, unquote

from filegrid.client import Stat

KEY = "hard-link"

MAX_MARK_BYTES = 4096
"""The size limit of a hard link marker, half the metadata limit. Beyond it, files are not
linked.
"""


def mark(path: str, first: str) -> str:
    """Return the metadata value that marks `path` as a hard link to `first`, the first path of the
    same file. It is a URL-quoted relative path, or "" if that is too long.
    """
    found = quote(posixpath.relpath(first, posixpath.dirname(path)))
    return found if len(found) <= MAX_MARK_BYTES else ""


def first_of(stat: Stat) -> str | None:
    """Return the path that a file's metadata names as the first of its hard links, or None if it
    was not uploaded as a hard link.
    """
    found = stat.metadata.get(KEY)
    if not found or stat.kind != "file":
        return None
    return posixpath.normpath(posixpath.join(posixpath.dirname(stat.path), unquote(found)))


def with_mark(metadata: Mapping[str, str], wanted: str) -> dict[str, str]:
    others = {name: value for name, value in metadata.items() if name != KEY}
    return {**others, KEY: wanted} if wanted else others
