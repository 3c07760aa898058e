"""The clock of a simulation."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from heapq import heapify, heappop, heappush, heapreplace
from typing import Any

from twisted.internet.error import AlreadyCalled, AlreadyCancelled
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from zope.interface import implementer

_FEW = 256
"""Cancelled calls that are not worth looking for, however few others there are."""


@implementer(IDelayedCall)
class Timer:
    """A call that is to come.

    :ivar func: what is called; None once it was, or was cancelled.
    :ivar owner: the process whose timer it is, where it is one's.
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
    """As Twisted's own for tests, which sorts all calls at each event, for thousands of events.

    Calls run in the order of their times, those of the same time in the order in which they came.
    A call that is put off stays where it is until its old time comes; one that is brought forward
    has a second entry; a cancelled one is dropped when its time comes, or they are half of all.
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
        """As :meth:`callLater`, of one process."""
        assert delay >= 0, delay
        timer = Timer(self, self._now + delay, func, args, kwargs, owner)
        self.push(timer)
        return timer

    def timers_of(self, owner: object) -> list[Timer]:
        """Those of a process that are to come, in the order in which they were made."""
        theirs = [
            (number, timer)
            for _, number, timer in self._entries
            if timer.owner is owner and timer.active()
        ]
        return [*dict.fromkeys(timer for _, timer in sorted(theirs))]  # each number is there once

    def getDelayedCalls(self) -> list[IDelayedCall]:
        return [*{timer: None for _, _, timer in self._entries if timer.active()}]

    @property
    def next_at(self) -> float:
        """When the next call is due; infinity where there is none."""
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
        """Let time pass, and run what becomes due, also what is begun meanwhile."""
        self.advance_to(self._now + amount)

    def advance_to(self, at: float) -> None:
        """As :meth:`advance`, to a time; never backwards."""
        self._now = max(self._now, at)
        while self.next_at <= self._now:
            timer = heappop(self._entries)[2]
            func, timer.func = timer.func, None
            assert func is not None, "next_at has dropped the others"
            func(*timer.args, **timer.kwargs)

    def push(self, timer: Timer) -> None:
        """It is due at its time, which is earlier than any at which it was due before."""
        self._number += 1
        heappush(self._entries, (timer._at, self._number, timer))

    def dropped(self) -> None:
        """A timer was cancelled."""
        self._cancelled += 1
        if self._cancelled > _FEW and self._cancelled * 2 > len(self._entries):
            self._cancelled = 0
            self._entries = [one for one in self._entries if one[2].active()]
            heapify(self._entries)
