"""Check that the order of the log matches the real-time order of writes."""

from __future__ import annotations

from heapq import heappop, heappush

from filegrid.simulation.checkers.checker import Checker


class LogOrderChecker(Checker):
    """Invariant: a change acknowledged before another one began precedes it in the log.

    This holds across files, clients and leaders.
    """

    promise = "the log orders changes as the clients made them"

    async def finish(self) -> None:
        under_way: list[tuple[float, int]] = []
        last = 0  # the highest version among completed writes
        for one in sorted(self.participants.written):
            while under_way and under_way[0][0] < one.began:
                last = max(last, heappop(under_way)[1])
            if one.version <= last:
                raise self.broken(
                    f"{one} precedes version {last} in the log, which was acknowledged earlier"
                )
            heappush(under_way, (one.ended, one.version))
