"""Keepalives: detect a dead peer when the connection reports no error.

A power loss, a network that drops packets, or a firewall that forgets a connection ends it on one
side only. A sender finds out eventually, but a pure receiver never does. Each end therefore ensures
that it both sends and receives something in every interval, and gives up after several silent
intervals.

A ping is a call without a request. Every release responds to it, if only with an unknown-request
error, so one ping serves both ends. An end that only receives also pings, so that the sender hears
from it while the sender's own ping is queued behind its data.

While calls are in flight on a data connection, the interval is short. A sender then detects a dead
machine within seconds, and a server is not blamed for a silent server further down the pipeline,
because its own keepalives still arrive. A slow disk does not delay them.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.protocol.frames import Plane

KEEPALIVE_SECONDS = {Plane.CONTROL: 3.0, Plane.DATA: 30.0}
"""The keepalive interval for control links and for idle data links. A silent chunk server is
declared dead within seconds, so it should reconnect soon after. A ping costs a head about 0.15 ms,
so 300 idle links take about 1% of its time.
"""

CALL_KEEPALIVE_SECONDS = 1.5
"""The interval on a data link with calls in flight. It detects a dead peer about as fast as the
heads detect a dead chunk server.
"""

MAX_SILENT_INTERVALS = 3
"""The number of silent intervals after which a link is dropped. A peer may miss the first ping
while it is busy, such as a head that is loading inventories and would have to load one again if the
link dropped.
"""


class Keepalive:
    """The keepalive timer for one end of a link.

    :param ask: sends a ping.
    :param is_needed: if this returns False at a tick, the timer stops until it is started again.
    :param is_held: returns whether silence is expected, because this end has paused the peer or is
        not waiting for it.
    :param lost: called once, with the duration of the silence in seconds.
    :ivar heard: whether anything was received since the last tick.
    :ivar sent: whether anything was sent since the last tick.
    """

    def __init__(
        self,
        clock: IReactorTime,
        interval_seconds: float,
        *,
        ask: Callable[[], None],
        is_held: Callable[[], bool],
        lost: Callable[[float], None],
        is_needed: Callable[[], bool] = lambda: True,
    ) -> None:
        self.heard = self.sent = True
        self._clock = clock
        self._interval_seconds = interval_seconds
        self._ask = ask
        self._is_held = is_held
        self._lost = lost
        self._is_needed = is_needed
        self._silent_intervals = 0
        self._tick_at = 0.0
        self._timer: IDelayedCall | None = None

    def start(self) -> None:
        """Start the timer, unless it is already running."""
        if self._timer is None:
            self.heard = self.sent = True
            self._silent_intervals = 0
            self._wait()

    def _wait(self) -> None:
        self._tick_at = self._clock.seconds() + self._interval_seconds
        self._timer = self._clock.callLater(self._interval_seconds, self._tick)

    def stop(self) -> None:
        if self._timer is not None and self._timer.active():
            self._timer.cancel()

    def _tick(self) -> None:
        if not self._is_needed():
            self._timer = None
            return
        # Silence proves nothing if this process was itself suspended (R18).
        has_slept = self._clock.seconds() - self._tick_at > self._interval_seconds
        if self.heard or has_slept or self._is_held():
            self._silent_intervals = 0
        else:
            self._silent_intervals += 1
        if self._silent_intervals == MAX_SILENT_INTERVALS:
            self._lost(MAX_SILENT_INTERVALS * self._interval_seconds)
            return
        if not (self.heard and self.sent):
            self._ask()
        self.heard = self.sent = False
        self._wait()
