"""Monitor the free space on this head's disk, and keep an emergency reserve file (R22)."""

from __future__ import annotations

import math
from contextlib import closing, suppress

from filegrid.net.tasks import Tasks
from filegrid.runtime import Disk, Runtime
from filegrid.storage.disk import remove_on_error

RESERVE_BYTES = 64 * 1024 * 1024
"""Below this much free space, no new files or folders are created. The rest is kept for removals,
which are logged too, and for the log to grow until it is truncated.
"""

MIN_FREE_FOR_INLINE_BYTES = 4 * RESERVE_BYTES
"""Below this much free space, inline data is refused: it could fill the disk between two checks."""

BALLAST_BYTES = 16 * 1024 * 1024
"""The size of the ballast file, which is deleted when other programs have filled the disk. Removals
need some free space then, and so does a head that restarts.
"""

_BALLAST_FILE = "held-back"

CHECK_SECONDS = 2.0


class DiskSpace:
    """Periodically checks the free space on the head's disk.

    :param folder: a folder on that disk.
    :ivar is_short: whether less than `RESERVE_BYTES` is free.
    :ivar has_ample_space: whether enough space is free to accept inline data.
    """

    def __init__(self, runtime: Runtime, folder: str) -> None:
        self.is_short = False
        self.has_ample_space = True
        self._runtime = runtime
        self._folder = folder
        self._checked_at = -math.inf
        self._tasks = Tasks("checking free disk space")

    def check_if_due(self) -> None:
        now = self._runtime.clock.seconds()
        if now - self._checked_at >= CHECK_SECONDS and not len(self._tasks):
            self._checked_at = now
            self._tasks.begin(self._check())

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _check(self) -> None:
        disk = self._runtime.disk
        try:
            free_bytes = await self._runtime.threads.run(maintain_ballast, disk, self._folder)
        except OSError:
            return  # the log writer will report the disk error
        self.is_short = free_bytes < RESERVE_BYTES
        self.has_ample_space = free_bytes >= MIN_FREE_FOR_INLINE_BYTES


def maintain_ballast(disk: Disk, folder: str) -> int:
    """Create the ballast file, an emergency reserve of disk space, or delete it if the disk is
    nearly full.

    :returns: the number of bytes that were free beforehand.
    :raises OSError: if the free space cannot be determined.
    """
    path, free_bytes = f"{folder}/{_BALLAST_FILE}", release_ballast(disk, folder)
    if free_bytes >= RESERVE_BYTES + BALLAST_BYTES and not disk.exists(path):
        with suppress(OSError), remove_on_error(disk, path), closing(disk.create(path)) as file:
            file.reserve(BALLAST_BYTES)  # may exceed a quota
    return free_bytes


def release_ballast(disk: Disk, folder: str) -> int:
    """Free the emergency reserve by deleting the ballast file, if the disk is nearly full.

    :returns: the number of bytes that were free beforehand.
    """
    free_bytes = disk.space(folder)[1]
    if free_bytes < BALLAST_BYTES:
        with suppress(OSError):  # the file may not exist
            disk.remove(f"{folder}/{_BALLAST_FILE}")
    return free_bytes
