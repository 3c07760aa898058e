"""What is asked for in one turn travels together.

One call costs the grid and us several times what one more thing in it does. Nobody waits longer for
company: what is alone in its turn goes alone.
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


class Asked(Generic[T]):
    """Something for which somebody waits, until the answer is called: by being cancelled, too."""

    def __init__(self) -> None:
        self.answer: Deferred[T] = Deferred(lambda _: None)
        self.trace = current()

    def done(self, result: T) -> None:
        if not self.answer.called:
            self.answer.callback(result)

    def fail(self, error: Exception) -> None:
        if not self.answer.called:
            self.answer.errback(Failure(error))


A = TypeVar("A", bound=Asked[Any])


class Batches(Generic[A]):
    """Those that wait, and those that are on their way.

    :param count: how many of these go together next, from the first on; one at least.
    :param carry: answers all of them. What it raises is the answer of those that have none yet.
    :param most_in_flight: batches at once; what comes meanwhile gathers for the next one.
    :param eager: whether one goes at once, and alone, where nothing is on its way.
    """

    def __init__(
        self,
        clock: IReactorTime,
        tasks: Tasks,
        count: Callable[[Sequence[A]], int],
        carry: Callable[[Sequence[A]], Awaitable[None]],
        most_in_flight: float = math.inf,
        *,
        eager: bool = False,
    ) -> None:
        self._clock = clock
        self._eager = eager
        self._tasks = tasks
        self._count = count
        self._carry = carry
        self._most_in_flight = most_in_flight
        self._waiting: deque[A] = deque()
        self._in_flight = 0
        self._soon: IDelayedCall | None = None
        self._closed = False

    @property
    def idle(self) -> bool:
        return not self._waiting and not self._in_flight

    def add(self, one: A) -> None:
        if self._closed:
            one.fail(Unavailable("this client is closed", advice="connect again"))
            return
        self._waiting.append(one)
        if self._eager and self._soon is None and not self._in_flight:
            self._send_off()
            return
        if self._soon is None and self._in_flight < self._most_in_flight:
            self._soon = self._clock.callLater(0, self._send_off)

    def close(self) -> None:
        """Nobody waits any more; what is under way ends with its tasks."""
        self._closed = True
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None
        while self._waiting:
            self._waiting.popleft().fail(Unavailable("this client was closed"))

    def _send_off(self) -> None:
        self._soon = None
        while self._waiting and self._in_flight < self._most_in_flight:
            together = [self._waiting.popleft() for _ in range(self._count(self._waiting))]
            batch = [one for one in together if not one.answer.called]
            if batch:
                self._in_flight += 1
                self._tasks.begin(self._bring(batch))

    async def _bring(self, batch: Sequence[A]) -> None:
        enter(combine(one.trace for one in batch))  # up to the end of this coroutine
        try:
            await self._carry(batch)
        except CancelledError:
            for one in batch:
                one.fail(Cancelled("this client was closed"))
            raise
        except Exception as error:
            for one in batch:
                one.fail(error)
        finally:
            self._in_flight -= 1
            if self._soon is None and self._waiting:  # not at once: there may be thousands
                self._soon = self._clock.callLater(0, self._send_off)
