"""Simulated operators, who add and remove machines and run administrative commands.

A command may be refused or be disrupted by a fault, in which case the operators retry or give up.
They decommission a machine only when the grid reports that this is safe.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from filegrid.client.grid import GridClient
from filegrid.errors import GridError
from filegrid.model import Role
from filegrid.protocol.wire import head_pb2
from filegrid.simulation.faults.scenario import ScheduledFault, pick
from filegrid.simulation.grid import Machine, SimulatedGrid
from filegrid.simulation.world import World

NAME = "operator"

MAX_ADDED = 2
"""The maximum number of chunk servers, and of heads, that are added in one run."""

DRAIN_SECONDS = 30.0
"""The minimum time for which a server stays drained."""

POLL_SECONDS = 1.0
DRAIN_TIMEOUT_SECONDS = 120.0
"""The time to wait for a drain before the removal of a chunk server is abandoned."""


class Operators:
    """The administrative actions of simulated operators, such as adding, draining and removing
    nodes. Each action returns whether it had anything to do.

    :ivar client: a client with an operator certificate.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._grid: SimulatedGrid = world.grid
        self._draining: set[str] = set()
        self._joining: set[str] = set()
        self._leaving = 0
        runtime, identity = self._grid.client_runtime(NAME, Role.OPERATOR)
        self.client = GridClient(
            runtime, identity, [*self._grid.head_addresses], timeout_seconds=5.0
        )
        self.kinds: dict[str, Callable[[ScheduledFault], bool]] = {
            "hand-over": self._hand_over,
            "add-head": self._add_head,
            "remove-head": self._remove_head,
            "add-chunk": self._add_chunk_server,
            "remove-chunk": self._remove_chunk_server,
            "drain": self._drain,
            "balance": lambda _: self._ask("balance", self.client.balance()),
            "repair-now": lambda _: self._ask("repair --now", self.client.repair_now()),
        }

    async def settle(self) -> None:
        """Complete pending additions and removals of nodes, and cancel all drains. This must
        succeed once all faults are cleared.

        :raises InvariantViolation: if a removal does not finish in time.
        """
        await self._world.wait_until(
            "the removal of a machine has not finished", lambda: not self._leaving
        )
        for machine in self._grid.heads:
            await self.client.add_head(machine.name, str(machine.settings.address))
        here = {machine.name for machine in self._grid.chunk_servers}
        for server in (await self.client.status())["chunk_servers"]:
            # A server that is still down may also be draining, but its state does not show that.
            if server["name"] in here and server["state"] != "live":
                await self.client.drain(server["name"], undo=True)

    async def status(self) -> head_pb2.Status:
        """Fetch the status of the grid from the leader."""
        session = self.client.access.session
        return await session.call(head_pb2.GetStatus(), head_pb2.Status)

    async def read_warnings(self, warnings: Iterable[str]) -> None:
        """Run `discard-unknown` if a status warning advises it, to delete chunks that the leader
        has no record of and that are too many to collect automatically.
        """
        if any("discard-unknown" in one for one in warnings):
            await self.client.discard_unknown()

    # Heads.

    def _hand_over(self, fault: ScheduledFault) -> bool:
        leader, machine = self._grid.leader(), pick(self._grid.heads, fault.whom)
        if leader is None or machine is None or machine is leader:
            return False
        return self._ask(f"hand over to {machine.name}", self.client.hand_over(machine.name))

    def _add_head(self, fault: ScheduledFault) -> bool:
        if self._added(Role.HEAD) >= MAX_ADDED or not self._world.all_heads_vote():
            return False  # the new quorum would depend on heads that lost their disks
        if len(self._grid.heads) > self._usual(Role.HEAD):
            return False
        machine = self._grid.add_head()
        machine.start().addErrback(self._world.failed)
        return self._ask(f"add {machine.name}", self._join(machine))

    async def _join(self, machine: Machine) -> None:
        self._joining.add(machine.name)
        try:
            await self.client.add_head(machine.name, str(machine.settings.address))
        finally:
            self._joining.discard(machine.name)

    def _remove_head(self, fault: ScheduledFault) -> bool:
        """Remove a head if one was added earlier, so that the count returns to the initial one.

        At least one of the original heads stays, because clients and nodes are configured with
        their addresses.
        """
        machine = pick(self._grid.heads, fault.whom)
        if machine is None or len(self._grid.heads) <= self._usual(Role.HEAD) or self._leaving:
            return False
        if machine.name in self._joining:
            return False  # concurrent add and remove commands could apply in either order
        left = {one.settings.address for one in self._grid.heads if one is not machine}
        if left.isdisjoint(self._grid.head_addresses):
            return False
        return self._begin(f"remove {machine.name}", self._retire_head(machine))

    async def _retire_head(self, machine: Machine) -> None:
        await self.client.remove_head(machine.name)
        # The removal is now irreversible and will complete eventually.
        while not self._has_left(machine):
            await self._world.sleep(POLL_SECONDS)
        self._switch_off(machine)

    def _has_left(self, machine: Machine) -> bool:
        """Return whether the removal of the head from the voters is committed."""
        leader = self._grid.leading()
        if leader is None or leader is machine.node:
            return False
        log = leader._log
        voting = machine.name in {member.name for member in log.voters}
        return not voting and log.configuration_index <= log.commit_index

    # Chunk servers.

    def _add_chunk_server(self, fault: ScheduledFault) -> bool:
        if self._added(Role.CHUNK) >= MAX_ADDED:
            return False
        racks = self._world.scenario.racks
        machine = self._grid.add_chunk_server(f"dc1/r{int(fault.whom * racks) + 1}")
        self._world.reset_capacity(machine)
        machine.start().addErrback(self._world.failed)
        return self._world.note(f"add {machine.name}")

    def _remove_chunk_server(self, fault: ScheduledFault) -> bool:
        """If a server was added earlier, drain one and shut it down once the grid reports it
        drained.
        """
        machine = pick(self._grid.chunk_servers, fault.whom)
        if (
            machine is None
            or len(self._grid.chunk_servers) <= self._usual(Role.CHUNK)
            or self._leaving
        ):
            return False
        if machine.name in self._draining:
            return False
        return self._begin(f"remove {machine.name}", self._retire_chunk_server(machine))

    async def _retire_chunk_server(self, machine: Machine) -> None:
        self._draining.add(machine.name)
        try:
            await self.client.drain(machine.name)
            until = self._world.seconds + DRAIN_TIMEOUT_SECONDS
            while not await self._is_drained(machine):
                if self._world.recovering or self._world.seconds > until:
                    await self.client.drain(machine.name, undo=True)
                    return
                await self._world.sleep(POLL_SECONDS)
            self._switch_off(machine)
        finally:
            self._draining.discard(machine.name)

    async def _is_drained(self, machine: Machine) -> bool:
        try:
            servers = (await self.client.status())["chunk_servers"]
        except GridError:
            return False
        states = {one["name"]: one["state"] for one in servers}  # empty without a leader
        return machine.node is not None and states.get(machine.name) == "drained"

    def _drain(self, fault: ScheduledFault) -> bool:
        machine = pick(self._grid.chunk_servers, fault.whom)
        if machine is None or self._draining:
            return False
        name = machine.name
        self._draining.add(name)

        def undo() -> None:
            self._draining.discard(name)
            if not self._world.recovering:
                self._ask(f"undrain {name}", self.client.drain(name, undo=True))

        self._grid.clock.callLater(DRAIN_SECONDS + fault.seconds, undo)
        return self._ask(f"drain {name}", self.client.drain(name))

    # Helpers.

    def _usual(self, role: Role) -> int:
        """Return the initial number of machines with this role."""
        scenario = self._world.scenario
        return scenario.heads if role is Role.HEAD else scenario.chunk_servers

    def _added(self, role: Role) -> int:
        """Return how many machines with this role were added, including those removed again."""
        return self._grid.made[role] - self._usual(role)

    def _switch_off(self, machine: Machine) -> None:
        """Decommission a machine permanently, together with its disks."""
        self._world.note(f"switch {machine.name} off for good")
        self._grid.retire(machine)
        machine.kill()

    def _begin(self, what: str, work: Coroutine[Deferred[Any], Any, object]) -> bool:
        self._leaving += 1
        self._world.note(what)

        def ended(result: object) -> object:
            self._leaving -= 1
            return result

        begun = Deferred.fromCoroutine(work).addBoth(ended)
        begun.addErrback(self._refused, what).addErrback(self._world.failed)
        return True

    def _ask(self, what: str, work: Coroutine[Deferred[Any], Any, object]) -> bool:
        """Start an operator command in the background. The grid may refuse it."""
        self._world.note(what)
        Deferred.fromCoroutine(work).addErrback(self._refused, what)
        return True

    def _refused(self, failure: Failure, what: str) -> None:
        failure.trap(GridError)
        self._world.note(f"{what}: {failure.value}")
