"""An in-memory cache of the most recent log entries, which serve most reads."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.journal import LogSizes

SPARE_ENTRIES = 64
"""The number of log entries that stay cached after every head has them. It covers a follower's
typical lag after an election.
"""


class EntryCache:
    """A contiguous run of log entries that ends with the last one added."""

    def __init__(self, sizes: LogSizes) -> None:
        self._sizes = sizes
        self._entries: list[EncodedEntry] = []
        self._ends = [0]  # cumulative sizes, starting before the first entry

    @property
    def bytes(self) -> int:
        return self._ends[-1] - self._ends[0]

    def add(self, entries: Sequence[EncodedEntry]) -> None:
        self._entries.extend(entries)
        for one in entries:
            self._ends.append(self._ends[-1] + len(one.data))

    def find(self, index: int, limit: int) -> Sequence[EncodedEntry] | None:
        """Return up to `limit` entries from `index` on, or None if `index` has been evicted."""
        if not self._entries or self._entries[0].index > index:
            return None
        start = index - self._entries[0].index
        return self._entries[start : start + limit]

    def truncate_from(self, index: int) -> None:
        """Remove the log entry `index` and all later ones from the cache."""
        while self._entries and self._entries[-1].index >= index:
            self._entries.pop()
            self._ends.pop()

    def evict_old(self) -> None:
        """Evict old entries once all are on disk, in batches because eviction shifts the list."""
        sizes, ends = self._sizes, self._ends
        count = len(self._entries)
        if count > 2 * sizes.recent_entries or self.bytes > sizes.recent_bytes:
            short_enough = bisect_left(ends, ends[-1] - sizes.recent_bytes // 2)
            self._evict(max(count - sizes.recent_entries, short_enough))

    def evict_through(self, index: int) -> None:
        """Evict entries up to `index`, which have been written, applied and sent.

        Evicting promptly lets new entries reuse their memory while it is still in the CPU cache.
        """
        if self._entries:
            self._evict(max(0, index + 1 - SPARE_ENTRIES - self._entries[0].index))

    def _evict(self, count: int) -> None:
        del self._entries[:count], self._ends[:count]

    def clear(self) -> None:
        self._entries.clear()
        self._ends = [0]
