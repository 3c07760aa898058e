"""Check that nodes survive running out of file descriptors or disk space."""

from __future__ import annotations

import errno
import os

from filegrid.chunk.service import ChunkServer
from filegrid.chunk.volume import Condition
from filegrid.errors import NoSpace
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.machine.inode import PAGE_BYTES


class ResourceExhaustionChecker(Checker):
    """Invariant: a temporary lack of file descriptors neither stops a node nor fails a disk.

    A nearly full disk does not stop a head either, as long as its database can still be changed
    (R22).
    """

    promise = "a node recovers after running out of file descriptors or disk space"

    def probe(self) -> None:
        for machine in self.world.grid.machines:
            cause = machine.fatal.__cause__ if machine.fatal is not None else None
            if isinstance(cause, OSError) and cause.errno == errno.ENFILE:
                raise self.broken(f"{machine.name} exited: {machine.fatal}")
            is_of_sqlite = isinstance(machine.fatal, NoSpace) and cause is None
            if is_of_sqlite and machine.left_bytes >= PAGE_BYTES:
                raise self.broken(
                    f"{machine.name} exited with {machine.left_bytes} bytes of free space"
                )
            disks = machine.node._store if isinstance(machine.node, ChunkServer) else ()
            for disk in disks:
                why = disk.last.trouble
                if disk.last.condition is Condition.LOST and os.strerror(errno.ENFILE) in why:
                    raise self.broken(f"{machine.name} marked a disk as lost: {why}")

    async def finish(self) -> None:
        self.probe()
