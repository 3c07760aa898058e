"""Machines that run out of descriptors, or of room."""

from __future__ import annotations

import errno
import os

from filegrid.chunk.service import ChunkServer
from filegrid.chunk.volume import Condition
from filegrid.errors import NoSpace
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.machine.inode import PAGE_BYTES


class Enduring(Checker):
    """That no file can be opened for a while ends no node, and no disk is taken for lost. Nor does
    a head end for what does not fit on its disk, while its state can still be changed (R22)."""

    promise = "a node without descriptors or room goes on once it has some"

    def probe(self) -> None:
        for machine in self.world.grid.machines:
            cause = machine.fatal.__cause__ if machine.fatal is not None else None
            if isinstance(cause, OSError) and cause.errno == errno.ENFILE:
                raise self.broken(f"{machine.name} ended: {machine.fatal}")
            is_of_sqlite = isinstance(machine.fatal, NoSpace) and cause is None
            if is_of_sqlite and machine.left_bytes >= PAGE_BYTES:
                raise self.broken(f"{machine.name} ended with {machine.left_bytes} bytes left")
            disks = machine.node._store if isinstance(machine.node, ChunkServer) else ()
            for disk in disks:
                why = disk.last.trouble
                if disk.last.condition is Condition.LOST and os.strerror(errno.ENFILE) in why:
                    raise self.broken(f"{machine.name} gave up a disk: {why}")

    async def finish(self) -> None:
        self.probe()
