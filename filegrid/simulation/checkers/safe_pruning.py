"""Check that the removal of surplus replicas never drops a good replica in favour of a corrupt
one.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from filegrid.chunk.service import ChunkServer
from filegrid.errors import DiskFailed
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.disk_contents import referenced_chunks, replica_holders

if TYPE_CHECKING:
    from filegrid.model import Chunk, ChunkId
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World

VERIFICATION_GRACE_SECONDS = 30.0
"""The grace period for corruption. A replica corrupted less than this long before another is pruned
may have been verified while intact, because a fault can delay both verification and removal.
"""


class SafePruningChecker(Checker):
    """Invariant: removing a surplus replica leaves as many good ones as the file wants (R17).

    A corrupt replica may remain in addition to those. The leader neither counts nor verifies a
    replica on a dead or draining server.
    """

    promise = "a surplus replica is removed only if enough good replicas remain"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._there: dict[ChunkId, set[str]] = {}
        self._wanted: dict[ChunkId, int] = {}
        self._probed_at = 0.0

    def probe(self) -> None:
        named, damage = referenced_chunks(self.world.grid), self.participants.damage
        if named is None:
            return
        before, self._there = self._there, replica_holders(self.world.grid)
        before_at, self._probed_at = self._probed_at, self.world.seconds
        wanted_before = self._wanted
        self._wanted = {one.chunk.id: one.scheme.replicas for one in named}
        emptied = {name for name, at in damage.emptied_at.items() if at >= before_at}
        here = {machine.name for machine in self.world.grid.chunk_servers}
        for one in named:
            chunk_id, there = one.chunk.id, self._there.get(one.chunk.id, set())
            had = before.get(chunk_id, set())
            if len(had) <= one.scheme.replicas:
                continue
            # Replicas on a server that was drained and shut down were not pruned.
            gone = (had - there) & here
            good = {name for name in gone if (name, chunk_id) not in damage.damaged_at}
            pruned = good - emptied
            if not pruned:
                continue
            corrupt = {name for name in there if self._is_long_corrupt(one.chunk, name)}
            # A replica that a fault destroyed since the last probe may have outlived the removal.
            kept = (had | there) - pruned - corrupt
            wanted = min(one.scheme.replicas, wanted_before.get(chunk_id, one.scheme.replicas))
            if corrupt and len(kept) < wanted:
                raise self.broken(
                    f"chunk {chunk_id.hex()} was pruned from {sorted(pruned)}, which left "
                    f"{len(kept)} of {wanted} good replicas and a corrupt one on "
                    f"{sorted(corrupt)}"
                )

    def _is_long_corrupt(self, chunk: Chunk, name: str) -> bool:
        """Return whether the chunk's replica on server `name` has been corrupt for over
        ``VERIFICATION_GRACE_SECONDS``, so that verifying it before a surplus replica was removed
        would have found the damage.
        """
        damaged_at = self.participants.damage.damaged_at.get((name, chunk.id), math.inf)
        if damaged_at >= self._probed_at - VERIFICATION_GRACE_SECONDS:
            return False
        node = self.world.grid.machine(name).node
        if not isinstance(node, ChunkServer):
            return False
        (error,) = node._store.verify_many([chunk])  # it may have been replaced by a good one
        # A failed disk does not show that the replica is corrupt.
        return error is not None and not isinstance(error, DiskFailed)
