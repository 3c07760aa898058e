"""Determine which chunk servers accept writes, and how much free space they have."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from filegrid.head.servers.liveness import State
from filegrid.head.servers.placement import Candidate, has_room
from filegrid.head.servers.registry import ServerRegistry
from filegrid.head.servers.roster import Roster


class Capacity:
    """Capacity queries, based on each server's latest heartbeat."""

    def __init__(self, roster: Roster, registry: ServerRegistry) -> None:
        self._roster = roster
        self._registry = registry

    def use(self) -> dict[str, float]:
        """Return the fraction of each server's usable space that chunks occupy."""
        return {
            server.name: server.load.held_bytes
            / max(1, server.load.held_bytes + server.load.free_bytes)
            for server in self._roster
        }

    def is_full(
        self, chunk_bytes: int, count: int, coming: Mapping[str, int] = MappingProxyType({})
    ) -> bool:
        """Return whether fewer than `count` servers have space for a chunk, ignoring drained ones.

        A server that is down or slow keeps its last reported free space. One that has never
        reported, or is not writable, does not count as full.

        :param coming: the bytes that each server is about to reclaim.
        """
        staying = [server for server in self._roster if server.name not in self._registry.leaving]
        with_space = sum(
            not server.load.writable
            or has_room(
                server.load.free_bytes + coming.get(server.name, 0) - chunk_bytes,
                server.load.capacity_bytes,
            )
            for server in staying
        )
        return with_space < min(count, len(staying))

    def rack_spread_blocker(self, chunk_bytes: int) -> str:
        """Return why chunks cannot be spread across racks, or "" if they can."""
        with_space = {one.rack for one in self.candidates() if one.has_room(chunk_bytes)}
        return (
            ""
            if len(with_space) > 1
            else "no second rack has a writable chunk server with free space"
        )

    def candidates(self, *, suspect: bool = False) -> list[Candidate]:
        """Return the servers that can accept new chunks.

        :param suspect: return the suspect servers instead, which are used only as a last resort.
        """
        return [
            Candidate(
                name=server.name,
                rack=server.rack,
                capacity_bytes=server.load.capacity_bytes,
                free_bytes=server.load.free_bytes,
                transfers=server.load.transfers,
            )
            for server in self._roster
            if self._roster.state(server.name) is State.LIVE
            and server.load.writable
            and server.name not in self._registry.leaving
            and bool(self._roster.suspicion(server.name)) is suspect
        ]
