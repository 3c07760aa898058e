"""Estimate the distance to each chunk server, so that reads prefer nearby replicas.

Racks decide if the client's own is configured (``client.rack`` in grid.toml). The minimum response
time breaks ties: load delays some replies, but only distance delays all of them.
"""

from __future__ import annotations

from dataclasses import dataclass

from twisted.internet.interfaces import IReactorTime

from filegrid.model import rack_distance

REMEMBERED_SECONDS = 300.0
"""The lifetime of a measurement, because a server may move or a route may change."""

FAR_FACTOR = 2.0
FAR_SECONDS = 0.004
"""A server is far if its latency exceeds the nearest server's by both this factor and this margin.
The margin is more than a disk seek and less than the round trip to another town.
"""


@dataclass(frozen=True, slots=True)
class _Measured:
    seconds: float
    at: float


class Proximity:
    """The estimated distances to the chunk servers.

    :param rack: the client's rack; empty if it is not configured.
    """

    def __init__(self, clock: IReactorTime, rack: str = "") -> None:
        self.rack = rack
        self._clock = clock
        self._fastest: dict[str, _Measured] = {}

    def note(self, server: str, seconds: float) -> None:
        """Record a server's response time."""
        now = self._clock.seconds()
        before = self._known(server)
        if before is None or seconds <= before:
            self._fastest[server] = _Measured(seconds, now)

    def distance(self, server: str, rack: str) -> tuple[int, bool]:
        """Return a sort key that puts near servers first. An unmeasured server counts as near."""
        steps = rack_distance(self.rack, rack) if self.rack and rack else 0
        seconds = self._known(server)
        if seconds is None:
            return steps, False
        nearest = min(one.seconds for one in self._fastest.values())
        return steps, seconds > max(FAR_FACTOR * nearest, nearest + FAR_SECONDS)

    def _known(self, server: str) -> float | None:
        measured = self._fastest.get(server)
        if measured is None or self._clock.seconds() - measured.at > REMEMBERED_SECONDS:
            return None
        return measured.seconds
