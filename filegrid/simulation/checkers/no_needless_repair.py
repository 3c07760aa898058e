"""Check that unreported replicas are not treated as missing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from filegrid.chunk.service import ChunkServer
from filegrid.head.servers.liveness import State
from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from collections.abc import Sequence

    from filegrid.head.servers.roster import Roster
    from filegrid.head.service import Head
    from filegrid.model import ChunkId
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class NoNeedlessRepairChecker(Checker):
    """Invariant: no chunk is re-replicated while one of its holders has not reported yet (R18).

    Otherwise every new leader would start to copy the chunks that the slowest servers are about to
    report.
    """

    promise = "no chunk is re-replicated while one of its holders has not reported yet"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._running: set[ChunkId] = set()

    def after_event(self, leading: Sequence[Head]) -> None:
        for head in leading:
            assert head._leadership is not None
            running = head._leadership.workers.healing.repair.running
            if running.keys() != self._running:
                for chunk_id in running.keys() - self._running:
                    self._judge(head, chunk_id)
                self._running = set(running)

    def _judge(self, leader: Head, chunk_id: ChunkId) -> None:
        if chunk_id not in leader._redundancy.deficits:
            return  # a move, not a repair
        now = leader._runtime.clock.seconds()
        for machine in self.world.grid.chunk_servers:
            node = machine.node
            has_it = isinstance(node, ChunkServer) and node._inventory.get(chunk_id) is not None
            if has_it and _is_waited_for(leader._roster, machine.name, now):
                raise self.broken(
                    f"{leader._identity.name} is re-replicating chunk {chunk_id.hex()} before "
                    f"its holder {machine.name} has reported"
                )


def _is_waited_for(roster: Roster, name: str, now: float) -> bool:
    liveness = roster._liveness
    return (
        name in liveness
        and not roster[name].reported
        and liveness.state(name) is not State.DEAD
        and not liveness.away_seconds(name, now)
    )
