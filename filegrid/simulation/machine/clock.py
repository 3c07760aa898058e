"""The simulated clock and its timers."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from heapq import heapify, heappop, heappush, heapreplace
from typing import Any

from twisted.internet.error import AlreadyCalled, AlreadyCancelled
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from zope.interface import implementer

_FEW = 256
"""The number of cancelled timers below which the heap is never compacted."""


@implementer(IDelayedCall)
class Timer:
    """A delayed call on the simulated clock.

    :ivar func: the function to call; None once the timer has fired or been cancelled.
    :ivar owner: the process that owns the timer, if any.
    """

    __slots__ = ("_at", "_cancelled", "_clock", "args", "func", "kwargs", "owner")

    def __init__(
        self,
        clock: SimulatedClock,
        at: float,
        func: Callable[..., object],
        args: tuple[Any, ...],
        kwargs: Mapping[str, Any],
        owner: object,
    ) -> None:
        self._clock = clock
        self._at = at
        self._cancelled = False
        self.func: Callable[..., object] | None = func
        self.args = args
        self.kwargs = kwargs
        self.owner = owner

    def getTime(self) -> float:
        return self._at

    def active(self) -> bool:
        return self.func is not None

    def cancel(self) -> None:
        self._need_active()
        self._cancelled = True
        self.func, self.args = None, ()
        self._clock.dropped()

    def delay(self, secondsLater: float) -> None:
        self._put(self._at + secondsLater)

    def reset(self, secondsFromNow: float) -> None:
        self._put(self._clock.seconds() + secondsFromNow)

    def _put(self, at: float) -> None:
        self._need_active()
        before, self._at = self._at, at
        if at < before:
            self._clock.push(self)

    def _need_active(self) -> None:
        if self.func is None:
            raise AlreadyCancelled if self._cancelled else AlreadyCalled


@implementer(IReactorTime)
class SimulatedClock:
    """A heap-based replacement for Twisted's test clock, which sorts all calls at every event.

    Calls run in time order, and calls with the same time in the order of their creation. A
    postponed call keeps its heap entry until its old time; a call that is moved earlier gets a
    second entry. Cancelled calls are dropped when they are due or when they make up half of the
    heap.
    """

    def __init__(self) -> None:
        self._now = 0.0
        self._entries: list[tuple[float, int, Timer]] = []  # a heap
        self._number = 0
        self._cancelled = 0

    def seconds(self) -> float:
        return self._now

    def callLater(
        self, delay: float, callable: Callable[..., object], *args: object, **kw: object
    ) -> IDelayedCall:
        return self.call_for(None, delay, callable, args, kw)

    def call_for(
        self,
        owner: object,
        delay: float,
        func: Callable[..., object],
        args: tuple[Any, ...],
        kwargs: Mapping[str, Any],
    ) -> Timer:
        """Schedule a call that belongs to the process `owner`."""
        assert delay >= 0, delay
        timer = Timer(self, self._now + delay, func, args, kwargs, owner)
        self.push(timer)
        return timer

    def timers_of(self, owner: object) -> list[Timer]:
        """Return the pending timers of a process in the order of their creation."""
        theirs = [
            (number, timer)
            for _, number, timer in self._entries
            if timer.owner is owner and timer.active()
        ]
        return [*dict.fromkeys(timer for _, timer in sorted(theirs))]  # the numbers are unique

    def getDelayedCalls(self) -> list[IDelayedCall]:
        return [*{timer: None for _, _, timer in self._entries if timer.active()}]

    @property
    def next_at(self) -> float:
        """The time of the next call, or infinity if there is none."""
        entries = self._entries
        while entries:
            at, number, timer = entries[0]
            if timer.func is None:
                heappop(entries)
            elif timer._at > at:
                heapreplace(entries, (timer._at, number, timer))
            else:
                return at
        return math.inf

    def advance(self, amount: float) -> None:
        """Advance the clock by `amount` and run all due calls, including newly scheduled ones."""
        self.advance_to(self._now + amount)

    def advance_to(self, at: float) -> None:
        """Advance the clock to the time `at`, never backwards, and run all due calls."""
        self._now = max(self._now, at)
        while self.next_at <= self._now:
            timer = heappop(self._entries)[2]
            func, timer.func = timer.func, None
            assert func is not None, "next_at drops inactive timers"
            func(*timer.args, **timer.kwargs)

    def push(self, timer: Timer) -> None:
        """Add a heap entry for a timer that is new or was moved to an earlier time."""
        self._number += 1
        heappush(self._entries, (timer._at, self._number, timer))

    def dropped(self) -> None:
        """Count a cancelled timer, and compact the heap if there are many."""
        self._cancelled += 1
        if self._cancelled > _FEW and self._cancelled * 2 > len(self._entries):
            self._cancelled = 0
            self._entries = [one for one in self._entries if one[2].active()]
            heapify(self._entries)
