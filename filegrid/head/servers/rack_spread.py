"""Detect chunks whose replicas are all in one rack, and so would not survive its loss.

Placement and repair spread replicas whenever they can. Chunks written while only one rack was
available are fixed once another appears: a replica is added there, and the resulting surplus
replica is pruned. Folders with ``--spread host`` are exempt.
"""

from __future__ import annotations

from collections.abc import Sequence

from filegrid.head.servers.liveness import Liveness, State
from filegrid.head.servers.registry import ServerRegistry
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.view import NamespaceView


class RackSpread:
    """Decides which chunks need a replica in another rack.

    :ivar possible: whether more than one rack is available. If not, no chunk needs spreading.
    """

    def __init__(
        self, namespace: NamespaceView, liveness: Liveness, registry: ServerRegistry
    ) -> None:
        self._namespace = namespace
        self._liveness = liveness
        self._registry = registry
        self.possible = False

    def refresh_racks(self) -> bool:
        """Update :attr:`possible` from the current racks, and return whether it changed."""
        here = {
            self._registry.racks[name]
            for name in self._liveness
            if name in self._registry.racks
            and name not in self._registry.leaving
            and self._liveness.state(name) is not State.DEAD
        }
        before, self.possible = self.possible, len(here) > 1
        return self.possible is not before

    def in_one_rack(self, holders: Sequence[str]) -> bool:
        """Return whether all holders share one rack although another rack is available.

        The result is False for a single holder, or if any holder's rack is still unknown.
        """
        racks = self._registry.racks
        return (
            self.possible
            and len(holders) > 1
            and all(name in racks for name in holders)
            and len({racks[name] for name in holders}) == 1
        )

    def lacks(self, record: ChunkRecord, holders: Sequence[str], known: dict[int, bool]) -> bool:
        """Return whether the chunk needs a replica in another rack.

        :param known: the cache that :meth:`.ChunkView.wants_racks` uses.
        """
        return self.in_one_rack(holders) and self._namespace.wants_racks(record.chunk.id, known)
