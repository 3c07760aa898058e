"""Preallocate the log by writing zeros after its end while the head is idle.

To sync a write that extends a file, the file system must also allocate and record blocks.
Overwriting zeros writes only the data, which takes half as long. Under continuous load the zeros
run out and the file grows normally, so preallocation never competes with changes for the disk.
"""

from __future__ import annotations

from filegrid.head.log.head_log import HeadLog
from filegrid.net.tasks import Tasks


class Preallocator:
    """The background task that preallocates the log, on leaders and followers alike."""

    def __init__(self, log: HeadLog) -> None:
        self._log = log
        self._seen_index = self._done_index = -1
        self._tasks = Tasks("preallocating the log", log.ends)

    def tick(self) -> None:
        """Start preallocating log space if no entry was appended since the previous call."""
        index = self._log.last_index
        is_quiet, self._seen_index = index == self._seen_index, index
        if is_quiet and index != self._done_index and not len(self._tasks):
            self._tasks.begin(self._write(index))

    async def _write(self, index: int) -> None:
        while index == self._log.last_index and self._log.has_ample_space():
            if not await self._log.preallocate():
                self._done_index = index
                return
