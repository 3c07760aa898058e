"""Operations that all fault injectors share: choosing a target and scheduling the recovery."""

from __future__ import annotations

from collections.abc import Callable

from filegrid.errors import GridError, UnsupportedVersion
from filegrid.simulation.faults.scenario import ScheduledFault, pick
from filegrid.simulation.grid import Machine
from filegrid.simulation.world import World

MAX_CHUNK_SERVERS_DOWN = 2
"""The limit on stopped chunk servers. With more of them down, clients could make no progress."""


class FaultControl:
    """The scheduler that decides when faults may happen, which machine they hit and when they
    end.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._grid = world.grid
        self._spared_until = 0.0

    def spare(self, seconds: float) -> None:
        """Suppress all new faults for `seconds`."""
        self._spared_until = self._grid.clock.seconds() + seconds

    def may_inject(self) -> bool:
        """Return whether the fault phase is still running and faults are not suppressed."""
        return not self._world.recovering and self._grid.clock.seconds() >= self._spared_until

    def head(self, fault: ScheduledFault) -> Machine | None:
        """Choose the head that a fault hits, with a bias towards the leader."""
        leader = self._grid.leader()
        if leader is not None and fault.whom < 0.5:
            return leader
        return pick(self._grid.heads, 2 * fault.whom % 1)

    def chunk_server(self, fault: ScheduledFault) -> Machine | None:
        down = [one for one in self._grid.chunk_servers if one.node is None]
        if len(down) >= MAX_CHUNK_SERVERS_DOWN:
            return None
        return pick(self._grid.chunk_servers, fault.whom)

    def health_node(self, fault: ScheduledFault) -> Machine | None:
        return pick(self._grid.health_nodes, fault.whom)

    def restart_later(self, fault: ScheduledFault, machine: Machine) -> None:
        self.later(fault, lambda: self.restart(machine))

    def restart(self, machine: Machine) -> None:
        if machine.node is None and machine in self._grid.machines:
            self._world.note(f"start {machine.name}")
            machine.disk.heal()
            machine.kill()  # in case a clean shutdown is still in progress
            try:
                machine.start().addErrback(self._world.failed)
            except GridError as error:
                self._world.note(f"{machine.name} does not start: {error}")
                if machine.is_first_release and isinstance(error, UnsupportedVersion):
                    machine.is_first_release = False  # a downgrade is no longer possible
                    self.restart(machine)

    def later(self, fault: ScheduledFault, work: Callable[[], object]) -> None:
        def unless_healed() -> None:
            if not self._world.recovering:
                work()

        self._grid.clock.callLater(fault.seconds, unless_healed)
