"""Tests for the re-replication throttle."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk.load import CLIENT_IDLE_SECONDS, LOCAL_READ_SECONDS, Meter
from filegrid.chunk.throttle import YIELDING_BYTES_PER_SECOND, RepairThrottle
from filegrid.model import CRITICAL_FACTOR
from filegrid.simulation.grid import SimulatedGrid

MIB = 1024 * 1024
FAST = 1000


class PaceTests(SynchronousTestCase):
    def setUp(self) -> None:
        grid = SimulatedGrid(chunk_servers=1)
        machine = grid.chunk_servers[0]
        self.clock = grid.clock
        self.runtime = grid.runtime(machine.identity, machine.disk)
        self.meter = Meter(self.clock, lambda: 0.0)

    def seconds(
        self, pace: RepairThrottle, size: int, *, critical: bool = False, nearby: bool = False
    ) -> float:
        """Return the time needed to copy `size` bytes in pieces at the throttled rate."""
        begun = self.clock.seconds()
        for _ in range(size // (64 * 1024)):
            self.clock.advance(pace.spend(64 * 1024, critical=critical, nearby=nearby))
        return self.clock.seconds() - begun

    def test_no_bursts(self) -> None:
        """Idle time does not allow a burst above the rate limit."""
        pace = RepairThrottle(self.runtime, self.meter, 4)
        for _ in range(3):
            self.assertAlmostEqual(self.seconds(pace, MIB), 0.25, places=2)
            self.clock.advance(10)

    def test_critical(self) -> None:
        """Chunks with only one replica left are copied faster."""
        pace = RepairThrottle(self.runtime, self.meter, 4)
        self.assertAlmostEqual(
            self.seconds(pace, 4 * MIB, critical=True), 1 / CRITICAL_FACTOR, places=2
        )

    def test_no_limit(self) -> None:
        """A limit of 0 disables throttling."""
        with self.meter.client():
            self.assertEqual(self.seconds(RepairThrottle(self.runtime, self.meter, 0), 4 * MIB), 0)

    def test_clients_first(self) -> None:
        """Re-replication slows down while clients are active and shortly afterwards."""
        pace = RepairThrottle(self.runtime, self.meter, FAST)
        size = 16 * MIB
        with self.meter.client():
            slowly = self.seconds(pace, size)
            self.assertAlmostEqual(self.seconds(pace, size, nearby=True), size / MIB / FAST, 2)
        self.assertAlmostEqual(slowly, size / YIELDING_BYTES_PER_SECOND, 2)
        self.assertAlmostEqual(self.seconds(pace, size), slowly, 2)
        self.clock.advance(CLIENT_IDLE_SECONDS)
        self.assertAlmostEqual(self.seconds(pace, size), size / MIB / FAST, 2)

    def test_passed_descriptor_counts_as_client(self) -> None:
        """Passing a file descriptor counts as client activity, since its reads are not visible."""
        pace = RepairThrottle(self.runtime, self.meter, FAST)
        self.meter.record_local_read()
        self.clock.advance(LOCAL_READ_SECONDS / 2)
        self.assertGreater(self.seconds(pace, MIB), MIB / YIELDING_BYTES_PER_SECOND / 2)
