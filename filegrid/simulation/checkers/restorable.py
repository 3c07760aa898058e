"""Check that a grid can be restored from a single surviving head."""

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
"""The length of the header region of a group of log entries, in which any corruption loses the
whole group.
"""

_NAMES = "SELECT * FROM nodes"
_CHUNKS = "SELECT * FROM chunks WHERE content_id IN (SELECT content_id FROM nodes)"

_Known: TypeAlias = list[list[Any]]


class RestorableChecker(Checker):
    """Invariant: a grid restored from one head has all files, including unflushed inline data:
    small-file contents that are in the heads' log but not yet on chunk servers.

    The checker copies the leader's disk and corrupts the log in the copy, sparing the entries whose
    data exists nowhere else.
    """

    promise = "a grid can be restored from one head, even if its log is damaged"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        self._random = world.rng("restoring")

    def probe(self) -> None:
        machine, head = self.world.grid.leader(), self.world.grid.leading()
        if machine is None or head is None or not head._namespace._inline:
            return  # there is no unflushed inline data
        if head._log.applied_index < head._log.last_index or head._namespace.is_held:
            return  # the expected state is not determined yet
        with machine.disk.failures_suspended():
            known = _known(head._namespace)
        disk = SimulatedDisk(random.Random(self._random.getrandbits(64)))
        disk.put_back(machine.disk.image())
        damage = self._damage(disk, head)
        for before, after in zip(known, self._restored(disk), strict=True):
            if before != after:
                differ = sorted({*map(str, before)} ^ {*map(str, after)})
                raise self.broken(f"{machine.name}, {damage}: {differ[:6]}")

    def _damage(self, disk: SimulatedDisk, head: Head) -> str:
        """Corrupt a log entry on `disk` that precedes all entries whose file data is not yet on
        chunk servers, and return a description of the damage.
        """
        journal = head._log._journal
        needed = min(one.log_index for one in head._namespace._inline.values())
        index = self._random.randint(journal.first_index, needed)
        segment = next(one for one in journal._segments if index <= one.last_index)
        first, offset = segment.group_with(index)
        if needed <= segment.last_index and segment.group_with(needed)[0] == first:
            return "with an intact log"
        disk.flip_bits(segment.path, offset + self._random.randrange(GROUP_START_BYTES))
        return f"with log entry {index} corrupted and entries from {needed} onward required"

    def _restored(self, disk: SimulatedDisk) -> _Known:
        """Restore a head from this disk as `filegrid restore` does, and return its files, their
        chunks, and the file data that is not yet on chunk servers.
        """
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
    """Return what a restore must preserve: the namespace entries, their chunks, and the small-file
    data that is still only in the heads' log.
    """
    waiting = [(place, state.data_of(*place)) for place in sorted(state.unflushed_keys())]
    return [*(state.reads.execute(one).fetchall() for one in (_NAMES, _CHUNKS)), waiting]
