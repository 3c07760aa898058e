"""Track each chunk server's time to first byte, to detect slow servers."""

from __future__ import annotations

from statistics import median

MIN_SLOW_SECONDS = 1.0
"""A server that responds within this time is never considered slow."""

SLOW_FACTOR = 8.0
"""A chunk server is slow if its latency is this many times the median of the other servers. The
test is relative because a slow network or client affects all servers.
"""

MIN_OTHERS = 2
"""How many other servers must have been measured before a server's latency is compared with
theirs.
"""

WEIGHT = 0.3
"""The weight of the newest sample in the moving average, so that no single read decides."""


class Latencies:
    """A moving average of each server's time to first byte."""

    def __init__(self) -> None:
        self._means: dict[str, float] = {}

    def note(self, server: str, seconds: float) -> str:
        """Add a read's time to first byte to the server's moving average. Return a description if
        the server is much slower than the others, or else an empty string.
        """
        before = self._means.get(server)
        mean = seconds if before is None else before + WEIGHT * (seconds - before)
        self._means[server] = mean
        if mean < MIN_SLOW_SECONDS:
            return ""
        usual = self.median_of_others(server)
        if usual is None or mean < SLOW_FACTOR * usual:
            return ""
        return f"reads take {mean:.1f} s to start, compared with {usual:.2f} s on other servers"

    def median_of_others(self, server: str) -> float | None:
        """Return the median time to first byte of the chunk servers other than `server`, or None if
        too few have been measured.
        """
        others = [one for name, one in self._means.items() if name != server]
        return median(others) if len(others) >= MIN_OTHERS else None
