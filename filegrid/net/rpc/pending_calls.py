"""Track a link's outgoing calls and enforce their timeouts.

A client may be on a network so slow that 256 KiB take longer than the timeout. Its calls therefore
time out only without progress: the timeout restarts when the peer has received the request, and for
as long as a large response is arriving.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.errors import DeadlineExceeded, GridError
from filegrid.model import Identity
from filegrid.net.rpc.exchange import Exchange, LinkProgress, Sink

MOVING_SECONDS = 0.5
"""A working network path makes some progress within this time."""


class PendingCalls:
    """The calls in flight on one link, by id.

    :param take_back: cancels a call at the peer.
    :param way: returns the link's progress counters. If None, progress does not extend timeouts.
    """

    def __init__(
        self,
        clock: IReactorTime,
        peer: Identity,
        take_back: Callable[[Exchange], None],
        way: Callable[[], LinkProgress] | None = None,
    ) -> None:
        self._way = way
        self._clock = clock
        self._peer = peer
        self._cancel = take_back
        self._all: dict[int, Exchange] = {}
        self._timer: IDelayedCall | None = None
        self._timer_at = math.inf  # when the timer fires

    def __len__(self) -> int:
        return len(self._all)

    def add(self, exchange: Exchange) -> None:
        self._all[exchange.call_id] = exchange
        check_at = self._check_time(exchange)
        if check_at < self._timer_at:
            self._watch(check_at)

    def get(self, call_id: int) -> Exchange | None:
        return self._all.get(call_id)

    def pop(self, call_id: int) -> Exchange | None:
        return self._all.pop(call_id, None)

    def sinks(self) -> Iterator[Sink]:
        return (one.sink for one in self._all.values() if one.sink is not None)

    def end(self, error: GridError) -> None:
        """Fail all calls because the link is lost."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        exchanges, self._all = self._all, {}
        for exchange in exchanges.values():
            exchange.finish(error)

    def _check_time(self, exchange: Exchange) -> float:
        """Return when to check a call for a timeout next. The connection's byte counters are
        sampled shortly before the deadline, to see at the deadline whether data is still moving.
        """
        if self._way is None or exchange.way is not None:
            return exchange.deadline_at
        return exchange.deadline_at - min(MOVING_SECONDS, exchange.timeout_seconds / 2)

    def _watch(self, check_at: float) -> None:
        """Set the timeout timer that all calls on this connection share to fire at `check_at`. Most
        calls finish long before it fires.
        """
        self._timer_at = check_at
        left = max(0.0, check_at - self._clock.seconds())
        if self._timer is not None:
            self._timer.reset(left)
        else:
            self._timer = self._clock.callLater(left, self._check)

    def _check(self) -> None:
        self._timer, self._timer_at = None, math.inf
        now = self._clock.seconds()
        for exchange in list(self._all.values()):
            if self._check_time(exchange) > now:
                continue
            if exchange.sink is not None and exchange.sink.held:
                exchange.touch()  # this end has paused the data
            elif self._way is not None and exchange.deadline_at > now:
                exchange.way = self._way()
            elif self._way is None or not self._extend(exchange, self._way()):
                self._cancel(exchange)
                late = f"no response within {exchange.timeout_seconds:g} s"
                exchange.finish(DeadlineExceeded(late, str(self._peer)))
        first_at = min(map(self._check_time, self._all.values()), default=math.inf)
        if first_at < self._timer_at:
            self._watch(first_at)

    def _extend(self, exchange: Exchange, way: LinkProgress) -> bool:
        """Extend a call's deadline if the link is making progress, and return whether it did.

        Progress means that the peer has received more of the data already sent, or that data is
        arriving but no response is complete yet.
        """
        before = exchange.way
        if before is None:
            return False
        if way.received > before.received and way.answers == before.answers:
            exchange.touch()  # this response is arriving, or is queued behind the one that is
            return True
        if not before.taken < min(before.written, way.taken):
            return False
        has_all = way.taken >= before.written  # later requests do not count
        exchange.way = way._replace(
            written=before.written, taken=before.written if has_all else way.taken
        )
        seconds = exchange.timeout_seconds if has_all else MOVING_SECONDS
        exchange.deadline_at = self._clock.seconds() + seconds
        return True
