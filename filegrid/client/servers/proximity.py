"""How far chunk servers are from this client, so that it reads from near ones.

Racks say it, where the client was told its own (``client.rack`` in grid.toml). Where they do not
tell servers apart, the shortest time does in which each has answered: load makes answers late, and
only distance makes all of them late.
"""

from __future__ import annotations

from dataclasses import dataclass

from twisted.internet.interfaces import IReactorTime

from filegrid.model import rack_distance

REMEMBERED_SECONDS = 300.0
"""Then a server is measured anew, by one read: it may have moved, or a way have changed."""

FAR_FACTOR = 2.0
FAR_SECONDS = 0.004
"""A server is far that takes so many times as long as the nearest, and so much longer: more than a
disk that has to seek, less than the next town."""


@dataclass(frozen=True, slots=True)
class _Measured:
    seconds: float
    at: float


class Nearness:
    """:param rack: the client's; empty where it was not told."""

    def __init__(self, clock: IReactorTime, rack: str = "") -> None:
        self.rack = rack
        self._clock = clock
        self._least: dict[str, _Measured] = {}

    def note(self, server: str, seconds: float) -> None:
        """It has answered in so long."""
        now = self._clock.seconds()
        before = self._known(server)
        if before is None or seconds <= before:
            self._least[server] = _Measured(seconds, now)

    def distance(self, server: str, rack: str) -> tuple[int, bool]:
        """The smaller the nearer; a server that was not measured yet passes for a near one."""
        steps = rack_distance(self.rack, rack) if self.rack and rack else 0
        seconds = self._known(server)
        if seconds is None:
            return steps, False
        nearest = min(one.seconds for one in self._least.values())
        return steps, seconds > max(FAR_FACTOR * nearest, nearest + FAR_SECONDS)

    def _known(self, server: str) -> float | None:
        measured = self._least.get(server)
        if measured is None or self._clock.seconds() - measured.at > REMEMBERED_SECONDS:
            return None
        return measured.seconds
