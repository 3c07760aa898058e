"""The last entries of the log, in memory: they are asked for mostly."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from filegrid.head.log.entry import Logged
from filegrid.head.log.journal import LogSizes

SPARE_ENTRIES = 64
"""Stay though nobody is known to need them: a new leader finds others about so far behind."""


class Recent:
    """Up to the last entry that was added, without a gap."""

    def __init__(self, sizes: LogSizes) -> None:
        self._sizes = sizes
        self._entries: list[Logged] = []
        self._ends = [0]  # bytes before each of them, and up to the end

    @property
    def bytes(self) -> int:
        return self._ends[-1] - self._ends[0]

    def add(self, entries: Sequence[Logged]) -> None:
        self._entries.extend(entries)
        for one in entries:
            self._ends.append(self._ends[-1] + len(one.data))

    def find(self, index: int, limit: int) -> Sequence[Logged] | None:
        """Entries from `index` on, none after the last; None where it is not here any more."""
        if not self._entries or self._entries[0].index > index:
            return None
        start = index - self._entries[0].index
        return self._entries[start : start + limit]

    def take_back(self, index: int) -> None:
        """That one, and all after it."""
        while self._entries and self._entries[-1].index >= index:
            self._entries.pop()
            self._ends.pop()

    def forget_old(self) -> None:
        """Now that all can be read from the disk; not each time, as that moves all others."""
        sizes, ends = self._sizes, self._ends
        count = len(self._entries)
        if count > 2 * sizes.recent_entries or self.bytes > sizes.recent_bytes:
            short_enough = bisect_left(ends, ends[-1] - sizes.recent_bytes // 2)
            self._forget(max(count - sizes.recent_entries, short_enough))

    def done_with(self, index: int) -> None:
        """Those up to this one are on disk, applied, and sent: the next ones get their memory while
        the processor's cache still has it."""
        if self._entries:
            self._forget(max(0, index + 1 - SPARE_ENTRIES - self._entries[0].index))

    def _forget(self, count: int) -> None:
        del self._entries[:count], self._ends[:count]

    def clear(self) -> None:
        self._entries.clear()
        self._ends = [0]
