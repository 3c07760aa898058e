"""The simulated grid of one run, with its clock, trace and sources of randomness.

This is the bottom layer of a simulation run. Clients, fault injectors and checkers all depend on
it, and it depends on none of them.
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from filegrid.chunk.segments import SEGMENT_BYTES
from filegrid.config.settings import BalanceSettings
from filegrid.errors import GridError
from filegrid.head.log.journal import LogSizes
from filegrid.head.service import Head
from filegrid.model import Role
from filegrid.simulation.faults.scenario import Scenario
from filegrid.simulation.grid import SIMULATED_SIZES, Machine, SimulatedGrid
from filegrid.simulation.trace import Trace
from filegrid.simulation.violation import InvariantViolation

RECOVERY_SECONDS = 180.0
"""The time after the fault phase within which the grid must recover completely."""

LATENCY_SECONDS = 0.0002

LARGE_BYTES = 1 << 34
SMALL_BYTES = 300 * 1024 * 1024
"""The capacities of chunk server disks. Most of a small disk is reserved, so a few files fill
it.
"""

LOG_SIZES = (
    SIMULATED_SIZES,
    LogSizes(
        segment_bytes=20_000,
        recent_entries=100,
        checkpoint_entries=300,
        segments=1000,
        ahead_bytes=4096,
    ),
    LogSizes(
        segment_bytes=2000, recent_entries=8, checkpoint_entries=20, segments=1000, ahead_bytes=700
    ),
)
SEGMENT_SIZES_BYTES = (SEGMENT_BYTES, 300_000, 60_000)
"""The segment sizes to choose from. Small logs and segments cause constant truncation and
compaction, and force returning heads to fetch a snapshot.
"""

RECOVERY_INVARIANT = "the grid heals once its troubles are over"


class World:
    """A grid built from a scenario and a seed.

    :ivar recovering: whether the fault phase is over, so that no new fault or operation starts.
    :ivar recovery_seconds: the time that the grid has to heal after the fault phase.
    :ivar client_names: the network hosts of the clients, which faults can cut off.
    :ivar failures: unexpected errors of background tasks. The first one ends the run.
    """

    def __init__(self, scenario: Scenario, seed: int) -> None:
        self.scenario = scenario = scenario.of(seed)
        self.seed = seed
        rng, kept = self.rng("settings"), self.rng("kept")
        self.grid = SimulatedGrid(
            seed=seed,
            heads=scenario.heads,
            health=scenario.health,
            chunk_servers=scenario.chunk_servers,
            racks=scenario.racks,
            disks=scenario.disks,
            log_sizes=kept.choice(LOG_SIZES),
            segment_bytes=kept.choice(SEGMENT_SIZES_BYTES),
            sections={"balance": BalanceSettings(band_percent=2), **scenario.sections},
            replication=scenario.replication,
            min_replicas=scenario.min_replicas,
            trash_seconds=0,
            inline_bytes=scenario.inline_bytes,
            collection_grace_seconds=rng.choice((1, 5)),
            ticket_seconds=self.rng("tickets").choice((1, 3, 10)),
        )
        for machine in self.grid.machines:
            machine.rate = rng.uniform(0.96, 1.04)
        for machine in self.grid.heads:
            machine.is_first_release = scenario.is_first_release
        self.trace = Trace(self.grid.clock.seconds)
        self.recovering = False
        self.recovery_seconds = RECOVERY_SECONDS
        self.client_names: list[str] = []
        self.failures: list[Failure] = []
        self._capacity_bytes = self.rng("disks").choice((LARGE_BYTES, SMALL_BYTES))
        self._latency_seconds = rng.choice((LATENCY_SECONDS, LATENCY_SECONDS, 0.002, 0.01))
        self._work_seconds = rng.choice((0.0001, 0.0001, 0.001, 0.005))

    def rng(self, what: str) -> random.Random:
        """Return a random generator seeded from the run's seed and the label `what`, so that one
        component's random draws do not affect another's.
        """
        return random.Random(f"{self.seed} {what}")

    @property
    def seconds(self) -> float:
        """The simulated time since the start of the run."""
        return self.grid.clock.seconds()

    def set_pace(self) -> None:
        """Apply the disk and network latencies that were chosen at random for this run."""
        self.grid.work_seconds = self._work_seconds
        network = self.grid.network
        for here in network.host_names:
            for there in network.host_names:
                network.conditions(here, there).latency_seconds = self._latency_seconds

    def reset_capacity(self, machine: Machine) -> None:
        """Set a machine's disk to its normal capacity."""
        machine.disk.capacity_bytes = (
            self._capacity_bytes if machine.identity.role is Role.CHUNK else LARGE_BYTES
        )

    def failed(self, failure: Failure) -> None:
        """Record the failure of a background task. A GridError is expected under faults and
        ignored.
        """
        if not failure.check(GridError):
            self.failures.append(failure)

    def note(self, text: str) -> bool:
        """Write a description of an injected fault to the run's trace. Always return True, which a
        fault function can return to report that it had an effect.
        """
        self.trace.note(f"-- {text}")
        return True

    def sleep(self, seconds: float) -> Deferred[None]:
        """Sleep for `seconds` on the grid's clock."""
        return deferLater(self.grid.clock, seconds)

    async def wait_until(
        self, trouble: str, condition: Callable[[], bool | Awaitable[bool]]
    ) -> None:
        """Wait until `condition` is true, and raise a violation if the recovery time runs out."""
        end = self.seconds + self.recovery_seconds
        while not (found := condition()) or not (found is True or await found):
            if self.seconds > end:
                raise InvariantViolation(
                    RECOVERY_INVARIANT,
                    f"{self.recovery_seconds:g} s after the fault phase, {trouble}",
                )
            await self.sleep(0.25)

    def running_heads(self) -> list[Head]:
        return [one.node for one in self.grid.heads if isinstance(one.node, Head)]

    def all_heads_vote(self) -> bool:
        """Return whether the running heads are all the heads, and exactly the voters of the
        committed membership. A head whose disk was wiped does not count until it has rejoined.
        """
        leader = self.grid.leading()
        if leader is None:
            return False
        log = leader._log
        voters = {(member.name, member.incarnation) for member in log.voters}
        here = {
            (one.name, one.node._election.me.incarnation)
            for one in self.grid.heads
            if isinstance(one.node, Head)
        }
        is_committed = log.configuration_index <= log.commit_index
        return is_committed and len(here) == len(self.grid.heads) and voters == here
