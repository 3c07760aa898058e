"""Noticing that the other end of a link is gone, where nothing says so.

A machine that lost its power, a way on which packets vanish and a firewall that forgot a connection
end it at one side only. Whoever sends is told some day; whoever only listens never is. So each end
sees to it that something is said and heard in every turn, and gives up after some silent ones.

The question is a call without a request. Every release answers it, if only to say that it does not
know the request, and that is a sign of life too. One question serves both ends. The end that takes
much in, and has nothing to say to it, asks as well: so the other hears from it while its own
question waits behind all that it sends.

While calls are under way on a data connection, turns are short: who sends a chunk to a machine that
is gone knows it in seconds, and no server is blamed for a silent one behind it, as its own signs of
life come. A slow disk keeps none of them back.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

from filegrid.protocol.frames import Plane

TURN_SECONDS = {Plane.CONTROL: 3.0, Plane.DATA: 30.0}
"""A chunk server that nobody hears is dead after some seconds: it should be back soon after that. A
question and its answer take a head some 0.15 ms, so 300 idle links a hundredth of its time. Of data
connections these are the turns of those that idle."""

CALL_TURN_SECONDS = 1.5
"""Of a data connection with calls under way: a peer is gone after as long as heads take a chunk
server for dead."""

MAX_SILENT_TURNS = 3
"""The first question may be lost in a turn of the peer that takes long, as when a head reads lists
of chunks; to drop its link then would cost it another list."""


class Pulse:
    """One end's watch over the other.

    :param ask: sends the question.
    :param is_needed: where it is not, the watch ends with the turn, until it is started again.
    :param is_held: whether silence means nothing, as this end holds the other one, or waits for
        nothing from it.
    :param lost: called once, with the seconds for which nothing was heard.
    :ivar heard: something came since the last turn; :ivar said: something was sent.
    """

    def __init__(
        self,
        clock: IReactorTime,
        turn_seconds: float,
        *,
        ask: Callable[[], None],
        is_held: Callable[[], bool],
        lost: Callable[[float], None],
        is_needed: Callable[[], bool] = lambda: True,
    ) -> None:
        self.heard = self.said = True
        self._clock = clock
        self._turn_seconds = turn_seconds
        self._ask = ask
        self._is_held = is_held
        self._lost = lost
        self._is_needed = is_needed
        self._silent_turns = 0
        self._turn_at = 0.0
        self._timer: IDelayedCall | None = None

    def start(self) -> None:
        """Watch from now on; nothing where it is being done."""
        if self._timer is None:
            self.heard = self.said = True
            self._silent_turns = 0
            self._wait()

    def _wait(self) -> None:
        self._turn_at = self._clock.seconds() + self._turn_seconds
        self._timer = self._clock.callLater(self._turn_seconds, self._turn)

    def stop(self) -> None:
        if self._timer is not None and self._timer.active():
            self._timer.cancel()

    def _turn(self) -> None:
        if not self._is_needed():
            self._timer = None
            return
        # A process that was stopped meanwhile has heard nothing, and that says nothing (R18).
        has_slept = self._clock.seconds() - self._turn_at > self._turn_seconds
        if self.heard or has_slept or self._is_held():
            self._silent_turns = 0
        else:
            self._silent_turns += 1
        if self._silent_turns == MAX_SILENT_TURNS:
            self._lost(MAX_SILENT_TURNS * self._turn_seconds)
            return
        if not (self.heard and self.said):
            self._ask()
        self.heard = self.said = False
        self._wait()
