"""Inspect the chunks on the simulated disks and the chunks that the leader references."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from filegrid.chunk.service import ChunkServer
from filegrid.chunk.store import Store
from filegrid.chunk.volume import Condition
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.namespace import Namespace
from filegrid.model import ChunkId
from filegrid.simulation.grid import Machine, SimulatedGrid
from filegrid.simulation.machine.disk import UNMOUNTED

T = TypeVar("T")

MAX_CHUNKS = 100_000


def stored_chunks(machine: Machine) -> set[ChunkId]:
    """Return the complete chunks on a server's disks, even if it is down or they are unmounted."""
    starved, machine.disk.starved = machine.disk.starved, False  # faults do not affect checks
    try:
        return _stored_chunks(machine)
    finally:
        machine.disk.starved = starved


def _stored_chunks(machine: Machine) -> set[ChunkId]:
    away = machine.disk.unmounted
    found = {chunk_id for path in away for chunk_id in _load(machine, UNMOUNTED + path)}
    if isinstance(machine.node, ChunkServer):
        for volume in machine.node._store:
            if volume.path not in away:
                # The node knows nothing about a remounted disk until it has scanned it.
                is_known = volume.last.condition is not Condition.LOST
                found.update(volume.store.ids() if is_known else _load(machine, volume.path))
        return found
    machine.disk.heal()
    return found.union(*(_load(machine, path) for path in machine.folders if path not in away))


def _load(machine: Machine, path: str) -> list[ChunkId]:
    """Load the chunk IDs from a data folder, as a chunk server does at startup."""
    if not machine.disk.exists(path):
        return []
    store = Store(machine.disk, path, grid_id=machine.identity.grid_id)
    return [chunk.id for chunk in store.load()]


def replica_holders(grid: SimulatedGrid) -> dict[ChunkId, set[str]]:
    """Return the names of the servers that hold each chunk on disk."""
    found: dict[ChunkId, set[str]] = {}
    for machine in grid.chunk_servers:
        for chunk_id in stored_chunks(machine):
            found.setdefault(chunk_id, set()).add(machine.name)
    return found


def referenced_chunks(grid: SimulatedGrid) -> list[ChunkRecord] | None:
    """Return the chunks that committed files reference, or None if there is no leader."""
    return query_leader(grid, lambda state: state.chunks_after(b"", MAX_CHUNKS))


def query_leader(grid: SimulatedGrid, look: Callable[[Namespace], T]) -> T | None:
    """Apply `look` to the leader's namespace and return the result, or None without a leader."""
    machine, leader = grid.leader(), grid.leading()
    if machine is None or leader is None:
        return None
    with machine.disk.failures_suspended():
        return look(leader._namespace)
