"""A simulated process: a clock and threads that stop with it.

A coroutine that the garbage collector finds runs its `finally` blocks, and what waited for those
goes on: the dead would walk. So what killed processes waited for is kept until their grid ends;
then nobody is told of anything any more, and all of it may go.
"""

from __future__ import annotations

import gc
from collections import defaultdict, deque
from collections.abc import Callable
from typing import Any, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure
from zope.interface import implementer

from filegrid.monitoring.work import measured
from filegrid.runtime import Threads
from filegrid.simulation.machine.clock import SimulatedClock, Timer

T = TypeVar("T")

WORK_SECONDS = 0.0001
"""What a piece of blocking work takes; the disk's own slowness comes on top."""

_FAR_SECONDS = 1e9

_ROUNDING_SECONDS = 1e-7

_buried: dict[SimulatedClock, list[object]] = defaultdict(list)
"""What killed processes were waiting for, by the clock of their grid."""


def deferreds() -> list[Deferred[Any]]:
    """All that there are in this process."""
    # issubclass would ask the metaclass, of each object in turn.
    return [one for one in gc.get_objects() if Deferred in type(one).__mro__]


def end_all(clock: SimulatedClock, *, but: list[Deferred[Any]]) -> None:
    """Nothing of a grid goes on any more, neither what waits nor what is cleaned up after it.

    :param but: the Deferreds that were there before the grid was.
    """
    others = {id(one) for one in but}
    for one in deferreds():
        if id(one) not in others:
            one.pause()
    _buried.pop(clock, None)


@implementer(IReactorTime)
class ProcessClock:
    """The grid's clock as one process sees it; when the process ends, its timers are gone.

    :param rate: how fast it runs; the grid's own with 1.
    """

    def __init__(self, clock: SimulatedClock, rate: float = 1.0) -> None:
        self._clock = clock
        self._rate = rate
        self._held: list[tuple[float, Timer]] = []
        self.paused = False
        self._ended = False

    def seconds(self) -> float:
        return self._clock.seconds() * self._rate

    def callLater(
        self, delay: float, callable: Callable[..., object], *args: object, **kwargs: object
    ) -> IDelayedCall:
        if self._rate != 1.0 and delay:
            # Rounded down it would come a moment before its time, and again without end.
            delay = delay / self._rate + _ROUNDING_SECONDS
        timer = self._clock.call_for(self, delay, callable, args, kwargs)
        if self._ended:
            self._bury(timer)
        return timer

    def getDelayedCalls(self) -> list[IDelayedCall]:
        return [*self._clock.timers_of(self)]

    def pause(self) -> None:
        """As SIGSTOP: no timer runs, and time goes on."""
        if self.paused:
            return
        self.paused = True
        self._held = sorted(
            ((timer.getTime(), timer) for timer in self._clock.timers_of(self)),
            key=lambda one: one[0],
        )
        for _, timer in self._held:
            timer.delay(_FAR_SECONDS)

    def resume(self) -> None:
        """As SIGCONT: what came due meanwhile runs at once, in the order of its times."""
        now, held = self._clock.seconds(), self._held
        self.paused, self._held = False, []
        for place, (due_at, timer) in enumerate(held):
            if timer.active():
                timer.reset(max(due_at - now, place * 1e-9))

    def end(self) -> None:
        """As when the process is killed: nothing of it runs any more."""
        self._ended = True
        for timer in self._clock.timers_of(self):
            self._bury(timer)

    def _bury(self, timer: Timer) -> None:
        _buried[self._clock].append((timer.func, timer.args))
        timer.cancel()


class SimulatedThreads:
    """Blocking work, done a little later on the simulated clock; lanes keep their order."""

    def __init__(
        self, clock: IReactorTime, work_seconds: Callable[[], float] = lambda: WORK_SECONDS
    ) -> None:
        self._clock = clock
        self._work_seconds = work_seconds
        self._lanes: dict[str, _Lane] = {}
        self._hanging: list[tuple[Any, ...]] | None = None

    def run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        return measured("disk", self._run, work, *args)

    def _run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        done: Deferred[T] = Deferred()
        self._clock.callLater(self._work_seconds(), self._do, done, work, args)
        return done

    def lane(self, name: str) -> Threads:
        return self._lanes.setdefault(name, _Lane(self))

    @property
    def hangs(self) -> bool:
        return self._hanging is not None

    def hang(self) -> None:
        """As a disk that does not answer: work that is begun does not end, nor fail."""
        self._hanging = self._hanging or []

    def go_on(self) -> None:
        """What hung ends now."""
        hanging, self._hanging = self._hanging or [], None
        for one in hanging:
            self._do(*one)

    def _do(self, done: Deferred[T], work: Callable[..., T], args: tuple[object, ...]) -> None:
        if self._hanging is not None:
            self._hanging.append((done, work, args))
            return
        try:
            result = work(*args)
        except Exception:
            outcome: T | Failure = Failure()
        else:
            outcome = result
        if not done.called:  # cancelled: as with a real thread, the work was done all the same
            done.callback(outcome)


class _Lane:
    """One piece of work at a time."""

    def __init__(self, threads: SimulatedThreads) -> None:
        self._threads = threads
        self._queue: deque[Callable[[], Deferred[None]]] = deque()
        self._busy = False

    def run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        done: Deferred[T] = Deferred()

        def begin() -> Deferred[None]:
            running = self._threads.run(work, *args)
            return running.addBoth(lambda outcome: None if done.called else done.callback(outcome))

        self._queue.append(begin)
        self._next()
        return done

    def lane(self, name: str) -> Threads:
        return self._threads.lane(name)

    def _next(self) -> None:
        if self._busy or not self._queue:
            return
        self._busy = True
        self._queue.popleft()().addBoth(self._ended)

    def _ended(self, _: object) -> None:
        self._busy = False
        self._next()
