"""Hedging: a second replica is asked for bytes that are late, and the first answer is taken.

A replica that stalls costs its readers a fraction of a second then, instead of the seconds after
which it has failed. Second requests are few, so that a grid that is slow as a whole is not asked
for twice as much. The first replica is still waited for, though not by the reader: how late it is,
or that it failed, is what shows that its server is ill.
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

from filegrid.client.core.replies import Answers
from filegrid.client.core.retry import Patience
from filegrid.client.servers.latencies import Latencies
from filegrid.errors import DeadlineExceeded, GridError
from filegrid.net.tasks import Tasks
from filegrid.trace import Trace, current, enter, leave

_Blocks = list[memoryview]

MIN_LATE_SECONDS = 0.25
"""Far above what a disk takes that has to seek, or a server that is busy."""

LATE_FACTOR = 4.0
"""Times as long as other servers take."""

UNKNOWN_LATE_SECONDS = 1.0
"""Where too few other servers are known."""

SHARE = 0.1
"""Of all requests, those that may be followed by a second one."""

MAX_SAVED = 10.0
"""Second requests in a row, after many requests that needed none."""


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
    """The second requests of a client, and the first ones that it still waits for."""

    def __init__(self, clock: IReactorTime, latencies: Latencies) -> None:
        self._clock = clock
        self._latencies = latencies
        self._saved = MAX_SAVED
        self._owing: Counter[str] = Counter()
        self._tasks = Tasks("waiting for a replica that is late")

    def owing(self) -> set[str]:
        """Servers that were late and have not answered yet."""
        return {server for server, count in self._owing.items() if count}

    async def next(
        self, first: S, another: Callable[[set[str]], S | None], patience: Patience
    ) -> tuple[S, _Blocks]:
        """The next blocks of a source, or of another one where it is late; and of which.

        :param another: one that would begin at the same place, on none of these servers.
        :raises DeadlineExceeded: where none have come when the patience ends.
        :raises GridError: where nobody who was asked has them.
        """
        answer = Deferred.fromCoroutine(first.next())
        if answer.called:
            return first, await answer
        self._saved = min(MAX_SAVED, self._saved + SHARE)
        race = _Race(self._clock.seconds(), first, answer)
        look = partial(self._late, race, another, patience, current())
        race.timer = self._clock.callLater(MIN_LATE_SECONDS, look)
        won = await race.over
        for source, owed in race.left.items():
            self._owing[source.server] += 1
            self._tasks.begin(self._wait_for(source, owed))
        return won

    def _late(
        self,
        race: _Race[S],
        another: Callable[[set[str]], S | None],
        patience: Patience,
        trace: Trace | None,
    ) -> None:
        """Nobody has answered; ask another one, if it is time.

        As long as bytes come it is not late: on a slow link they would come no sooner from others.
        """
        now = self._clock.seconds()
        moved_bytes = sum(source.moved_bytes for source in race.left)
        if moved_bytes != race.moved_bytes:
            race.moved_bytes = moved_bytes
            patience.renew()
        if not patience.left_seconds:
            race.fail(Failure(DeadlineExceeded("nothing came in time")))
            return
        received_bytes = sum(source.received_bytes for source in race.left)
        if received_bytes != race.received_bytes:
            race.received_bytes, race.silent_since = received_bytes, now
        usual = self._latencies.elsewhere(race.first.server)
        seconds = UNKNOWN_LATE_SECONDS if usual is None else LATE_FACTOR * usual
        late_at = race.silent_since + max(MIN_LATE_SECONDS, seconds)
        may_ask = late_at <= now and self._saved >= 1.0
        asked = {source.server for source in race.left}
        if may_ask and (next_one := another(asked)) is not None:
            self._saved -= 1.0
            race.silent_since = now
            token = enter(trace)
            race.wait_for(next_one, Deferred.fromCoroutine(next_one.next()))
            leave(token)
        if not race.over.called:
            seconds = late_at - now if late_at > now else MIN_LATE_SECONDS
            look = partial(self._late, race, another, patience, trace)
            race.timer = self._clock.callLater(min(seconds, patience.left_seconds), look)

    async def close(self) -> None:
        """Wait for nobody any more."""
        await self._tasks.stop()

    async def _wait_for(self, source: BlockSource, answer: Deferred[_Blocks]) -> None:
        with suppress(GridError):  # the source tells
            await answer
        source.drop()
        self._owing[source.server] -= 1


class _Race(Answers[S, _Blocks, tuple[S, _Blocks]]):
    """Sources that were asked for the same blocks: over with the first that has them, or where the
    last one has failed.
    """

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
