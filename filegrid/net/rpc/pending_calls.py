"""The calls that one end of a link has made, and the end of those that take too long.

A client may be on a slow way, on which 256 KiB take longer than any answer. So the time of its
calls is that in which nothing moves: it begins anew once the peer has taken what is asked, and as
long as a long answer comes in.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.errors import DeadlineExceeded, GridError
from filegrid.model import Identity
from filegrid.net.rpc.exchange import Exchange, Sink, Way

MOVING_SECONDS = 0.5
"""On a way that is not cut something moves within this time."""


class Exchanges:
    """Those that are under way, by their ids.

    :param take_back: tells the peer that nobody waits for this one any more.
    :param way: says how far it is; None where a slow one is as good as none.
    """

    def __init__(
        self,
        clock: IReactorTime,
        peer: Identity,
        take_back: Callable[[Exchange], None],
        way: Callable[[], Way] | None = None,
    ) -> None:
        self._way = way
        self._clock = clock
        self._peer = peer
        self._take_back = take_back
        self._all: dict[int, Exchange] = {}
        self._timer: IDelayedCall | None = None
        self._timer_at = math.inf  # when it goes off

    def __len__(self) -> int:
        return len(self._all)

    def add(self, exchange: Exchange) -> None:
        self._all[exchange.call_id] = exchange
        look_at = self._look_at(exchange)
        if look_at < self._timer_at:
            self._watch(look_at)

    def get(self, call_id: int) -> Exchange | None:
        return self._all.get(call_id)

    def pop(self, call_id: int) -> Exchange | None:
        return self._all.pop(call_id, None)

    def sinks(self) -> Iterator[Sink]:
        return (one.sink for one in self._all.values() if one.sink is not None)

    def end(self, error: GridError) -> None:
        """The link is lost, and all of them fail."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        exchanges, self._all = self._all, {}
        for exchange in exchanges.values():
            exchange.finish(error)

    def _look_at(self, exchange: Exchange) -> float:
        """When to do so next: a moment before its deadline, to see then whether anything moves."""
        if self._way is None or exchange.way is not None:
            return exchange.deadline_at
        return exchange.deadline_at - min(MOVING_SECONDS, exchange.timeout_seconds / 2)

    def _watch(self, look_at: float) -> None:
        """One timer serves all calls: most are answered long before it goes off."""
        self._timer_at = look_at
        left = max(0.0, look_at - self._clock.seconds())
        if self._timer is not None:
            self._timer.reset(left)
        else:
            self._timer = self._clock.callLater(left, self._look)

    def _look(self) -> None:
        self._timer, self._timer_at = None, math.inf
        now = self._clock.seconds()
        for exchange in list(self._all.values()):
            if self._look_at(exchange) > now:
                continue
            if exchange.sink is not None and exchange.sink.held:
                exchange.touch()  # it is silent because we want it so
            elif self._way is not None and exchange.deadline_at > now:
                exchange.way = self._way()
            elif self._way is None or not self._goes_on(exchange, self._way()):
                self._take_back(exchange)
                late = f"no answer in {exchange.timeout_seconds:g} s"
                exchange.finish(DeadlineExceeded(late, str(self._peer)))
        first_at = min(map(self._look_at, self._all.values()), default=math.inf)
        if first_at < self._timer_at:
            self._watch(first_at)

    def _goes_on(self, exchange: Exchange, way: Way) -> bool:
        """Whether the peer gets more time: it has taken more of what was on its way to it, or what
        comes from it is so long that no answer was whole meanwhile."""
        before = exchange.way
        if before is None:
            return False
        if way.received > before.received and way.answers == before.answers:
            exchange.touch()  # it may be this answer; if not, this one comes behind it
            return True
        if not before.taken < min(before.written, way.taken):
            return False
        has_all = way.taken >= before.written  # and what others have asked since is their affair
        exchange.way = way._replace(
            written=before.written, taken=before.written if has_all else way.taken
        )
        seconds = exchange.timeout_seconds if has_all else MOVING_SECONDS
        exchange.deadline_at = self._clock.seconds() + seconds
        return True
