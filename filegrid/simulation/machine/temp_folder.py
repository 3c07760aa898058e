"""Where the files of simulated databases are: nothing of them stays, however a run ends."""

from __future__ import annotations

import atexit
import os
import shutil
from contextlib import suppress
from fcntl import LOCK_EX, LOCK_NB, flock
from functools import cache
from pathlib import Path
from tempfile import gettempdir, mkdtemp

_PREFIX = "filegrid-simulated-"

MEMORY = "/dev/shm"
"""A file system in memory. There a grid starts in two thirds of the time."""

ENOUGH_BYTES = 1 << 30


@cache
def room() -> str:
    """The folder of this process, which goes with it; those of killed ones go now."""
    where = _where()
    for left in Path(where).glob(f"{_PREFIX}*"):
        if (lock := _lock(left)) is not None:
            shutil.rmtree(left, ignore_errors=True)
            os.close(lock)
    new = Path(mkdtemp(prefix="new-", dir=where))
    _lock(new)  # until this process ends; and before another one can see it
    folder = new.rename(new.with_name(_PREFIX + new.name))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return str(folder)


# A forked child that shared this folder would open the databases left by an earlier child.
os.register_at_fork(after_in_child=room.cache_clear)


def _where() -> str:
    with suppress(OSError):
        if os.access(MEMORY, os.W_OK) and shutil.disk_usage(MEMORY).free >= ENOUGH_BYTES:
            return MEMORY
    return gettempdir()


def _lock(folder: Path) -> int | None:
    """The descriptor that holds the lock; None where another process does."""
    try:
        descriptor = os.open(folder, os.O_RDONLY)
    except OSError:  # it has just gone, or is somebody else's
        return None
    try:
        flock(descriptor, LOCK_EX | LOCK_NB)
    except OSError:
        os.close(descriptor)
        return None
    return descriptor
