"""Share one connection per grid within a process.

fsspec creates a file system instance for each thread. All of them use these connections.
"""

from __future__ import annotations

import os
import threading
from pathlib import Path

from filegrid.client import Grid, connect

_grids: dict[tuple[Path, float | None], Grid] = {}
_connecting = threading.Lock()


def connected(config: Path, timeout_seconds: float | None) -> Grid:
    """Return the shared connection for a configuration file. It stays open until the process exits.

    :raises NotPermitted: if the credentials that the file names cannot be used.
    """
    key = config, timeout_seconds
    grid = _grids.get(key)
    if grid is None:
        with _connecting:
            grid = _grids.get(key)
            if grid is None:
                grid = _grids[key] = connect(config, timeout_seconds=timeout_seconds)
    return grid


def _reset_after_fork() -> None:
    """Forget the parent's connections in a forked child, which lacks the threads that they need."""
    global _connecting
    _connecting = threading.Lock()  # another thread may have held it
    _grids.clear()


os.register_at_fork(after_in_child=_reset_after_fork)
