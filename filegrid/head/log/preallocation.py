"""Zeros behind the end of the log, written while nothing else is.

To sync what makes a file longer, a file system has to find blocks and record them as well. In the
place of zeros only the bytes go to the disk, which takes half as long. Where changes come without a
pause the zeros run out, and the file grows as any other: they never take the disk from changes.
"""

from __future__ import annotations

from filegrid.head.log.head_log import HeadLog
from filegrid.net.tasks import Tasks


class Ahead:
    """Of one head, whatever its part."""

    def __init__(self, log: HeadLog) -> None:
        self._log = log
        self._seen_index = self._done_index = -1
        self._tasks = Tasks("writing ahead of the log", log.ends)

    def turn(self) -> None:
        """Begin, where nothing came since the last turn."""
        index = self._log.last_index
        is_quiet, self._seen_index = index == self._seen_index, index
        if is_quiet and index != self._done_index and not len(self._tasks):
            self._tasks.begin(self._write(index))

    async def _write(self, index: int) -> None:
        while index == self._log.last_index and self._log.is_roomy():
            if not await self._log.write_ahead():
                self._done_index = index
                return
