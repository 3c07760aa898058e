"""Helpers for concurrent coroutines and background tasks."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Iterable
from functools import partial
from typing import Any, TypeAlias, TypeVar

from twisted.internet.defer import CancelledError, Deferred, DeferredList, FirstError, gatherResults
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.errors import GridError

T = TypeVar("T")

FatalCheck: TypeAlias = Callable[[BaseException | None], bool]
"""Takes a task's exception, and returns True if it is fatal and has already been reported."""

_log = Logger()


async def gather(works: Iterable[Coroutine[Deferred[Any], Any, T]]) -> list[T]:
    """Run coroutines concurrently. The first error cancels the others and is raised."""
    running = [Deferred.fromCoroutine(work) for work in works]
    try:
        return await gatherResults(running, consumeErrors=True)
    except FirstError as error:
        for work in running:
            work.cancel()
        await DeferredList(running, consumeErrors=True)
        reason = error.subFailure.value
        assert reason is not None
        raise reason from error
    except CancelledError:
        for work in running:
            work.cancel()
        raise


def start_eagerly(work: Coroutine[Deferred[Any], Any, T]) -> Deferred[T] | None:
    """Run a coroutine up to its first wait. Return a Deferred for the rest, or None if it finished.

    Most request handlers finish without waiting, and a Deferred would cost more than they do.
    """
    try:
        awaited = work.send(None)
    except StopIteration:
        return None
    return Deferred.fromCoroutine(_rest(work, awaited))


def _rest(
    work: Coroutine[Deferred[Any], Any, T], awaited: Deferred[Any]
) -> Generator[Deferred[Any], Any, T]:
    while True:
        step: Callable[[], Deferred[Any]]
        try:
            step = partial(work.send, (yield awaited))
        except GeneratorExit:
            work.close()  # the wrapper is being closed
            raise
        except BaseException as error:
            step = partial(work.throw, error)
        try:
            awaited = step()
        except StopIteration as end:
            result: T = end.value
            return result


def shielded(work: Coroutine[Deferred[Any], Any, T]) -> Deferred[T]:
    """Run a coroutine to completion, even if the returned Deferred is cancelled."""
    return release_if_cancelled(Deferred.fromCoroutine(work), lambda _: None)


def release_if_cancelled(opening: Deferred[T], release: Callable[[T], object]) -> Deferred[T]:
    """Wait for a resource, and pass it to `release` if the wait was cancelled before it arrived."""
    waiting: Deferred[T] = Deferred()

    def deliver(outcome: T | Failure) -> None:
        if not waiting.called:
            waiting.callback(outcome)
        elif isinstance(outcome, Failure):
            _log_failure(outcome)
        else:
            release(outcome)

    opening.addBoth(deliver)
    return waiting


def _log_failure(failure: Failure) -> None:
    """Log a failure that has no waiter. A GridError is expected; anything else is a bug."""
    if failure.check(GridError):
        _log.warn("background task failed: {error}", error=failure.value)
    else:
        _log.failure("background task failed", failure=failure)


class Loop:
    """A function that is called periodically.

    An exception is logged as a bug, and the loop continues, because a leader whose background work
    has stopped would be worse.

    :param what: the name of the work, for the log.
    """

    def __init__(
        self, clock: IReactorTime, turn: Callable[[], object], *, seconds: float, what: str
    ) -> None:
        self._clock = clock
        self._tick = turn
        self._seconds = seconds
        self._what = what
        self._next: IDelayedCall | None = None

    def start(self) -> None:
        """Call the periodic function now, and schedule the next call for a full interval after it
        returns.
        """
        self._next = self._clock.callLater(self._seconds, self.start)
        try:
            self._tick()
        except Exception:
            _log.failure("{what} failed", what=self._what)
        if self._next.active():
            self._next.reset(self._seconds)

    def stop(self) -> None:
        if self._next is not None and self._next.active():
            self._next.cancel()


class Tasks:
    """A set of background tasks, which are tracked until they end and whose failures are logged.

    :param ends: called with a task's exception. If it returns True, the failure is not logged here.
    """

    def __init__(self, what: str, ends: FatalCheck = lambda _: False) -> None:
        self._what = what
        self._ends = ends
        self._running: dict[Deferred[None], None] = {}  # ordered, for determinism

    def __len__(self) -> int:
        return len(self._running)

    def begin(self, work: Coroutine[Deferred[Any], Any, None]) -> None:
        task = Deferred.fromCoroutine(work)
        if task.called and not isinstance(task.result, Failure):
            return
        self._running[task] = None
        task.addErrback(self._failed)
        task.addBoth(lambda _: self._running.pop(task, None))

    async def finish(self) -> None:
        """Wait for all running tasks to finish."""
        await DeferredList(list(self._running))

    async def stop(self) -> None:
        """Cancel all running tasks and wait for them to end."""
        running = list(self._running)
        for task in running:
            task.cancel()
        await DeferredList(running)

    def _failed(self, failure: Failure) -> None:
        if not failure.check(CancelledError) and not self._ends(failure.value):
            _log.failure("{what} failed", failure=failure, what=self._what)
