"""Load measurement and transfer limits for a chunk server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from twisted.internet.interfaces import IReactorTime

from filegrid.errors import Busy
from filegrid.trace import current

MIN_INTERVAL_SECONDS = 0.5
"""The shortest interval over which rates are computed. Faster heartbeats repeat the last values."""

MAX_TRANSFERS = 128
"""The limit on concurrent transfers, each of which may buffer a few MiB. Others get ``Busy``."""

MAX_TRANSFERS_PER_PEER = 96
"""The limit on concurrent transfers per peer certificate, so that one peer cannot starve others."""

BUSY_SECONDS = 0.2

CLIENT_IDLE_SECONDS = 1.0
"""How long a client counts as active after its last request."""

LOCAL_READ_SECONDS = 30.0
"""How long a client is assumed to read a passed file descriptor. The server cannot observe that."""

MIN_SHARE_BYTES = 256 * 1024
"""The smallest buffer for a transfer. With less, thread hand-offs dominate the cost."""

ALL_TRANSFERS_BYTES = 10 * 1024 * 1024
"""The buffer budget that up to 40 transfers share while they wait for the disk or the network. Each
transfer holds a few MiB more. Tripling this budget made no transfer faster.
"""


class Meter:
    """Counts this server's transfers and traffic, and computes rates.

    :param cpu_percent: returns the machine's CPU usage since the previous call.
    """

    def __init__(self, clock: IReactorTime, cpu_percent: Callable[[], float]) -> None:
        self._clock = clock
        self._cpu_percent = cpu_percent
        self._since = clock.seconds()
        self._network_bytes = 0
        self._disk_bytes = 0
        self.network_bytes_per_second = 0.0
        self.disk_bytes_per_second = 0.0
        self.cpu_percent = 0.0
        self.transfers = 0
        self._by_peer: Counter[str] = Counter()
        self._clients = 0
        self._clients_until = clock.seconds()

    @property
    def serves_clients(self) -> bool:
        """Whether this chunk server is handling a client request, or did so recently.
        Re-replication is throttled further while it is true.
        """
        return self._clients > 0 or self._clock.seconds() < self._clients_until

    @contextmanager
    def client(self) -> Iterator[None]:
        """Count a client request as active for the duration of the block."""
        self._clients += 1
        try:
            yield
        finally:
            self._clients -= 1
            self._expect_clients(CLIENT_IDLE_SECONDS)

    def record_local_read(self) -> None:
        """Record that a local client has started to read a chunk through a passed file
        descriptor.
        """
        self._expect_clients(LOCAL_READ_SECONDS)

    def _expect_clients(self, seconds: float) -> None:
        self._clients_until = max(self._clients_until, self._clock.seconds() + seconds)

    @contextmanager
    def transfer(self, peer: str = "") -> Iterator[None]:
        """Count one transfer as active for the duration of the block.

        :param peer: the requester, or an empty string if this server started the transfer.
        :raises Busy: if too many transfers are active.
        """
        if self.transfers >= MAX_TRANSFERS or (
            peer and self._by_peer[peer] >= MAX_TRANSFERS_PER_PEER
        ):
            raise Busy(
                f"the chunk server is busy with {self.transfers} transfers",
                retry_after_seconds=BUSY_SECONDS,
            )
        self.transfers += 1
        self._by_peer[peer] += 1
        try:
            yield
        finally:
            self.transfers -= 1
            self._by_peer[peer] -= 1
            if not self._by_peer[peer]:
                del self._by_peer[peer]

    def share_bytes(self, limit: int) -> int:
        """Return the buffer size for a new transfer, at most `limit`. It shrinks under load."""
        return max(MIN_SHARE_BYTES, min(limit, ALL_TRANSFERS_BYTES // (self.transfers + 1)))

    def moved(self, *, network_bytes: int = 0, disk_bytes: int = 0) -> None:
        if (trace := current()) is not None:
            trace.moved_bytes += max(network_bytes, disk_bytes)
        self._network_bytes += network_bytes
        self._disk_bytes += disk_bytes

    def read(self) -> None:
        """Recompute the network, disk and CPU usage since the previous measurement."""
        now = self._clock.seconds()
        elapsed = now - self._since
        if elapsed < MIN_INTERVAL_SECONDS:
            return
        self.network_bytes_per_second = self._network_bytes / elapsed
        self.disk_bytes_per_second = self._disk_bytes / elapsed
        self.cpu_percent = self._cpu_percent()
        self._since, self._network_bytes, self._disk_bytes = now, 0, 0
