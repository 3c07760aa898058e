"""Run one simulation: start a grid and its clients, inject faults, and check the invariants.

The scenario and the seed determine the whole run. During the fault phase any request may be
refused, but no invariant may be violated. In the recovery phase the grid must heal within a stated
time.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from filegrid.chunk.service import ChunkServer
from filegrid.chunk.volume import Condition
from filegrid.errors import GridError
from filegrid.head.service import Head
from filegrid.simulation.checkers import CHECKERS, DRILLS
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.clients.actor import Actor
from filegrid.simulation.clients.attribute_client import AttributeClient
from filegrid.simulation.clients.policy_client import PolicyClient
from filegrid.simulation.clients.restricted_client import RestrictedClient
from filegrid.simulation.clients.shared_files import SharedFiles
from filegrid.simulation.clients.shared_folders import SharedTrees
from filegrid.simulation.clients.workload import WorkloadClient
from filegrid.simulation.faults.injector import FaultInjector
from filegrid.simulation.faults.operators import Operators
from filegrid.simulation.faults.scenario import Scenario, schedule_faults
from filegrid.simulation.grid import SimulationTimeout
from filegrid.simulation.participants import Participants
from filegrid.simulation.violation import InvariantViolation
from filegrid.simulation.world import RECOVERY_INVARIANT, World

PROBE_SECONDS = 5.0

TRACE_TAIL_LINES = 60


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The outcome of a simulation run.

    :ivar promise: the first invariant that was violated, or an empty string.
    :ivar detail: a description of the violation.
    :ivar told: the last lines of the trace before the violation.
    """

    seed: int
    promise: str
    detail: str
    told: list[str]
    operations: int
    unknown: int
    refused: int
    strikes: dict[str, int]
    longest_pause_seconds: float
    simulated_seconds: float
    digest: str

    @property
    def ok(self) -> bool:
        return not self.promise


