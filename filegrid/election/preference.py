"""Decide when a member with a higher priority than the leader requests leadership, with exponential
backoff.

The election changes the leader only when it must. A higher-priority member takes over by a request
(:class:`~filegrid.election.events.Claim`) and a planned handover, which loses nothing and takes a
fraction of a second. If that member kept failing and returning, clients would suffer a handover and
a failover each time. It therefore asks only after following without interruption for a period that
doubles with each recent loss of leadership.

Safety does not depend on this module: a claim may come at any time, and the leader may ignore it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

STABLE_SECONDS = 5.0
"""How long a preferred member must be caught up with the leader before it first requests
leadership.
"""

MAX_STABLE_SECONDS = 3600.0

LOSS_WINDOW_SECONDS = 2 * 3600.0
"""How long a loss of leadership lengthens a member's backoff. This exceeds the longest backoff,
which would otherwise reset itself.
"""


def losses(elections: Iterable[tuple[str, float]], name: str, now: float) -> int:
    """Return how often `name` has recently lost leadership.

    :param elections: the winner and time in seconds of each election, oldest first.
    :param now: the time on the same clock. A clock jump only lengthens or shortens the backoff.
    """
    count, before = 0, ""
    for leader, at in elections:
        if before == name and leader != name and abs(now - at) <= LOSS_WINDOW_SECONDS:
            count += 1
        before = leader
    return count


def stable_seconds(lost: int) -> float:
    """Return how long a member must follow the leader without interruption before it requests
    leadership, if it has recently lost leadership `lost` times.
    """
    doublings = min(lost, 20)  # avoids a float overflow after about 1,000 losses
    return min(STABLE_SECONDS * 2.0**doublings, MAX_STABLE_SECONDS)


class Preference:
    """Times one member's requests for leadership."""

    def __init__(self) -> None:
        self._steady_since: float | None = None

    def asks(self, *, steady: bool, lost: Callable[[], int], now: float) -> bool:
        """Return whether to request leadership now. An ignored request repeats after the same wait.

        :param steady: whether this member follows a leader and appears to be caught up.
        :param lost: returns the result of :func:`losses`. It is called only when needed.
        """
        if not steady:
            self._steady_since = None
            return False
        if self._steady_since is None:
            self._steady_since = now
        seconds = now - self._steady_since
        if seconds < STABLE_SECONDS or seconds < stable_seconds(lost()):
            return False
        self._steady_since = now
        return True
