"""Check that no node returns to an older epoch (election term)."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from filegrid.chunk.service import ChunkServer
from filegrid.election.messages import Ballot
from filegrid.election.quorum import Member
from filegrid.head.service import Head
from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from collections.abc import Sequence

    from filegrid.model import Epoch
    from filegrid.simulation.grid import Machine
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class MonotonicEpochsChecker(Checker):
    """Invariant: the epoch (election term) of a head's vote, and the highest leader epoch that a
    chunk server has accepted (its fence), never decrease (R13).

    A head that has voted casts no other vote in that epoch or an earlier one. A chunk server that
    has obeyed a head obeys none of an earlier epoch. Both hold across crashes. The exception is a
    disk rollback: the other heads then reject that head (R3), and a chunk server learns the epoch
    again when it joins.
    """

    promise = "no node goes back to an older epoch"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._votes: dict[Member, Ballot] = {}
        self._fences: dict[tuple[str, bytes], tuple[int, Epoch]] = {}
        self._seen: dict[Machine, object] = {}  # each node's last vote or fence
        participants.damage.on_rolled_back = self._forget_fence

    def _forget_fence(self, name: str) -> None:
        for key in [key for key in self._fences if key[0] == name]:
            del self._fences[key]

    def after_event(self, leading: Sequence[Head]) -> None:
        grid, seen = self.world.grid, self._seen
        for machine in grid.heads:
            head = machine.node
            if isinstance(head, Head):
                ballots = head._election._bully._ballots
                if ballots._ballot is not seen.get(machine) and not ballots.storing:
                    seen[machine] = ballots._ballot
                    self._judge_vote(head._election.me, ballots._ballot)
        for machine in grid.chunk_servers:
            server = machine.node
            if isinstance(server, ChunkServer):
                fence = server._fence._stored
                if fence is not seen.get(machine):
                    seen[machine] = fence
                    self._judge_fence(machine.name, server._folder.incarnation, fence)

    def _judge_vote(self, member: Member, ballot: Ballot) -> None:
        before = self._votes.get(member)
        if member in self.participants.damage.outdated:
            return
        if before is not None and ballot != before and ballot.epoch <= before.epoch:
            raise self.broken(f"{member} replaced its vote {before} with {ballot}")
        self._votes[member] = ballot

    def _judge_fence(self, name: str, incarnation: bytes, fence: tuple[int, Epoch]) -> None:
        before = self._fences.get((name, incarnation))
        if before is not None and fence < before:
            raise self.broken(f"the fence of {name} moved back from {before} to {fence}")
        self._fences[name, incarnation] = fence

    def probe(self) -> None:
        outdated = self.participants.damage.outdated
        for head in self.world.running_heads():
            if self.world.seconds > outdated.get(head._election.me, math.inf):
                raise self.broken(
                    f"{head._election.me} is still running after its disk was rolled back"
                )

    async def finish(self) -> None:
        await self.world.wait_until(
            "not all chunk servers have stored the leader's epoch", self._all_fences_current
        )

    def _all_fences_current(self) -> bool:
        leader = self.world.grid.leading()
        if leader is None:
            return False
        leadership = leader._namespace.registers().lineage, leader._election.leader_epoch
        servers = [machine.node for machine in self.world.grid.chunk_servers]
        return all(
            isinstance(one, ChunkServer) and one._fence._stored == leadership for one in servers
        )
