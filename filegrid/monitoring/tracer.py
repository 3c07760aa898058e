"""Time the requests at one node, and log a breakdown of the slow ones."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterator
from itertools import count

from twisted.logger import Logger

from filegrid.monitoring.histogram import Histogram
from filegrid.protocol.wire.trace_pb2 import Spent
from filegrid.trace import Trace

BOUNDS = (0.0005, 0.0025, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0)
"""The upper bounds of the histogram buckets in seconds, from a cached read to a client timeout."""

SLOW_BYTES = 16 * 1024 * 1024
"""A request may take one extra second per this many bytes transferred before it counts as slow."""

MAX_LOGGED = 100
LOG_WINDOW_SECONDS = 60.0
"""The time window in which at most :data:`MAX_LOGGED` slow requests are logged, so that an
overloaded node does not flood its log.
"""

_IDS = 1 << 64
_STEP = 0x9E3779B97F4A7C15
"""The step between request ids. It is odd so that ids do not repeat, and large so that they look
distinct.
"""

_log = Logger()


class Tracer:
    """Times the requests of one node or client, assigns them ids, and logs the slow ones.

    :param now: returns the time of a thread-safe clock, in seconds.
    :ivar slow_seconds: the duration from which a request is logged; 0 disables logging.
    """

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self.now = now
        self.slow_seconds = 0.0
        self.calls = Histogram(
            "filegrid_call_seconds",
            "Duration of the calls that this node handled.",
            ("call",),
            BOUNDS,
        )
        self._ids: Iterator[int] = count(secrets.randbits(64), _STEP)
        self._logged = 0
        self._logged_since = 0.0

    def begin(self, *, wants_all: bool = False) -> Trace:
        """Start timing an incoming request, and return its trace, which has a new request id.

        :param wants_all: whether to produce a timing breakdown even if the request is fast.
        """
        return Trace(next(self._ids) % _IDS or 1, self.now, wants_all)

    def end(self, trace: Trace, seconds: float, what: str, who: object) -> Spent | None:
        """End the trace of a request that took `seconds`, and log the request if it was slow.

        :param what: a description of the request, for the log.
        :param who: the sender of the request, for the log.
        :returns: the timing breakdown if the request was slow or the sender asked for it, otherwise
            None.
        """
        is_long = 0 < self.slow_seconds <= seconds
        if not (is_long or trace.wants_all):
            trace.over = True
            return None
        spent = trace.spent(seconds)
        if is_long:
            own_seconds = trace.active_seconds(seconds) - trace.moved_bytes / SLOW_BYTES
            if own_seconds >= self.slow_seconds:
                self._log_slow(trace, what, who, spent)
        trace.over = True
        return spent

    def _log_slow(self, trace: Trace, what: str, who: object, spent: Spent) -> None:
        if self.now() - self._logged_since >= LOG_WINDOW_SECONDS:
            self._logged, self._logged_since = 0, self.now()
        self._logged += 1
        if self._logged < MAX_LOGGED:
            seconds = spent.microseconds / 1_000_000
            _log.warn(
                "{what} of {who} took {seconds:.3f} s: {spent}",
                request=trace.name,
                what=what,
                who=who,
                seconds=seconds,
                spent=format_breakdown(spent),
            )
        elif self._logged == MAX_LOGGED:
            _log.warn("too many slow requests; not logging any more this minute")


def format_breakdown(spent: Spent) -> str:
    """Format a timing breakdown as one line, longest item first."""
    found = [(one.microseconds, f"{one.name} {_seconds(one.microseconds)}") for one in spent.parts]
    for asked in spent.asked:
        text = f"{asked.node} {asked.call} {_seconds(asked.microseconds)}"
        if asked.times > 1:
            text += f" in {asked.times} calls, the slowest {_seconds(asked.slowest_microseconds)}"
        if within := format_breakdown(asked.slowest):
            text += f" ({within})"
        found.append((asked.microseconds, text))
    found.sort(key=lambda one: -one[0])
    return ", ".join(text for microseconds, text in found if microseconds >= 1000)


def _seconds(microseconds: int) -> str:
    return f"{microseconds / 1_000_000:.3f} s"
