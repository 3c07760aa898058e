"""The time of a client: that in which its process ran.

A laptop is closed, a terminal stops its job, and all deadlines pass at once: the caller would hear
of a silence that was its own. So what the client waits for is measured in time that stands still
meanwhile, and it goes on where it was.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Any

from twisted.internet.interfaces import IDelayedCall, IReactorTime
from zope.interface import implementer

TICK_SECONDS = 1.0
"""How much of a sleep may count as time awake."""

MAX_LATE_SECONDS = 1.0
"""Later than this no tick comes where the process runs, but for a reactor that was blocked."""


@implementer(IReactorTime)
class AwakeClock:
    """Another clock, without the time in which nobody looked at it.

    :param clock: shows all time; the timers are its own.
    """

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._slept_seconds = 0.0
        self._seen_at = -math.inf
        self._tick_at = math.inf
        self._ticking: IDelayedCall | None = None

    def start(self) -> None:
        """Begin to notice sleep."""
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
        """Nobody looked since the last tick was due: put off all that has come due meanwhile."""
        slept_seconds = now - max(self._tick_at, self._seen_at)
        self._tick_at = now
        self._slept_seconds += slept_seconds
        for call in self.getDelayedCalls():
            call.delay(slept_seconds)
