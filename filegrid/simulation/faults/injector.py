"""Inject scheduled faults, within the failure budget that the grid must tolerate.

The invariants hold as long as a majority of heads keeps its disks and one replica of each chunk
survives. A fault that would exceed this budget, or that finds no target, does nothing. Any other
fault may hit any number of nodes at any time, and is cleared after a while.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace

from filegrid.simulation.faults.control import FaultControl
from filegrid.simulation.faults.disk_faults import DiskFaultInjector
from filegrid.simulation.faults.operators import NAME as OPERATOR_NAME
from filegrid.simulation.faults.operators import Operators
from filegrid.simulation.faults.scenario import ScheduledFault, pick
from filegrid.simulation.grid import Machine, SimulatedGrid
from filegrid.simulation.machine.connection import BYTES_PER_SECOND
from filegrid.simulation.world import LATENCY_SECONDS, World

JITTER_SECONDS = 0.01


class FaultInjector:
    """The injector of all faults for one grid.

    :ivar applied: the number of faults that had an effect, by kind.
    :ivar control: chooses the targets of faults and schedules their recovery.
    :ivar damage: the injector of disk faults.
    """

    def __init__(self, world: World, operators: Operators) -> None:
        self.applied: Counter[str] = Counter()
        self._world = world
        self._grid: SimulatedGrid = world.grid
        self.control = FaultControl(world)
        self.damage = DiskFaultInjector(world, self.control)
        of_nodes: dict[str, Callable[[ScheduledFault, Machine], bool]] = {
            "kill": self._kill,
            "crash": self._crash,
            "stop": self._stop,
            "pause": self._pause,
            "isolate": self._isolate,
            "deafen": self._deafen,
            "mute": self._mute,
            "slow": self._slow,
        }
        self._kinds: dict[str, Callable[[ScheduledFault], bool]] = {
            "part-heads": self._part_heads,
            "part-servers": self._part_servers,
            "isolate-rack": self._isolate_rack,
            **self.damage.kinds,
            "cut-clients": self._cut_client,
            "splits": self._splits,
            "flap": self._flap,
            "narrow": self._narrow,
            "roll": self._roll,
            "reset": self._reset,
            "power": self._power,
            "wall-clock": self._wall_clock,
            **operators.kinds,
        }
        choices: dict[str, Callable[[ScheduledFault], Machine | None]] = {
            "head": self.control.head,
            "chunk": self.control.chunk_server,
            "health": self.control.health_node,
        }
        for what, inject in of_nodes.items():
            for role, choose in choices.items():
                self._kinds[f"{what}-{role}"] = _on(choose, inject)
        self._kinds["upgrade-head"] = _on(self.control.head, self._upgrade)

    def inject(self, fault: ScheduledFault) -> None:
        """Inject a fault, if it is possible now."""
        if not self.control.may_inject():
            return
        if self._kinds[fault.kind](fault):
            self.applied[fault.kind] += 1

    def heal(self) -> None:
        """Clear all faults at once."""
        self._world.note("heal")
        self._grid.work_seconds = 0.0001
        network = self._grid.network
        for here in network.host_names:
            for there in network.host_names:
                if here != there:
                    network.reconnect(here, there, both_ways=False)
                    conditions = network.conditions(here, there)
                    conditions.latency_seconds, conditions.jitter_seconds = LATENCY_SECONDS, 0.0
                    conditions.splits = False
                    conditions.bytes_per_second = BYTES_PER_SECOND
        for machine in self._grid.machines:
            self._clear_faults(machine)

    # Process faults.

    def _kill(self, fault: ScheduledFault, machine: Machine) -> bool:
        machine.kill()
        self.control.restart_later(fault, machine)
        return self._world.note(f"kill {machine.name}")

    def _crash(self, fault: ScheduledFault, machine: Machine) -> bool:
        machine.crash()
        self.control.restart_later(fault, machine)
        return self._world.note(f"crash {machine.name}")

    def _stop(self, fault: ScheduledFault, machine: Machine) -> bool:
        machine.stop().addErrback(self._world.failed)
        self.control.restart_later(fault, machine)
        return self._world.note(f"stop {machine.name}")

    def _pause(self, fault: ScheduledFault, machine: Machine) -> bool:
        machine.pause()
        node = machine.node

        def resume() -> None:
            if machine.node is node:
                self._world.note(f"resume {machine.name}")
                machine.resume(data_first=fault.amount < 0.5)

        self.control.later(fault, resume)
        return self._world.note(f"pause {machine.name}")

    def _upgrade(self, fault: ScheduledFault, machine: Machine) -> bool:
        """Restart a head with the current release or with 0.1.0, sometimes on an empty disk."""
        machine.is_first_release = fault.amount < 0.5
        release = "the first release" if machine.is_first_release else "this release"
        self._world.note(f"{machine.name} is to run {release}")
        is_new = fault.amount < 0.25 and self.damage.kinds["wipe-head"](fault)
        return is_new or self._stop(fault, machine)

    def _power(self, fault: ScheduledFault) -> bool:
        """Cut the power of all machines at once."""
        self._world.note("power fails")
        for machine in self._grid.machines:
            if machine.node is not None:
                machine.crash()
            self.control.restart_later(fault, machine)
        return True

    def _roll(self, fault: ScheduledFault) -> bool:
        """Perform a clean rolling restart of all heads or all chunk servers."""
        machines = self._grid.heads if fault.whom < 0.5 else self._grid.chunk_servers

        def stop(machine: Machine) -> None:
            if machine.node is not None and self.control.may_inject():
                self._stop(fault, machine)

        for place, machine in enumerate([*machines]):
            self._grid.clock.callLater(place * (fault.seconds + 1.0), stop, machine)
        return self._world.note(f"restart {', '.join(one.name for one in machines)}")

    def _clear_faults(self, machine: Machine) -> None:
        self._world.reset_capacity(machine)
        machine.disk.heal()
        self.damage.mount(machine)
        machine.work_seconds = 0.0
        if machine.is_first_release:
            machine.is_first_release = False
            machine.kill()
        if machine.node is None:
            self.control.restart(machine)
        else:
            machine.unhang_disk()
            machine.resume()

    # Network faults.

    def _isolate(self, fault: ScheduledFault, machine: Machine) -> bool:
        self._cut(fault, [(machine.name, other) for other in self._others(machine)], both=True)
        return self._world.note(f"isolate {machine.name}")

    def _part_heads(self, fault: ScheduledFault) -> bool:
        machine = self.control.head(fault)
        if machine is None:
            return False
        others = [one.name for one in self._grid.heads if one is not machine]
        self._cut(fault, [(machine.name, other) for other in others], both=True)
        return self._world.note(f"partition {machine.name} from the other heads")

    def _part_servers(self, fault: ScheduledFault) -> bool:
        """Cut a head off from all chunk servers, or all but one, and leave its other links
        intact.
        """
        machine = self.control.head(fault)
        if machine is None:
            return False
        servers = [one.name for one in self._grid.chunk_servers][fault.amount < 0.3 :]
        self._cut(fault, [(machine.name, server) for server in servers], both=True)
        return self._world.note(f"partition {machine.name} from {len(servers)} chunk servers")

    def _isolate_rack(self, fault: ScheduledFault) -> bool:
        """Fail a rack's switch, often for long enough that its servers are declared dead."""
        racks = sorted({one.settings.node.rack for one in self._grid.chunk_servers})
        if len(racks) < 2:
            return False
        rack = pick(racks, fault.whom)
        inside = [one for one in self._grid.chunk_servers if one.settings.node.rack == rack]
        names = {one.name for one in inside}
        ways = [(one.name, other) for one in inside for other in self._others(one)]
        lasting = replace(fault, seconds=2 * fault.seconds)
        self._cut(lasting, [way for way in ways if way[1] not in names], both=True)
        return self._world.note(f"isolate {rack}: {', '.join(sorted(names))}")

    def _deafen(self, fault: ScheduledFault, machine: Machine) -> bool:
        others = self._some_others(fault, machine)
        self._cut(fault, [(other, machine.name) for other in others], both=False)
        return self._world.note(f"deafen {machine.name} to {len(others)}")

    def _mute(self, fault: ScheduledFault, machine: Machine) -> bool:
        others = self._some_others(fault, machine)
        self._cut(fault, [(machine.name, other) for other in others], both=False)
        return self._world.note(f"mute {machine.name} to {len(others)}")

    def _cut_client(self, fault: ScheduledFault) -> bool:
        client = pick(self._world.client_names, fault.whom)
        if client is None:
            return False
        machines = [one.name for one in self._grid.machines]
        if fault.amount < 0.5:
            machines = [one.name for one in self._grid.heads]
        self._cut(fault, [(client, other) for other in machines], both=True)
        return self._world.note(f"cut {client} off")

    def _flap(self, fault: ScheduledFault) -> bool:
        """Repeatedly cut and restore some of a machine's links."""
        machine = pick(self._grid.machines, fault.whom)
        assert machine is not None
        ways = [(machine.name, other) for other in self._some_others(fault, machine)]
        seconds = 0.05 + fault.amount
        for turn in range(4):
            self._grid.clock.callLater(2 * turn * seconds, self._set_cut, ways, True)
            self._grid.clock.callLater((2 * turn + 1) * seconds, self._set_cut, ways, False)
        return self._world.note(f"flapping of {machine.name}")

    def _set_cut(self, ways: Sequence[tuple[str, str]], cut: bool) -> None:
        change = (
            self._grid.network.cut
            if cut and self.control.may_inject()
            else self._grid.network.reconnect
        )
        for here, there in ways:
            change(here, there)

    def _reset(self, fault: ScheduledFault) -> bool:
        """Reset all connections of a machine; it may reconnect at once.

        The peers may not be notified, as when a firewall drops its connection state.
        """
        machine = pick(self._grid.machines, fault.whom)
        assert machine is not None
        notify_peer = fault.amount < 0.5
        self._grid.network.reset(machine.name, notify_peer=notify_peer)
        whom = "" if notify_peer else " at its end only"
        return self._world.note(f"reset the connections of {machine.name}{whom}")

    def _slow(self, fault: ScheduledFault, machine: Machine) -> bool:
        seconds = (0.02, 0.2, 0.6)[int(fault.amount * 3)]
        self._set_conditions(machine, latency_seconds=seconds)
        self.control.later(
            fault, lambda: self._set_conditions(machine, latency_seconds=LATENCY_SECONDS)
        )
        return self._world.note(f"slow {machine.name} by {seconds} s")

    def _narrow(self, fault: ScheduledFault) -> bool:
        """Throttle the bandwidth to and from a machine."""
        machine = pick(self._grid.machines, fault.whom)
        assert machine is not None
        width = (3e4, 3e5, 2e6)[int(fault.amount * 3)]
        self._set_conditions(machine, bytes_per_second=width)
        self.control.later(
            fault, lambda: self._set_conditions(machine, bytes_per_second=BYTES_PER_SECOND)
        )
        return self._world.note(f"limit the bandwidth of {machine.name}")

    def _set_conditions(self, machine: Machine, **values: float) -> None:
        """Set the conditions of all links to and from a machine."""
        for other in self._others(machine):
            for way in ((machine.name, other), (other, machine.name)):
                for name, value in values.items():
                    setattr(self._grid.network.conditions(*way), name, value)

    def _splits(self, fault: ScheduledFault) -> bool:
        for machine in self._grid.machines:
            for other in self._others(machine):
                conditions = self._grid.network.conditions(machine.name, other)
                conditions.splits = fault.amount < 0.7
                conditions.jitter_seconds = JITTER_SECONDS if conditions.splits else 0.0
        return self._world.note("fragment all traffic")

    def _others(self, machine: Machine) -> list[str]:
        names = [one.name for one in self._grid.machines if one is not machine]
        return [*names, *self._world.client_names, OPERATOR_NAME]

    def _some_others(self, fault: ScheduledFault, machine: Machine) -> list[str]:
        others = self._others(machine)
        if fault.amount < 0.5:
            return [name for name in others if name.startswith("head-")]
        return others

    def _cut(self, fault: ScheduledFault, ways: Sequence[tuple[str, str]], *, both: bool) -> None:
        for here, there in ways:
            self._grid.network.cut(here, there, both_ways=both)

        def recover() -> None:
            self._world.note(f"end fault {fault.number}")
            for here, there in ways:
                self._grid.network.reconnect(here, there, both_ways=both)

        self.control.later(fault, recover)

    # Clock faults.

    def _wall_clock(self, fault: ScheduledFault) -> bool:
        """Make one machine's wall clock jump. Correctness must not depend on the wall clock."""
        machine = pick(self._grid.machines, fault.whom)
        assert machine is not None
        machine.wall_offset_seconds = (fault.amount - 0.5) * 10 * 86_400
        return self._world.note(f"the wall clock of {machine.name} jumps")


def _on(
    choose: Callable[[ScheduledFault], Machine | None],
    inject_into: Callable[[ScheduledFault, Machine], bool],
) -> Callable[[ScheduledFault], bool]:
    """Return a fault function that chooses a machine and hits it if its node is running."""

    def inject(fault: ScheduledFault) -> bool:
        machine = choose(fault)
        return machine is not None and machine.node is not None and inject_into(fault, machine)

    return inject
