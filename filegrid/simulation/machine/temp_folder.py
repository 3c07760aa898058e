"""The temporary folder for simulated databases, which is cleaned up however a run ends."""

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
"""A memory file system. Using it cuts the startup time of a simulated grid by a third."""

ENOUGH_BYTES = 1 << 30


@cache
def process_folder() -> str:
    """Return this process's folder, which is removed at exit. Remove those of killed processes."""
    where = _where()
    for left in Path(where).glob(f"{_PREFIX}*"):
        if (lock := _lock(left)) is not None:
            shutil.rmtree(left, ignore_errors=True)
            os.close(lock)
    new = Path(mkdtemp(prefix="new-", dir=where))
    _lock(new)  # lock it before other processes can see it, and hold the lock until exit
    folder = new.rename(new.with_name(_PREFIX + new.name))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return str(folder)


# A forked child that shared this folder would open the databases left by an earlier child.
os.register_at_fork(after_in_child=process_folder.cache_clear)


def _where() -> str:
    with suppress(OSError):
        if os.access(MEMORY, os.W_OK) and shutil.disk_usage(MEMORY).free >= ENOUGH_BYTES:
            return MEMORY
    return gettempdir()


def _lock(folder: Path) -> int | None:
    """Lock a folder and return the descriptor, or None if another process holds the lock."""
    try:
        descriptor = os.open(folder, os.O_RDONLY)
    except OSError:  # it was just removed or belongs to another user
        return None
    try:
        flock(descriptor, LOCK_EX | LOCK_NB)
    except OSError:
        os.close(descriptor)
        return None
    return descriptor
