"""One connection to each grid in a process, whoever asks for it.

fsspec makes a file system for each thread. They all share what is here.
"""

from __future__ import annotations

import os
import threading
from pathlib import Path

from filegrid.client import Grid, connect

_grids: dict[tuple[Path, float | None], Grid] = {}
_connecting = threading.Lock()


def connected(config: Path, timeout_seconds: float | None) -> Grid:
    """The grid of a configuration file, which stays connected for as long as this process lives.

    :raises NotPermitted: where the credentials that the file names cannot be used.
    """
    key = config, timeout_seconds
    grid = _grids.get(key)
    if grid is None:
        with _connecting:
            grid = _grids.get(key)
            if grid is None:
                grid = _grids[key] = connect(config, timeout_seconds=timeout_seconds)
    return grid


def _begin_anew() -> None:
    """A forked process has none of the threads that its parent's connections need."""
    global _connecting
    _connecting = threading.Lock()  # another thread may have held it
    _grids.clear()


os.register_at_fork(after_in_child=_begin_anew)
