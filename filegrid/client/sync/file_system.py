"""Detect how a local file system stores names and times. All functions here block."""

from __future__ import annotations

import os
import unicodedata
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from filegrid.client.local.partial_file import create_partial, partial_name

_TIME_NS = 1_000_000_001_987_654_321
"""The timestamp used for probing. Its second is odd, because some file systems store only even
ones.
"""

_TICKS_NS = (1, 100, 1_000, 1_000_000, 1_000_000_000, 2_000_000_000)


class FileSystem(NamedTuple):
    """The case sensitivity and timestamp resolution of a file system.

    :ivar folds_case: whether `File` and `file` are the same name, as is usual on macOS and Windows.
    :ivar tick_ns: the resolution of timestamps, in nanoseconds.
    """

    folds_case: bool = False
    tick_ns: int = 1

    def kept(self, time_ns: int | None) -> int | None:
        """Return a timestamp rounded down to this file system's resolution."""
        return None if time_ns is None else time_ns // self.tick_ns * self.tick_ns


def probe_file_system(folder: Path, token: str) -> FileSystem:
    """Probe a folder's file system with a temporary file. Return the defaults if that fails."""
    path = folder / partial_name("Tried", token)
    try:
        os.close(create_partial(path, 0o600))
    except OSError:
        return FileSystem()
    found_ns, folds_case = _TIME_NS, False
    with suppress(OSError):
        os.utime(path, ns=(_TIME_NS, _TIME_NS))
        found_ns = path.lstat().st_mtime_ns
        folds_case = os.path.lexists(path.with_name(path.name.lower()))
    with suppress(OSError):
        path.unlink()
    ticks = (tick for tick in _TICKS_NS if _TIME_NS // tick * tick == found_ns)
    return FileSystem(folds_case, next(ticks, 1))


def folded(name: str) -> str:
    """Return a key that is equal for all names that a case-insensitive file system treats as
    one.
    """
    return unicodedata.normalize("NFC", unicodedata.normalize("NFC", name).casefold())
