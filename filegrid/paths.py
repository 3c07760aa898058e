"""Validate and split grid paths. This module is separate so that it is cheap to import."""

from __future__ import annotations

from collections.abc import Iterable

from filegrid.errors import InvalidPath

MAX_PATH_BYTES = 4096
"""The maximum length of a path. It equals PATH_MAX, so that every file can be downloaded."""
MAX_FOUND_PATH_BYTES = 32 * 1024
"""The maximum length of a path in a lookup. Moving a folder deeper can push its contents past
MAX_PATH_BYTES, and they must remain readable. Several such paths fit in one frame.
"""

MAX_NAME_BYTES = 255
"""The maximum length of a name. It equals NAME_MAX on common file systems."""

_INVALID_NAMES = frozenset({"", ".", ".."})


def split_path(path: str, max_bytes: int = MAX_PATH_BYTES) -> list[str]:
    """Split an absolute grid path into its names. The root has none.

    A name is any non-empty UTF-8 text of at most 255 bytes that contains neither ``/`` nor NUL and
    is not ``.`` or ``..``. Names are compared byte by byte, so NFC and NFD spellings are different.

    :param max_bytes: the maximum length of the path. Lookups pass :data:`MAX_FOUND_PATH_BYTES`.
    :raises InvalidPath: if the path breaks these rules or is too long.
    """
    if not path.startswith("/"):
        raise InvalidPath("a grid path must be absolute", path or "''", advice="start it with /")
    try:
        encoded = path.encode()
    except UnicodeEncodeError:
        shown = path.encode("utf-8", "backslashreplace").decode()
        raise InvalidPath("a grid path must be valid UTF-8", shown) from None
    if len(encoded) > max_bytes:
        raise InvalidPath(f"the path is longer than {max_bytes} bytes", path[:60] + "...")
    if path == "/":
        return []
    names = path[1:].split("/")
    if names[-1] == "":
        names.pop()  # shell completion adds a trailing slash to folders
    if (
        len(encoded) <= MAX_NAME_BYTES
        and "\0" not in path
        and not _INVALID_NAMES.intersection(names)
    ):
        return names  # fast path
    for name in names:
        if name == "":
            raise InvalidPath(
                "the path contains an empty name", path, advice="remove the double slash"
            )
        if name in (".", ".."):
            raise InvalidPath(
                f"a grid path must not contain {name!r}", path, advice="give the full path"
            )
        if "\0" in name:
            raise InvalidPath("a name must not contain NUL", path.replace("\0", "\\0"))
        if len(name.encode()) > MAX_NAME_BYTES:
            raise InvalidPath(f"the name is longer than {MAX_NAME_BYTES} bytes", name[:60] + "...")
    return names


def join_path(names: Iterable[str]) -> str:
    return "/" + "/".join(names)
