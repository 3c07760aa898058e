"""The clients and fault injectors of one run, as the checkers see them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from filegrid.simulation.clients.actor import AcknowledgedWrite, Actor
from filegrid.simulation.clients.shared_files import SharedFiles
from filegrid.simulation.clients.shared_folders import SharedTrees
from filegrid.simulation.faults.control import FaultControl
from filegrid.simulation.faults.disk_faults import DiskFaultInjector
from filegrid.simulation.faults.operators import Operators


@dataclass(frozen=True, slots=True, kw_only=True)
class Participants:
    """The simulated clients, operators and fault injectors of one run, and their records of what
    they did.

    :ivar operators: the simulated operators, whose client may send any request.
    :ivar control: restarts the nodes that an invariant checker has stopped.
    :ivar damage: the injector of disk faults, which records the replicas that it destroyed.
    :ivar actors: the clients that run the workload.
    :ivar shared: the history of each file that all clients change.
    :ivar trees: the history of each folder that all clients change.
    """

    operators: Operators
    control: FaultControl
    damage: DiskFaultInjector
    actors: Sequence[Actor]
    shared: SharedFiles
    trees: SharedTrees

    @property
    def written(self) -> list[AcknowledgedWrite]:
        """The acknowledged writes of all clients."""
        return [one for actor in self.actors for one in actor.written]
