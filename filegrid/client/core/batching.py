"""Combine the requests made in one reactor iteration into batches.

A call costs several times as much as one more item in it. No request is delayed to fill a batch: a
request that is alone in its iteration is sent alone.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Generic, TypeVar

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.python.failure import Failure

from filegrid.errors import Cancelled, Unavailable
from filegrid.net.tasks import Tasks
from filegrid.trace import combine, current, enter

T = TypeVar("T")


class PendingRequest(Generic[T]):
    """A request whose caller waits until `answer` fires or is cancelled."""

    def __init__(self) -> None:
        self.answer: Deferred[T] = Deferred(lambda _: None)
        self.trace = current()

    def done(self, result: T) -> None:
        if not self.answer.called:
            self.answer.callback(result)

    def fail(self, error: Exception) -> None:
        if not self.answer.called:
            self.answer.errback(Failure(error))


A = TypeVar("A", bound=PendingRequest[Any])


class Batcher(Generic[A]):
    """A queue that sends pending requests in batches.

    :param count: returns how many requests from the front of the queue form the next batch; at
        least one.
    :param carry: sends a batch and answers its requests. If it raises, the unanswered requests fail
        with that error.
    :param max_in_flight: the limit on concurrent batches. Further requests wait for the next batch.
    :param eager: whether to send a request immediately, on its own, if nothing is in flight.
    """

    def __init__(
        self,
        clock: IReactorTime,
        tasks: Tasks,
        count: Callable[[Sequence[A]], int],
        carry: Callable[[Sequence[A]], Awaitable[None]],
        max_in_flight: float = math.inf,
        *,
        eager: bool = False,
    ) -> None:
        self._clock = clock
        self._eager = eager
        self._tasks = tasks
        self._count = count
        self._carry = carry
        self._max_in_flight = max_in_flight
        self._waiting: deque[A] = deque()
        self._in_flight = 0
        self._dispatch_timer: IDelayedCall | None = None
        self._closed = False

    @property
    def idle(self) -> bool:
        return not self._waiting and not self._in_flight

    def add(self, one: A) -> None:
        if self._closed:
            one.fail(Unavailable("the client is closed", advice="connect again"))
            return
        self._waiting.append(one)
        if self._eager and self._dispatch_timer is None and not self._in_flight:
            self._dispatch()
            return
        if self._dispatch_timer is None and self._in_flight < self._max_in_flight:
            self._dispatch_timer = self._clock.callLater(0, self._dispatch)

    def close(self) -> None:
        """Fail the queued requests. Batches in flight end when their tasks are stopped."""
        self._closed = True
        if self._dispatch_timer is not None:
            self._dispatch_timer.cancel()
            self._dispatch_timer = None
        while self._waiting:
            self._waiting.popleft().fail(Unavailable("the client was closed"))

    def _dispatch(self) -> None:
        self._dispatch_timer = None
        while self._waiting and self._in_flight < self._max_in_flight:
            together = [self._waiting.popleft() for _ in range(self._count(self._waiting))]
            batch = [one for one in together if not one.answer.called]
            if batch:
                self._in_flight += 1
                self._tasks.begin(self._send_batch(batch))

    async def _send_batch(self, batch: Sequence[A]) -> None:
        enter(combine(one.trace for one in batch))  # applies until this coroutine ends
        try:
            await self._carry(batch)
        except CancelledError:
            for one in batch:
                one.fail(Cancelled("the client was closed"))
            raise
        except Exception as error:
            for one in batch:
                one.fail(error)
        finally:
            self._in_flight -= 1
            if self._dispatch_timer is None and self._waiting:  # deferred, to avoid deep recursion
                self._dispatch_timer = self._clock.callLater(0, self._dispatch)
