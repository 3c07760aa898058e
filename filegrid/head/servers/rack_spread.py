"""Whether a chunk outlives the loss of a rack: its replicas must not all be in the same one.

Placement and repair see to that wherever they can choose. What they did while only one rack was
there is made good once another one is: a replica is made in it, and then one of those that are
together is one too many. Folders with ``--spread host`` do not ask for it.
"""

from __future__ import annotations

from collections.abc import Sequence

from filegrid.head.servers.liveness import Liveness, State
from filegrid.head.servers.registry import Registry
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.view import NamespaceView


class Spread:
    """:ivar possible: whether there is more than one rack; nothing lacks what cannot be had."""

    def __init__(self, namespace: NamespaceView, liveness: Liveness, registry: Registry) -> None:
        self._namespace = namespace
        self._liveness = liveness
        self._registry = registry
        self.possible = False

    def heed_racks(self) -> bool:
        """See which racks there are now; returns whether chunks are to be judged anew."""
        here = {
            self._registry.racks[name]
            for name in self._liveness
            if name in self._registry.racks
            and name not in self._registry.leaving
            and self._liveness.state(name) is not State.DEAD
        }
        before, self.possible = self.possible, len(here) > 1
        return self.possible is not before

    def is_together(self, holders: Sequence[str]) -> bool:
        """Whether all of these share a rack although there is another one; not so for a single
        one, or where the rack of one is not known yet."""
        racks = self._registry.racks
        return (
            self.possible
            and len(holders) > 1
            and all(name in racks for name in holders)
            and len({racks[name] for name in holders}) == 1
        )

    def lacks(self, record: ChunkRecord, holders: Sequence[str], known: dict[int, bool]) -> bool:
        """Whether a replica has to go to another rack.

        :param known: as for :meth:`.ChunkView.wants_racks`.
        """
        return self.is_together(holders) and self._namespace.wants_racks(record.chunk.id, known)
