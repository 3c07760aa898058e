"""Check that the grid returns to full redundancy."""

from __future__ import annotations

from filegrid.chunk.service import ChunkServer
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.disk_contents import referenced_chunks, replica_holders


class FullRedundancyChecker(Checker):
    """Invariant: at the end, every chunk has all its replicas intact and no garbage remains.

    The replicas must span at least two racks if the grid has two.
    """

    promise = "the grid returns to full redundancy and reclaims all unused space"

    async def finish(self) -> None:
        await self.world.wait_until(
            "the leader reports too few replicas", self._reports_full_replication
        )
        await self.world.wait_until(
            "the replicas on disk differ from the required replicas", self._is_fully_replicated
        )
        for machine in self.world.grid.chunk_servers:
            assert isinstance(machine.node, ChunkServer)
            chunks, _ = machine.node._inventory.page(b"", 1 << 30)
            errors = machine.node._store.verify_many(chunks)
            for chunk, error in zip(chunks, errors, strict=True):
                # Bit rot goes undetected until the replica is read.
                if error and not self.participants.damage.is_rotten(machine, chunk.id):
                    raise self.broken(f"{chunk.id.hex()} on {machine.name}: {error}")

    async def _reports_full_replication(self) -> bool:
        counts = (await self.participants.operators.status()).chunks
        whole = counts.healthy == counts.total and not counts.in_one_rack
        return whole and not counts.repairing

    async def _is_fully_replicated(self) -> bool:
        leader, named = self.world.grid.leading(), referenced_chunks(self.world.grid)
        if named is None or leader is None:
            return False
        there = replica_holders(self.world.grid)
        racks = {
            one.name: one.rack for one in leader._roster if not leader._roster.is_gone(one.name)
        }
        fewest = min(2, len(set(racks.values())))
        for one in named:
            holders = there.pop(one.chunk.id, set())
            if len(holders) != one.scheme.replicas:
                return False
            if len({racks.get(name) for name in holders}) < min(fewest, one.scheme.replicas):
                return False
        if there:
            await self.participants.operators.read_warnings(
                (await self.participants.operators.status()).warnings
            )
        # Chunks of an unfinished upload remain while the client might still publish them.
        return len([*leader._namespace.publishable(there)]) == len(there)
