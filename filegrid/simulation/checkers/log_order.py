"""The log beside the clients' own time."""

from __future__ import annotations

from heapq import heappop, heappush

from filegrid.simulation.checkers.checker import Checker


class LogOrder(Checker):
    """What was acknowledged before another change began comes before it in the log, whichever
    files, clients and leaders they were of."""

    promise = "the log has all changes in the order in which clients made them"

    async def finish(self) -> None:
        under_way: list[tuple[float, int]] = []
        last = 0  # of those that had ended
        for one in sorted(self.participants.written):
            while under_way and under_way[0][0] < one.began:
                last = max(last, heappop(under_way)[1])
            if one.version <= last:
                raise self.broken(f"{one} comes before {last}, which had been acknowledged")
            heappush(under_way, (one.ended, one.version))
