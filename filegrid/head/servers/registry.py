"""A cache of the logged facts about chunk servers: their racks, and which are being drained."""

from __future__ import annotations

from collections.abc import Iterable

from filegrid.errors import InvalidRequest
from filegrid.head.state.view import NamespaceView, RegisteredServer, Standing

RACK = "rack:"
"""The prefix that distinguishes a rack from a server name in command arguments."""


class ServerRegistry:
    """Each chunk server's latest record in the replicated log.

    :ivar leaving: the draining and drained servers, whose replicas do not count towards a chunk's
        redundancy.
    :ivar racks: the rack of each server. A server that has just joined may be missing.
    """

    def __init__(self, namespace: NamespaceView) -> None:
        self._namespace = namespace
        self._servers: dict[str, RegisteredServer] = {}
        self.leaving: frozenset[str] = frozenset()
        self.racks: dict[str, str] = {}
        self.refresh()

    def refresh(self) -> list[str]:
        """Reload the chunk server records, and return the servers whose drain state or rack has
        changed.
        """
        before, self._servers = self._servers, {one.name: one for one in self._namespace.servers()}
        self.racks = {name: one.rack for name, one in self._servers.items()}
        self.leaving = frozenset(
            name for name, one in self._servers.items() if one.standing is not Standing.SERVING
        )
        return [
            name
            for name, server in self._servers.items()
            if name not in before
            or (before[name].standing, before[name].rack) != (server.standing, server.rack)
        ]

    def standing(self, name: str) -> Standing:
        server = self._servers.get(name)
        return server.standing if server is not None else Standing.SERVING

    def select(self, targets: Iterable[str]) -> list[str]:
        """Return the servers that match server names or racks (``rack:dc1``, ``rack:dc1/r2``).

        :raises InvalidRequest: if a target matches no server.
        """
        chosen: dict[str, None] = {}
        for target in targets:
            if target.startswith(RACK):
                rack = target.removeprefix(RACK).strip("/")
                found = [
                    name
                    for name, server in self._servers.items()
                    if f"{server.rack}/".startswith(f"{rack}/") and rack
                ]
            else:
                found = [target] if target in self._servers else []
            if not found:
                raise InvalidRequest(
                    "there is no such chunk server or rack",
                    target,
                    advice="'filegrid status' lists them; write a rack as rack:dc1/r1",
                )
            chosen.update(dict.fromkeys(found))
        return list(chosen)
