"""Choose which replicas move from full servers to emptier ones, as a pure function.

Invariants: nothing moves while all servers are within the band around the mean usage. A move never
targets a server that has the chunk or lacks space, and never reduces the chunk's number of racks.
Each move lowers the sum of (used bytes squared / capacity), so rebalancing terminates.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from filegrid.head.servers.placement import SPARE_FRACTION


@dataclass(slots=True, kw_only=True)
class ServerUsage:
    """A server's disk usage, including the moves in flight to and from it.

    :ivar held_bytes: the size of its chunks.
    :ivar usable_bytes: its usable capacity, which is `held_bytes` plus its free space.
    """

    name: str
    rack: str
    held_bytes: int
    usable_bytes: int

    @property
    def use(self) -> float:
        return self.held_bytes / self.usable_bytes if self.usable_bytes else 1.0

    def use_with(self, more_bytes: int) -> float:
        return (self.held_bytes + more_bytes) / self.usable_bytes if self.usable_bytes else 1.0


class RebalancePlan:
    """The servers' usage as it will be once all moves in flight have finished.

    :param band: how far a server's usage may be from the mean, as a fraction of its capacity.
    """

    def __init__(self, usages: Sequence[ServerUsage], *, band: float) -> None:
        self._usages = {one.name: one for one in usages}
        self._band = band
        capacity = sum(one.usable_bytes for one in usages)
        self.mean = sum(one.held_bytes for one in usages) / capacity if capacity else 0.0

    @property
    def even(self) -> bool:
        """Whether every server's disk usage is within the allowed distance of the mean."""
        return all(abs(one.use - self.mean) <= self._band for one in self._usages.values())

    @property
    def bytes_left(self) -> int:
        """The number of bytes that must move to bring every server's disk usage within the allowed
        distance of the mean.
        """
        over = sum(
            max(0.0, one.use - self.mean - self._band) * one.usable_bytes
            for one in self._usages.values()
        )
        under = sum(
            max(0.0, self.mean - self._band - one.use) * one.usable_bytes
            for one in self._usages.values()
        )
        return round(max(over, under))

    def overfull_servers(self) -> list[str]:
        """Return the servers whose usage is above the mean, fullest first."""
        over = [one for one in self._usages.values() if one.use > self.mean]
        return [one.name for one in sorted(over, key=lambda one: (-one.use, one.name))]

    def receiver(
        self, giver: str, length: int, holders: Sequence[str], racks: Mapping[str, str]
    ) -> str | None:
        """Return the server to which a chunk of `length` bytes should move from `giver`, or None.

        :param holders: the servers that hold the chunk, including `giver`.
        """
        source = self._usages[giver]
        before = len({racks.get(name, "") for name in holders})
        rest = {racks.get(name, "") for name in holders if name != giver}
        fits = [
            one
            for one in self._usages.values()
            if one.name not in holders
            and self._is_worth_moving(source, one)
            and len(rest | {one.rack}) >= before
            and one.use_with(length) <= 1 - SPARE_FRACTION
            and one.use + one.use_with(length) < source.use + source.use_with(-length)
        ]
        return min(fits, key=lambda one: (one.use, one.name)).name if fits else None

    def move(self, giver: str, receiver: str, length: int) -> None:
        """Account for a move that has been started."""
        self._usages[giver].held_bytes -= length
        self._usages[receiver].held_bytes += length

    def _is_worth_moving(self, giver: ServerUsage, receiver: ServerUsage) -> bool:
        return giver.use - self.mean > self._band or self.mean - receiver.use > self._band
