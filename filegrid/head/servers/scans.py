"""The queue of chunk scans at a head, ordered by priority.

A scan of all chunks takes minutes in a large grid. The scan of a dead server must not wait for it,
because repair cannot start before the under-replicated chunks are found.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TypeAlias

from filegrid.model import ChunkId

SCAN_PAGE = 64
"""Chunks checked in one step: a few milliseconds, or ten times that on an overloaded core."""

FAIR_SHARE = 8
"""One page in this many goes to the lowest priority, so that a server that keeps dying and
returning cannot starve the full scan."""

Pager: TypeAlias = Callable[[], tuple[list[ChunkId], bool]]
"""Returns the next chunk ids of a scan, possibly none, and whether they are the last."""


class Priority(Enum):
    """The kinds of scan for chunks that need repair, most urgent first."""

    DEAD_SERVER = auto()
    PARTIAL = auto()
    FULL = auto()


@dataclass(slots=True)
class _Scan:
    pager: Pager
    key: str | None
    started: bool = False
    exhausted: bool = False
    fetched: deque[ChunkId] = field(default_factory=deque)

    def next_page(self) -> list[ChunkId]:
        self.started = True
        if not self.fetched:
            ids, self.exhausted = self.pager()
            self.fetched.extend(ids)
        return [self.fetched.popleft() for _ in range(min(SCAN_PAGE, len(self.fetched)))]


class Scans:
    """The pending scans for chunks that need repair. Scans of equal priority run one after
    another.
    """

    def __init__(self) -> None:
        self._queues: dict[Priority, deque[_Scan]] = {one: deque() for one in Priority}
        self._pages = 0

    def __bool__(self) -> bool:
        return any(self._queues.values())

    def has(self, priority: Priority) -> bool:
        """Return whether a scan of this priority is pending or running."""
        return bool(self._queues[priority])

    def is_waiting(self, priority: Priority, key: str) -> bool:
        """Return whether a scan with this key is queued and has not started."""
        return any(one.key == key and not one.started for one in self._queues[priority])

    def add(self, priority: Priority, pager: Pager, key: str | None = None) -> None:
        """Queue a chunk scan, unless one with the same priority and key is still waiting to start.

        :param pager: returns the scan's next chunk ids, and whether they are the last.
        :param key: identifies duplicate scans; with None the scan is always queued.
        """
        if key is None or not self.is_waiting(priority, key):
            self._queues[priority].append(_Scan(pager, key))

    def clear(self) -> None:
        """Drop all scans."""
        for queue in self._queues.values():
            queue.clear()

    def next_page(self) -> list[ChunkId]:
        """Return the next chunk ids to check, up to :data:`SCAN_PAGE`. An empty page does not mean
        that the scans have ended.
        """
        queues = [queue for queue in self._queues.values() if queue]
        if not queues:
            return []
        self._pages += 1
        queue = queues[0 if self._pages % FAIR_SHARE else -1]
        scan = queue[0]
        ids = scan.next_page()
        if scan.exhausted and not scan.fetched:
            queue.popleft()
        return ids
