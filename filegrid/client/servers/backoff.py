"""Chunk servers that just failed us."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from twisted.internet.interfaces import IReactorTime

AVOID_SECONDS = 10.0
"""By then the head knows better than we do whether a server serves."""

MAX_AVOID_SECONDS = 320.0
"""What it grows to, doubled each time, where a server serves others and fails us again at once."""


@dataclass(frozen=True, slots=True)
class _Stay:
    until: float
    seconds: float


class Avoided:
    """Remembers for a while which servers not to try first."""

    def __init__(self, clock: IReactorTime, seconds: float = AVOID_SECONDS) -> None:
        self._clock = clock
        self._seconds = seconds
        self._stays: dict[str, _Stay] = {}

    def add(self, servers: Iterable[str]) -> None:
        now = self._clock.seconds()
        for server in servers:
            last = self._stays.get(server)
            if last is None or now >= last.until + last.seconds:
                seconds = self._seconds
            elif now >= last.until:
                seconds = min(2 * last.seconds, MAX_AVOID_SECONDS)
            else:
                seconds = last.seconds
            self._stays[server] = _Stay(now + seconds, seconds)

    def servers(self) -> set[str]:
        now = self._clock.seconds()
        return {server for server, stay in self._stays.items() if stay.until > now}

    def clear(self) -> None:
        self._stays.clear()
