"""A clock that stops while the client's process is suspended.

When a laptop sleeps or a shell stops the job, all deadlines would expire at once and the grid would
be blamed for the silence. Timeouts are therefore measured in running time, and operations continue
after the process resumes.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any

from twisted.internet.interfaces import IDelayedCall, IReactorTime
from zope.interface import implementer

TICK_SECONDS = 1.0
"""The tick interval, which is also the most suspended time that can count as running time."""

MAX_LATE_SECONDS = 1.0
"""If the clock's periodic timer fires more than this many seconds late, the process is assumed to
have been suspended or its reactor blocked.
"""


@implementer(IReactorTime)
class AwakeClock:
    """A wrapper around a clock that excludes the time during which the process was suspended.

    :param clock: the real clock, which also runs the timers.
    """

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._slept_seconds = 0.0
        self._seen_at = -math.inf
        self._tick_at = math.inf
        self._ticking: IDelayedCall | None = None

    def start(self) -> None:
        """Start detecting suspensions."""
        self._tick_at = self._clock.seconds() + TICK_SECONDS
        self._ticking = self._clock.callLater(TICK_SECONDS, self._tick)

    def stop(self) -> None:
        if self._ticking is not None and self._ticking.active():
            self._ticking.cancel()
        self._tick_at = math.inf

    def seconds(self) -> float:
        now = self._clock.seconds()
        if now - self._tick_at > MAX_LATE_SECONDS:
            self._wake(now)
        self._seen_at = now
        return now - self._slept_seconds

    def callLater(
        self, delay: float, callable: Callable[..., object], *args: object, **kwargs: object
    ) -> IDelayedCall:
        call: IDelayedCall = self._clock.callLater(delay, self._run, callable, args, kwargs)
        return call

    def getDelayedCalls(self) -> list[IDelayedCall]:
        calls: Iterable[Any] = self._clock.getDelayedCalls()
        return [call for call in calls if call.func == self._run]

    def _run(
        self, callable: Callable[..., object], args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> None:
        callable(*args, **kwargs)

    def _tick(self) -> None:
        self.seconds()
        self.start()

    def _wake(self, now: float) -> None:
        """Postpone all timers by the duration of the suspension that has just ended."""
        slept_seconds = now - max(self._tick_at, self._seen_at)
        self._tick_at = now
        self._slept_seconds += slept_seconds
        for call in self.getDelayedCalls():
            call.delay(slept_seconds)
