"""The trace of a simulation run, for debugging and for comparing two runs."""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Callable

from blake3 import blake3

MAX_LINES = 4000
"""The number of trace lines kept for debugging. The digest covers all lines."""


class Trace:
    """Timestamped lines, and a digest of those lines and of the times of all events.

    :param seconds: a function that returns the simulated time.
    """

    def __init__(self, seconds: Callable[[], float]) -> None:
        self._seconds = seconds
        self._lines: deque[str] = deque(maxlen=MAX_LINES)
        self._hash = blake3()
        self._times: list[float] = []

    def note(self, text: str) -> None:
        """Add a line to the trace."""
        line = f"{self._seconds():10.4f} {text}"
        self._lines.append(line)
        self._fold()
        self._hash.update(line.encode())

    def event(self, at: float) -> None:
        """Record that the simulated clock advanced to `at`."""
        self._times.append(at)
        if len(self._times) >= 1024:
            self._fold()

    def tail(self, count: int) -> list[str]:
        """Return the last `count` lines."""
        return list(self._lines)[-count:]

    def digest(self) -> str:
        """Return a digest that is equal for runs with the same events at the same times."""
        self._fold()
        return self._hash.hexdigest(16)

    def _fold(self) -> None:
        times, self._times = self._times, []
        self._hash.update(struct.pack(f"<{len(times)}d", *times))
