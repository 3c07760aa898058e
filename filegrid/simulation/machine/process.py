"""The clock and threads of a simulated process, which stop when the process is killed.

A coroutine that is garbage collected runs its `finally` blocks and wakes its waiters, which would
let a killed process run code. The pending calls of killed processes are therefore kept alive until
their grid ends. All its Deferreds are then paused, so they can be collected safely.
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
"""The duration of a blocking call, not counting any injected disk latency."""

_FAR_SECONDS = 1e9

_ROUNDING_SECONDS = 1e-7

_buried: dict[SimulatedClock, list[object]] = defaultdict(list)
"""The pending calls of killed processes, keyed by the clock of their grid."""


def deferreds() -> list[Deferred[Any]]:
    """Return all Deferreds in this Python process."""
    # issubclass would call the metaclass for every object.
    return [one for one in gc.get_objects() if Deferred in type(one).__mro__]


def end_all(clock: SimulatedClock, *, but: list[Deferred[Any]]) -> None:
    """Pause all Deferreds of a grid, so that neither callbacks nor cleanup code run again.

    :param but: the Deferreds that existed before the grid was created.
    """
    others = {id(one) for one in but}
    for one in deferreds():
        if id(one) not in others:
            one.pause()
    _buried.pop(clock, None)


@implementer(IReactorTime)
class ProcessClock:
    """One process's view of the grid's clock. Its timers are dropped when the process ends.

    :param rate: the speed of this clock relative to the grid's.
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
            # If rounded down, the timer would fire slightly early and be rescheduled forever.
            delay = delay / self._rate + _ROUNDING_SECONDS
        timer = self._clock.call_for(self, delay, callable, args, kwargs)
        if self._ended:
            self._bury(timer)
        return timer

    def getDelayedCalls(self) -> list[IDelayedCall]:
        return [*self._clock.timers_of(self)]

    def pause(self) -> None:
        """Hold all timers while time continues, as SIGSTOP does."""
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
        """Run the overdue timers at once and in order, as after SIGCONT."""
        now, held = self._clock.seconds(), self._held
        self.paused, self._held = False, []
        for place, (due_at, timer) in enumerate(held):
            if timer.active():
                timer.reset(max(due_at - now, place * 1e-9))

    def end(self) -> None:
        """Drop all current and future timers, as when the process is killed."""
        self._ended = True
        for timer in self._clock.timers_of(self):
            self._bury(timer)

    def _bury(self, timer: Timer) -> None:
        _buried[self._clock].append((timer.func, timer.args))
        timer.cancel()


class SimulatedThreads:
    """A simulated thread pool that runs blocking calls after a delay. Calls on one named thread (a
    lane) run in order.
    """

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
        """Make blocking calls hang without failing, as on an unresponsive disk."""
        self._hanging = self._hanging or []

    def unhang(self) -> None:
        """Complete all calls that were hanging."""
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
        if not done.called:  # as with a real thread, a cancelled call still runs
            done.callback(outcome)


class _Lane:
    """A queue that runs one blocking call at a time."""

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
