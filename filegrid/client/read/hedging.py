"""Hedged reads: if a replica is late, ask a second one and use the first reply.

A stalled replica then costs a fraction of a second instead of a timeout of several seconds. Hedges
are throttled, so that a grid that is slow everywhere does not get twice the load. The first request
continues in the background, because its delay or failure shows that the server is unhealthy.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Protocol, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from filegrid.client.core.replies import ReplyCollector
from filegrid.client.core.retry import RetryBudget
from filegrid.client.servers.latencies import Latencies
from filegrid.errors import DeadlineExceeded, GridError
from filegrid.net.tasks import Tasks
from filegrid.trace import Trace, current, enter, leave

_Blocks = list[memoryview]

MIN_LATE_SECONDS = 0.25
"""The minimum wait for a replica before the same read is sent to a second one. It is well above the
delay of a disk seek or a busy server.
"""

LATE_FACTOR = 4.0
"""A read is also sent to a second replica after this multiple of the other servers' median
latency.
"""

UNKNOWN_LATE_SECONDS = 1.0
"""The wait before a read is also sent to a second replica, if too few other servers have been
measured.
"""

HEDGE_FRACTION = 0.1
"""The fraction of requests that may be hedged."""

MAX_HEDGE_BURST = 10.0
"""The largest burst of hedges, which is the capacity of the token bucket."""


class BlockSource(Protocol):
    """A read from one replica, which can be raced against a read from another."""

    server: str

    @property
    def received_bytes(self) -> int: ...

    @property
    def moved_bytes(self) -> int: ...

    async def next(self) -> _Blocks: ...

    def drop(self) -> None: ...


S = TypeVar("S", bound=BlockSource)


class Hedges:
    """A client's state for hedged reads, which repeat a slow read on a second replica: the rate
    limit on them, and the slow requests that are still outstanding.
    """

    def __init__(self, clock: IReactorTime, latencies: Latencies) -> None:
        self._clock = clock
        self._latencies = latencies
        self._tokens = MAX_HEDGE_BURST
        self._outstanding: Counter[str] = Counter()
        self._tasks = Tasks("waiting for a late replica")

    def late_servers(self) -> set[str]:
        """Return the chunk servers that still owe a reply to a read that another replica answered
        first.
        """
        return {server for server, count in self._outstanding.items() if count}

    async def next(
        self, first: S, another: Callable[[set[str]], S | None], retry_budget: RetryBudget
    ) -> tuple[S, _Blocks]:
        """Read the next blocks, hedging if `first` is late. Return the winning source and its
        blocks.

        :param another: returns a source at the same offset that is on none of the given servers.
        :raises DeadlineExceeded: if no data arrives within the retry budget.
        :raises GridError: if all sources fail.
        """
        answer = Deferred.fromCoroutine(first.next())
        if answer.called:
            return first, await answer
        self._tokens = min(MAX_HEDGE_BURST, self._tokens + HEDGE_FRACTION)
        race = _Race(self._clock.seconds(), first, answer)
        check = partial(self._late, race, another, retry_budget, current())
        race.timer = self._clock.callLater(MIN_LATE_SECONDS, check)
        won = await race.over
        for source, owed in race.left.items():
            self._outstanding[source.server] += 1
            self._tasks.begin(self._wait_for(source, owed))
        return won

    def _late(
        self,
        race: _Race[S],
        another: Callable[[set[str]], S | None],
        retry_budget: RetryBudget,
        trace: Trace | None,
    ) -> None:
        """Check a read that no replica has answered yet, and send it to another replica if it is
        overdue.

        A source that is still receiving data is not late, because on a slow link another would be
        no faster.
        """
        now = self._clock.seconds()
        moved_bytes = sum(source.moved_bytes for source in race.left)
        if moved_bytes != race.moved_bytes:
            race.moved_bytes = moved_bytes
            retry_budget.renew()
        if not retry_budget.left_seconds:
            race.fail(Failure(DeadlineExceeded("no data arrived before the timeout")))
            return
        received_bytes = sum(source.received_bytes for source in race.left)
        if received_bytes != race.received_bytes:
            race.received_bytes, race.silent_since = received_bytes, now
        usual = self._latencies.median_of_others(race.first.server)
        seconds = UNKNOWN_LATE_SECONDS if usual is None else LATE_FACTOR * usual
        late_at = race.silent_since + max(MIN_LATE_SECONDS, seconds)
        may_ask = late_at <= now and self._tokens >= 1.0
        asked = {source.server for source in race.left}
        if may_ask and (next_one := another(asked)) is not None:
            self._tokens -= 1.0
            race.silent_since = now
            token = enter(trace)
            race.wait_for(next_one, Deferred.fromCoroutine(next_one.next()))
            leave(token)
        if not race.over.called:
            seconds = late_at - now if late_at > now else MIN_LATE_SECONDS
            check = partial(self._late, race, another, retry_budget, trace)
            race.timer = self._clock.callLater(min(seconds, retry_budget.left_seconds), check)

    async def close(self) -> None:
        """Cancel the slow reads that are still outstanding after another replica answered first."""
        await self._tasks.stop()

    async def _wait_for(self, source: BlockSource, answer: Deferred[_Blocks]) -> None:
        with suppress(GridError):  # the source reports its own failure
            await answer
        source.drop()
        self._outstanding[source.server] -= 1


class _Race(ReplyCollector[S, _Blocks, tuple[S, _Blocks]]):
    """A race between sources of the same blocks. It ends when one succeeds or all have failed."""

    def __init__(self, now: float, first: S, answer: Deferred[_Blocks]) -> None:
        super().__init__()
        self.first = first
        self.received_bytes = first.received_bytes
        self.moved_bytes = first.moved_bytes
        self.silent_since = now
        self.wait_for(first, answer)

    def judge(self, asked: S, outcome: _Blocks | Failure) -> None:
        if not isinstance(outcome, Failure):
            self.end((asked, outcome))
        elif not self.left:
            self.fail(outcome)

    def give_up(self) -> None:
        sources = list(self.left)
        super().give_up()
        for source in sources:
            source.drop()
