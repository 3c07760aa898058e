"""Whether this head's disk has room for more names, and what is held back of it (R22)."""

from __future__ import annotations

import math
from contextlib import closing, suppress

from filegrid.net.tasks import Tasks
from filegrid.runtime import Disk, Runtime
from filegrid.storage.disk import whole_or_gone

RESERVE_BYTES = 64 * 1024 * 1024
"""Left for removals, which are logged too, and for the log until it is cut: below this nothing new
gets a name."""

ROOMY_BYTES = 4 * RESERVE_BYTES
"""Below this the contents of short files do not come with their names: between two looks they could
fill the rest."""

HELD_BYTES = 16 * 1024 * 1024
"""Held back by a file that goes when others have filled the disk: removals need some room then, and
a head that ended needs some to start."""

_HELD = "held-back"

LOOK_SECONDS = 2.0


class DiskSpace:
    """Looks at the disk now and then.

    :param folder: on the disk.
    :ivar is_short: whether less than the reserve is free.
    :ivar is_roomy: whether there is more than names need.
    """

    def __init__(self, runtime: Runtime, folder: str) -> None:
        self.is_short = False
        self.is_roomy = True
        self._runtime = runtime
        self._folder = folder
        self._looked_at = -math.inf
        self._tasks = Tasks("looking for room")

    def turn(self) -> None:
        now = self._runtime.clock.seconds()
        if now - self._looked_at >= LOOK_SECONDS and not len(self._tasks):
            self._looked_at = now
            self._tasks.begin(self._look())

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _look(self) -> None:
        disk = self._runtime.disk
        try:
            free_bytes = await self._runtime.threads.run(hold_back, disk, self._folder)
        except OSError:
            return  # whoever writes the log finds out
        self.is_short = free_bytes < RESERVE_BYTES
        self.is_roomy = free_bytes >= ROOMY_BYTES


def hold_back(disk: Disk, folder: str) -> int:
    """Hold some room back where there is enough, and give it where there is as good as none.

    :returns: how many bytes were free.
    :raises OSError: where the disk does not say that.
    """
    path, free_bytes = f"{folder}/{_HELD}", give_back(disk, folder)
    if free_bytes >= RESERVE_BYTES + HELD_BYTES and not disk.exists(path):
        with suppress(OSError), whole_or_gone(disk, path), closing(disk.create(path)) as file:
            file.reserve(HELD_BYTES)  # a quota may be against it
    return free_bytes


def give_back(disk: Disk, folder: str) -> int:
    """Give what is held where the disk is as good as full; the rest is as of :func:`hold_back`."""
    free_bytes = disk.space(folder)[1]
    if free_bytes < HELD_BYTES:
        with suppress(OSError):  # nothing may be held
            disk.remove(f"{folder}/{_HELD}")
    return free_bytes
