"""Back off from chunk servers that failed recently."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from twisted.internet.interfaces import IReactorTime

AVOID_SECONDS = 10.0
"""How long the client avoids a chunk server after its first failure. After this time, the leader's
view of the server is more reliable than the client's.
"""

MAX_AVOID_SECONDS = 320.0
"""The longest backoff. It doubles each time a server fails this client again soon afterwards."""


@dataclass(frozen=True, slots=True)
class _Penalty:
    until: float
    seconds: float


class ServerBackoff:
    """The servers to avoid, each with an exponential backoff."""

    def __init__(self, clock: IReactorTime, seconds: float = AVOID_SECONDS) -> None:
        self._clock = clock
        self._seconds = seconds
        self._penalties: dict[str, _Penalty] = {}

    def add(self, servers: Iterable[str]) -> None:
        now = self._clock.seconds()
        for server in servers:
            last = self._penalties.get(server)
            if last is None or now >= last.until + last.seconds:
                seconds = self._seconds
            elif now >= last.until:
                seconds = min(2 * last.seconds, MAX_AVOID_SECONDS)
            else:
                seconds = last.seconds
            self._penalties[server] = _Penalty(now + seconds, seconds)

    def servers(self) -> set[str]:
        now = self._clock.seconds()
        return {server for server, penalty in self._penalties.items() if penalty.until > now}

    def clear(self) -> None:
        self._penalties.clear()
