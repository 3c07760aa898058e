"""Count the replicas that are really on disk, regardless of what the heads have recorded."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from filegrid.model import ChunkId
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.disk_contents import referenced_chunks, replica_holders

if TYPE_CHECKING:
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class ReplicaDurabilityChecker(Checker):
    """Invariant: a referenced chunk loses replicas only through injected faults.

    A chunk is published once it is durable on ``min_replicas`` disks (R16). Once it has all its
    replicas, no repair, move or garbage collection leaves it with fewer (R14, R17).
    """

    promise = "an acknowledged file keeps its replicas, and garbage collection removes none of them"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._wiped: Counter[ChunkId] = Counter()  # since the chunk was last fully replicated
        self._rotten: Counter[ChunkId] = Counter()  # bit rot may be detected at any time
        self._whole: dict[ChunkId, int] = {}  # the last full replica count
        participants.damage.on_wiped = self._wiped.update
        participants.damage.on_corrupted = self._rotten.update

    def probe(self) -> None:
        named = referenced_chunks(self.world.grid)
        if named is None:
            return
        there = replica_holders(self.world.grid)
        settings = self.world.grid.grid_settings
        # A chunk is published with the grid's replication if that is lower, and its folder policy
        # may ask for more later. The policy client never asks for fewer.
        published = min(settings.min_replicas, settings.replication)
        for one in named:
            chunk_id, holders = one.chunk.id, there.get(one.chunk.id, set())
            if len(holders) >= one.scheme.replicas:
                self._whole[chunk_id] = one.scheme.replicas
                self._wiped.pop(chunk_id, None)
                continue
            # The required replica count may have changed in either direction.
            wanted = min(self._whole.get(chunk_id, published), one.scheme.replicas)
            if len(holders) < wanted - self._wiped[chunk_id] - self._rotten[chunk_id]:
                raise self.broken(
                    f"chunk {chunk_id.hex()} had {wanted} replicas but is now only on "
                    f"{sorted(holders)}"
                )
        names = {one.chunk.id for one in named}
        self._whole = {one: count for one, count in self._whole.items() if one in names}
