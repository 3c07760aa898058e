"""What a grid is restored to from a single head that is left."""

from __future__ import annotations

import random
from contextlib import closing
from typing import TYPE_CHECKING, Any, TypeAlias

from filegrid.head.recovery.lineage import STATE, NewLineage, begin_lineage, open_image
from filegrid.head.recovery.survivor import catch_up
from filegrid.head.state.namespace import Namespace
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import read_file

if TYPE_CHECKING:
    from filegrid.head.service import Head
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World

GROUP_START_BYTES = 48
"""Of a group in the log: wherever a byte of these changes, all of it is lost."""

_NAMES = "SELECT * FROM nodes"
_CHUNKS = "SELECT * FROM chunks WHERE content_id IN (SELECT content_id FROM nodes)"

_Known: TypeAlias = list[list[Any]]


class Restorable(Checker):
    """The leader's disk is copied, as if it were all that is left of the heads, and the log in the
    copy is damaged, but for what nothing else has. A grid that is restored from that has all files,
    and what is in short ones that are on no chunk server yet.
    """

    promise = "a grid can be restored from one head, also where its log is damaged"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._random = world.rng("restoring")

    def probe(self) -> None:
        machine, head = self.world.grid.leader(), self.world.grid.leading()
        if machine is None or head is None or not head._namespace._inline:
            return  # nothing is in the log alone
        if head._log.applied_index < head._log.last_index or head._namespace.is_held:
            return  # nobody can tell yet what is to be there
        with machine.disk.looked_at():
            known = _known(head._namespace)
        disk = SimulatedDisk(random.Random(self._random.getrandbits(64)))
        disk.put_back(machine.disk.image())
        damage = self._damage(disk, head)
        for before, after in zip(known, self._restored(disk), strict=True):
            if before != after:
                differ = sorted({*map(str, before)} ^ {*map(str, after)})
                raise self.broken(f"{machine.name}, {damage}: {differ[:6]}")

    def _damage(self, disk: SimulatedDisk, head: Head) -> str:
        """Before all contents that only the log has."""
        journal = head._log._journal
        needed = min(one.log_index for one in head._namespace._inline.values())
        index = self._random.randint(journal.first_index, needed)
        segment = next(one for one in journal._segments if index <= one.last_index)
        first, offset = segment.group_with(index)
        if needed <= segment.last_index and segment.group_with(needed)[0] == first:
            return "with a whole log"
        disk.flip_bits(segment.path, offset + self._random.randrange(GROUP_START_BYTES))
        return f"damaged at entry {index}, while all from {needed} on is needed"

    def _restored(self, disk: SimulatedDisk) -> _Known:
        """As `filegrid restore` does it."""
        header, _ = catch_up(disk, "/data")
        with closing(disk.database(f"/data/{STATE}")) as database:
            disk.copy_database(database, "/backup")
        image, lineage = read_file(disk, "/backup"), header.lineage + 1
        birth = NewLineage(grid_id=header.grid_id, name="head-1", lineage=lineage, rng=self._random)

        def read(length: int, offset: int) -> bytes:
            return image[offset : offset + length]

        begin_lineage(disk, "/new", birth, lambda path: open_image(disk, path, read))
        with closing(disk.database(f"/new/{STATE}")) as database:
            return _known(Namespace(database))


def _known(state: Namespace) -> _Known:
    """Names, their chunks, and what no chunk server has yet."""
    waiting = [(place, state.data_of(*place)) for place in sorted(state.unflushed_keys())]
    return [*(state.reads.execute(one).fetchall() for one in (_NAMES, _CHUNKS)), waiting]
