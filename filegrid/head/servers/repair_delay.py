"""Delay repair when many chunk servers vanish at once (R18).

When more than a third of the servers or a whole rack disappears within seconds, the cause is
probably a switch or a power failure, and the servers usually return. Re-replicating their data
would waste effort and overload the remaining servers. Only chunks on their last replica are
repaired until one of the servers returns, an operator overrides the delay, or the delay expires, so
an unattended grid still heals.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

WINDOW_SECONDS = 10.0
"""Servers declared dead within this window count as one failure, as heartbeats are not
synchronized.
"""


def is_mass_failure(gone: Collection[str], racks: Mapping[str, str]) -> bool:
    """Return whether the loss of these servers suggests a common cause.

    :param racks: the rack of each server that was present, by name.
    """
    if len(gone) < 2:
        return False  # a single machine, even if it is alone in its rack
    here = {rack for name, rack in racks.items() if name not in gone}
    count = Counter(racks.get(name, "") for name in gone)
    third = len(gone) > len(racks.keys() | set(gone)) / 3
    return third or any(many > 1 and rack not in here for rack, many in count.items())


class RepairDelay:
    """Tracks whether repair is being delayed after a mass failure.

    :param wait_seconds: the longest delay.
    :ivar vanished: the servers whose return is awaited.
    """

    def __init__(self, wait_seconds: float) -> None:
        self._wait_seconds = wait_seconds
        self._died_at: dict[str, float] = {}
        self._until = 0.0

    @property
    def vanished(self) -> list[str]:
        return sorted(self._died_at)

    def seconds_left(self, now: float) -> float:
        return max(0.0, self._until - now)

    def died(self, names: Iterable[str], racks: Mapping[str, str], now: float) -> None:
        """Record servers that were, or are about to be, declared dead.

        :param racks: the rack of each of these servers and of all surviving ones, by name.
        """
        self._died_at = {
            name: at for name, at in self._died_at.items() if now - at <= WINDOW_SECONDS
        }
        self._died_at.update(dict.fromkeys(names, now))
        if is_mass_failure(self._died_at, racks):
            self._until = now + self._wait_seconds

    def returned(self, name: str) -> None:
        """End the repair delay if `name` is one of the servers whose failure caused it."""
        if self._died_at.pop(name, None) is not None:
            self._until = 0.0

    def cancel(self) -> None:
        """End the repair delay at an operator's request."""
        self._died_at.clear()
        self._until = 0.0