class Campaign:
    """A run of one scenario from one seed.

    :ivar world: the grid, clock and trace.
    :ivar operators: the simulated operators, who add, drain and remove nodes.
    :ivar injector: the fault injector.
    :ivar actors: the clients that run the workload.
    """

    def __new__(cls, *_: object) -> Campaign:
        """Collect the garbage of earlier runs, then freeze the surviving objects.

        This happens before the run allocates anything, because frozen objects are never collected.
        """
        gc.collect()
        gc.freeze()
        return super().__new__(cls)

    def __init__(self, scenario: Scenario, seed: int) -> None:
        self.world = World(scenario, seed)
        self.scenario = scenario = self.world.scenario
        self.seed = seed
        self.grid = self.world.grid
        self.actors: list[Actor] = []
        self.operators = Operators(self.world)
        self.injector = FaultInjector(self.world, self.operators)
        self.participants = Participants(
            operators=self.operators,
            control=self.injector.control,
            damage=self.injector.damage,
            actors=self.actors,
            shared=SharedFiles(),
            trees=SharedTrees(),
        )
        self._faults = schedule_faults(scenario, seed)
        self._working: list[Deferred[None]] = []
        self._next_probe = 0.0
        self._checkers: list[Checker] = []

    def run(self) -> Result:
        """Run the simulation to its end or to the first invariant violation."""
        promise = detail = ""
        try:
            self.begin()
            self.pass_time(self.scenario.seconds)
            self.finish()
        except InvariantViolation as broken:
            promise, detail = broken.promise, broken.detail
        except SimulationTimeout as stuck:
            promise, detail = RECOVERY_INVARIANT, str(stuck)
        finally:
            self.close()
        return Result(
            seed=self.seed,
            promise=promise,
            detail=detail,
            told=self.world.trace.tail(TRACE_TAIL_LINES) if promise else [],
            operations=sum(one.operations for one in self.actors),
            unknown=sum(one.unknown for one in self.actors),
            refused=sum(one.refused for one in self.actors),
            strikes=dict(self.injector.applied),
            longest_pause_seconds=max([0.0, *(one.longest_pause_seconds for one in self.actors)]),
            simulated_seconds=self.world.seconds,
            digest=self.world.trace.digest(),
        )

    def begin(self) -> None:
        """Start the grid and the clients, and schedule the faults."""
        self.grid.start()
        for machine in self.grid.chunk_servers:
            self.world.reset_capacity(machine)
        self.grid.advance(1)  # until every head knows that all heads are voters
        self._add_actors()
        drill = self.scenario.drill or self.world.rng("drill").choice([*DRILLS])
        kinds = (*CHECKERS, DRILLS[drill])
        self._checkers = [make(self.world, self.participants) for make in kinds]
        self.world.set_pace()
        self._working = [Deferred.fromCoroutine(one.work()) for one in self.actors]
        for one in self._working:
            one.addErrback(self.world.failed)
        for fault in self._faults:
            self.grid.clock.callLater(fault.at, self.injector.inject, fault)

    def _add_actors(self) -> None:
        world, scenario, actors = self.world, self.scenario, self.actors
        operator = self.operators.client
        shared, trees = self.participants.shared, self.participants.trees
        for number in range(scenario.clients):
            actors.append(WorkloadClient(world, f"client-{number + 1}", shared, trees))
        actors.append(PolicyClient(world, "steward", operator, self.injector.damage))
        if scenario.has_owner:
            actors.append(AttributeClient(world, "owner"))
        if scenario.has_guest:
            guest = RestrictedClient(world, "guest", operator, [*actors])
            self.grid.run(guest.prepare())
            actors.append(guest)
        world.client_names = [one.name for one in actors]

    def finish(self) -> None:
        """Clear all faults, wait for the grid to recover, and run the final checks."""
        # Clearing the faults restarts 0.1.0 heads, which would forget whose disk was rolled back.
        self.pass_time(self.world.recovery_seconds, self.injector.control.may_inject)
        self.world.recovering = True
        self.injector.heal()
        for actor in self.actors:
            actor.stopping = True
        self.ask(self._await_recovery(self._working))
        for checker in self._checkers:
            self.ask(checker.finish())
        self.ask(self.operators.client.close())

    async def _await_recovery(self, working: Sequence[Deferred[None]]) -> None:
        waiting = "the clients are still waiting"
        await self.world.wait_until(waiting, lambda: all(one.called for one in working))
        await self.world.wait_until("there is no leader", lambda: self.grid.leader() is not None)
        await self.operators.settle()
        await self.world.wait_until("not all heads are voters", self.world.all_heads_vote)
        await self.world.wait_until("a disk is lost", self._all_disks_are_here)

    def close(self) -> None:
        """Close the checkers and stop the grid, however the run ended."""
        for checker in self._checkers:
            checker.close()
        self.grid.end()

    # Simulated time.

    def pass_time(self, seconds: float, until: Callable[[], bool] = lambda: False) -> None:
        """Advance the clock one event at a time, and check the invariants after each event.

        :raises InvariantViolation: if an invariant does not hold.
        """
        clock, event = self.grid.clock, self.world.trace.event
        checks = [
            one.after_event
            for one in self._checkers
            if type(one).after_event is not Checker.after_event
        ]
        end = clock.seconds() + seconds
        while (at := clock.next_at) <= end and not until():
            clock.advance_to(at)
            event(at)
            nodes = [machine.node for machine in self.grid.heads]
            leading = [node for node in nodes if isinstance(node, Head) and node.leads]
            for check in checks:
                check(leading)
            if self.world.failures:
                self.world.failures[0].raiseException()
            if at >= self._next_probe:
                self._next_probe = at + PROBE_SECONDS
                for checker in self._checkers:
                    checker.probe()
        if not until():
            clock.advance_to(end)

    def ask(self, work: Coroutine[Deferred[Any], Any, Any]) -> Any:
        """Advance the clock until the coroutine ends, and return its result or raise its error."""
        outcome: list[Any] = []
        Deferred.fromCoroutine(work).addBoth(outcome.append)
        self.pass_time(2 * self.world.recovery_seconds, lambda: bool(outcome))
        if not outcome:
            raise InvariantViolation(
                RECOVERY_INVARIANT, f"no answer in {2 * self.world.recovery_seconds:g} s"
            )
        if isinstance(outcome[0], Failure):
            if outcome[0].check(GridError):
                raise InvariantViolation(
                    RECOVERY_INVARIANT, f"after the fault phase: {outcome[0].value}"
                )
            outcome[0].raiseException()
        return outcome[0]

    def _all_disks_are_here(self) -> bool:
        return all(
            isinstance(one.node, ChunkServer)
            and all(disk.last.condition is not Condition.LOST for disk in one.node._store)
            for one in self.grid.chunk_servers
        )
