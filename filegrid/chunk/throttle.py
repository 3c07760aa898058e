"""Throttle re-replication to an even rate, which is lower while clients are being served.

A burst on a disk or a link delays every other request until it ends, so the limit is enforced for
each piece of data rather than for each second.
"""

from __future__ import annotations

import math

from filegrid.chunk.load import Meter
from filegrid.model import CRITICAL_FACTOR
from filegrid.runtime import Runtime

YIELDING_BYTES_PER_SECOND = 64.0 * 1024 * 1024
"""The limit on network copies while clients are being served. Copies from a local file are exempt:
they take a third of the CPU time, and clients hardly notice them at any rate. At 128 MiB/s the
slowest client reads took twice as long. Neither 32 MiB/s nor a slower read-back helped.
"""

MIN_PAUSE_SECONDS = 0.004
"""Shorter pauses are accumulated, because timers are not more precise than this."""

_MIB = 1024 * 1024


class RepairThrottle:
    """A rate limiter that all copies to this server share.

    :param mib_per_second: the limit. 0 disables throttling, even while clients are being served.
    """

    def __init__(self, runtime: Runtime, meter: Meter, mib_per_second: float) -> None:
        self._runtime = runtime
        self._meter = meter
        self._bytes_per_second = mib_per_second * _MIB or math.inf
        self._free_at = 0.0

    def spend(self, length: int, *, critical: bool, nearby: bool = False) -> float:
        """Account for `length` received bytes, and return how many seconds to pause.

        :param nearby: whether the data came from a file on this machine.
        """
        rate = self._bytes_per_second
        if self._meter.serves_clients and rate < math.inf and not nearby:
            rate = min(rate, YIELDING_BYTES_PER_SECOND)
        if critical:
            rate *= CRITICAL_FACTOR
        self._free_at = max(self._runtime.clock.seconds(), self._free_at) + length / rate
        return self._left()

    async def ready(self) -> None:
        """Wait until more data may be received."""
        while seconds := self._left():
            await self._runtime.sleep(seconds)

    def _left(self) -> float:
        left = self._free_at - self._runtime.clock.seconds()
        return left if left >= MIN_PAUSE_SECONDS else 0.0
