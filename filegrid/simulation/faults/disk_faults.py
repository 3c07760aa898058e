"""Inject disk faults, within the failure budget that the grid must tolerate.

A majority of heads keeps its disks, and at least one replica of each chunk survives (R3, R16).
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Sequence

from filegrid.election.quorum import Member
from filegrid.errors import OutdatedDisk
from filegrid.head import disk_space
from filegrid.head.log.rollback import DiskProgress
from filegrid.head.service import Head
from filegrid.model import Chunk, ChunkId
from filegrid.simulation.disk_contents import (
    query_leader,
    referenced_chunks,
    replica_holders,
    stored_chunks,
)
from filegrid.simulation.faults.control import FaultControl
from filegrid.simulation.faults.scenario import ScheduledFault, pick
from filegrid.simulation.grid import Machine, SimulatedGrid
from filegrid.simulation.machine.disk import LITTLE_BYTES
from filegrid.simulation.machine.inode import Folder
from filegrid.simulation.world import World
from filegrid.storage.data_folder import NODE_FILE

FULL_BYTES = 260 * 1024 * 1024
"""The capacity to which a fault shrinks a disk to make it full: little more than the space that a
chunk server keeps free.
"""

ROLLBACK_DETECTION_SECONDS = 3.0
"""The time within which a restarted head contacts all heads that are readily reachable."""


class DiskFaultInjector:
    """The injector of disk faults. Each fault function returns whether it had any effect.

    :ivar on_wiped: called with the chunks of a disk that is wiped.
    :ivar on_corrupted: called with the chunk of a replica that is corrupted.
    :ivar on_rolled_back: called with the name of a chunk server whose disk is rolled back.
    :ivar damaged_at: the time of the last corruption, keyed by server and chunk.
    :ivar emptied_at: the time at which each chunk server last lost the contents of its disks.
    :ivar outdated: heads whose disks were rolled back, and the deadline for detecting each
        rollback.
    :ivar was_full: whether any chunk server has run out of space.
    """

    def __init__(self, world: World, control: FaultControl) -> None:
        self._world = world
        self._grid: SimulatedGrid = world.grid
        self._control = control
        self.damaged_at: dict[tuple[str, ChunkId], float] = {}
        self.emptied_at: dict[str, float] = {}
        self.outdated: dict[Member, float] = {}
        self.was_full = False
        self.on_wiped: Callable[[Iterable[ChunkId]], None] = lambda _: None
        self.on_corrupted: Callable[[Iterable[ChunkId]], None] = lambda _: None
        self.on_rolled_back: Callable[[str], None] = lambda _: None
        self.kinds: dict[str, Callable[[ScheduledFault], bool]] = {
            "break-head-disk": lambda one: self._break_disk(one, control.head(one)),
            "hang-head-disk": lambda one: self._hang_disk(one, control.head(one)),
            "wipe-head": self._wipe_head,
            "old-head": self._old_head,
            "break-chunk-disk": lambda one: self._break_disk(one, control.chunk_server(one)),
            "hang-chunk-disk": lambda one: self._hang_disk(one, control.chunk_server(one)),
            "wipe-chunk": self._wipe_chunk_server,
            "rot": lambda one: self._damage(
                one, lambda machine, chunk: machine.rot(chunk, int(one.amount * chunk.length))
            ),
            "wear": lambda one: self._damage(one, Machine.wear_out),
            "slow-head-disk": lambda one: self._slow_disk(one, control.head(one)),
            "slow-chunk-disk": lambda one: self._slow_disk(one, control.chunk_server(one)),
            "fill-disk": self._fill_disk,
            "fill-heads": self._fill_heads,
            "full-head": self._full_head,
            "unmount-disk": self._unmount_disk,
            "old-chunk": self._old_chunk_server,
            "starve-head": lambda one: self._starve(one, control.head(one)),
            "starve-chunk": lambda one: self._starve(one, control.chunk_server(one)),
        }

    def _break_disk(self, fault: ScheduledFault, machine: Machine | None) -> bool:
        """Make the next few syncs of a disk fail.

        Sometimes the power also fails after the node has restarted, so data that it considered
        written may be lost.
        """
        if machine is None or machine.node is None:
            return False
        code = errno.EIO if fault.amount < 0.7 else errno.ENOSPC
        machine.disk.fail_next("datasync", code, times=1 + int(fault.amount * 4))
        self.was_full = self.was_full or code == errno.ENOSPC
        # The truncation that discards unsynced data may fail too; the next startup finds that data.
        machine.disk.fail_next("truncate", code)
        if machine in self._grid.heads and fault.amount % 0.02 < 0.01:
            machine.disk.fail_next("select", errno.EIO)  # a database read, which likely comes first

        def recover() -> None:
            machine.disk.heal()
            self._control.restart(machine)
            if fault.amount % 0.2 < 0.1:
                self._control.later(fault, lose_power)

        def lose_power() -> None:
            if machine.node is not None and self._control.may_inject():
                self._world.note(f"{machine.name} loses power after its disk failed")
                machine.crash()
                self._control.restart_later(fault, machine)

        self._control.later(fault, recover)
        return self._world.note(f"break the disk of {machine.name}")

    def _hang_disk(self, fault: ScheduledFault, machine: Machine | None) -> bool:
        if machine is None or machine.node is None:
            return False
        machine.hang_disk()
        node = machine.node

        def recover() -> None:
            if machine.node is node:
                machine.unhang_disk()

        self._control.later(fault, recover)
        return self._world.note(f"hang the disk of {machine.name}")

    def _slow_disk(self, fault: ScheduledFault, machine: Machine | None) -> bool:
        if machine is None:
            return False
        machine.work_seconds = (0.02, 0.1, 0.4)[int(fault.amount * 3)]

        def recover() -> None:
            machine.work_seconds = 0.0

        self._control.later(fault, recover)
        return self._world.note(f"slow down the disk of {machine.name}")

    def _starve(self, fault: ScheduledFault, machine: Machine | None) -> bool:
        """Exhaust the machine's file descriptors, as other programs might."""
        if machine is None or machine.node is None:
            return False
        machine.disk.starved = True

        def recover() -> None:
            machine.disk.starved = False

        self._control.later(fault, recover)
        return self._world.note(f"{machine.name} can open no file")

    def _fill_disk(self, fault: ScheduledFault) -> bool:
        machine = self._control.chunk_server(fault)
        if machine is None:
            return False
        self.was_full = True
        return self._fill(fault, [machine], FULL_BYTES)

    def _fill_heads(self, fault: ScheduledFault) -> bool:
        """Fill the heads' disks so that creations are rejected but removals still succeed (R22)."""
        return self._fill(fault, [*self._grid.heads], disk_space.RESERVE_BYTES // 2)

    def _full_head(self, fault: ScheduledFault) -> bool:
        """Leave a head almost no disk space.

        The head exits if its log cannot grow, and restarts once space is available.
        """
        machine = self._control.head(fault)
        if machine is None or machine.node is None:
            return False
        _, free_bytes = machine.disk.space("/")
        machine.disk.capacity_bytes -= free_bytes - int(fault.amount * LITTLE_BYTES)

        def recover() -> None:
            self._world.reset_capacity(machine)
            self._control.restart(machine)

        self._control.later(fault, recover)
        return self._world.note(f"leave {machine.disk.space('/')[1]} bytes to {machine.name}")

    def _fill(
        self, fault: ScheduledFault, machines: Sequence[Machine], capacity_bytes: int
    ) -> bool:
        def recover() -> None:
            for machine in machines:
                self._world.reset_capacity(machine)

        for machine in machines:
            machine.disk.capacity_bytes = capacity_bytes
        self._control.later(fault, recover)
        names = ", ".join(machine.name for machine in machines)
        return self._world.note(f"fill the disk of {names}")

    def _wipe_head(self, fault: ScheduledFault) -> bool:
        """Wipe a head's disk, but only if all heads are voting members and the others form a
        majority, so that no committed log entry is lost (R3).
        """
        machine, heads = self._control.head(fault), len(self._grid.heads)
        if machine is None or not self._world.all_heads_vote() or 2 * (heads - 1) <= heads:
            return False
        self._world.note(f"wipe {machine.name}")
        machine.crash()
        machine.disk.wipe()
        self._control.restart_later(fault, machine)
        return True

    def _old_head(self, fault: ScheduledFault) -> bool:
        """Snapshot a head's disk and later roll it back, which the other heads must detect.

        The other heads keep its last log index and epoch only in memory. The rollback therefore
        happens only if all heads are up and connected, and faults are suppressed until they have
        contacted it. Anything more would be a simultaneous failure of several heads (R3).
        """
        machine = self._control.head(fault)
        if machine is None or not self._can_roll_back(machine):
            return False
        image = machine.disk.image()
        self._control.later(fault, lambda: self._roll_back(machine, image))
        return self._world.note(f"take a snapshot of {machine.name}")

    def _can_roll_back(self, machine: Machine) -> bool:
        """Return whether a rollback of this head's disk would be detected: all heads are healthy,
        connected voters, and another head has recorded its current log index and epoch.
        """
        heads, names = self._world.running_heads(), [one.name for one in self._grid.heads]
        node = machine.node
        if not isinstance(node, Head) or len(heads) < 3 or not self._world.all_heads_vote():
            return False
        facts = DiskProgress(log_index=node._log.last_index, epoch=node._election._bully.epoch)
        return (
            self._grid.network.are_well_connected(names)
            and all(one.is_healthy for one in self._grid.heads)
            and any(told.holds(facts) for told in self._recorded_progress(node))
        )

    def _recorded_progress(self, node: Head) -> list[DiskProgress]:
        """Return the log index and epoch that each other head has recorded for this head."""
        heads = self._world.running_heads()
        return [
            one._rollback.reported_progress(node._election.me) for one in heads if one is not node
        ]

    def _matches_recorded_progress(self, node: Head) -> bool:
        here = DiskProgress(log_index=node._on_disk.log_index, epoch=node._on_disk.epoch)
        return all(here.holds(told) for told in self._recorded_progress(node))

    def _roll_back(self, machine: Machine, image: Folder) -> None:
        if not self._control.may_inject() or not self._can_roll_back(machine):
            return
        self._world.note(f"{machine.name} goes back to its snapshot")
        machine.crash()
        machine.fatal = None
        machine.disk.put_back(image)
        self._control.restart(machine)
        self._control.spare(ROLLBACK_DETECTION_SECONDS)
        node = machine.node
        if isinstance(node, Head) and not self._matches_recorded_progress(node):
            self.outdated[node._election.me] = self._world.seconds + ROLLBACK_DETECTION_SECONDS
        self._grid.clock.callLater(ROLLBACK_DETECTION_SECONDS, self._replace, machine)

    def _replace(self, machine: Machine) -> None:
        """Wipe and restart a head that is still down because it exited on learning that its disk
        was rolled back.
        """
        if isinstance(machine.fatal, OutdatedDisk) and machine.node is None:
            self._world.note(f"{machine.name} gets an empty disk")
            machine.disk.wipe()
            self._control.restart(machine)

    def _wipe_chunk_server(self, fault: ScheduledFault) -> bool:
        """Wipe a chunk server's disks if every chunk has intact replicas elsewhere."""
        machine = self._control.chunk_server(fault)
        if machine is None or not self._can_spare(machine):
            return False
        self._world.note(f"wipe {machine.name}")
        self._record_emptied(machine)
        if machine.node is not None:
            machine.crash()
        machine.disk.wipe()
        machine.forget()
        self._control.restart_later(fault, machine)
        return True

    def _unmount_disk(self, fault: ScheduledFault) -> bool:
        """Unmount one of a chunk server's disks for a while."""
        machine = self._control.chunk_server(fault)
        folder = pick(machine.folders, fault.amount) if machine is not None else None
        if machine is None or folder is None or not machine.disk.exists(f"{folder}/{NODE_FILE}"):
            return False
        machine.disk.unmount(folder)

        def mount() -> None:
            self._world.note(f"mount {folder} of {machine.name}")
            self.mount(machine)
            self._control.restart(machine)

        self._control.later(fault, mount)
        return self._world.note(f"unmount {folder} of {machine.name}")

    def mount(self, machine: Machine) -> None:
        for folder in machine.disk.unmounted:
            machine.disk.mount(folder)

    def _old_chunk_server(self, fault: ScheduledFault) -> bool:
        """Roll a chunk server back to a snapshot if every chunk has intact replicas elsewhere."""
        machine = self._control.chunk_server(fault)
        if machine is None or machine.node is None or machine.disk.unmounted:
            return False
        image = machine.disk.image()

        def go_back() -> None:
            if machine in self._grid.chunk_servers and self._can_spare(machine):
                self._world.note(f"{machine.name} goes back to its snapshot")
                self._record_emptied(machine)
                self.on_rolled_back(machine.name)
                machine.crash()
                machine.disk.put_back(image)
                self._control.restart(machine)

        self._control.later(fault, go_back)
        return self._world.note(f"take a snapshot of {machine.name}")

    def _record_emptied(self, machine: Machine) -> None:
        """Tell the invariant checkers that a fault is about to destroy a server's replicas, so that
        they do not blame the grid for the loss.
        """
        self.on_wiped(stored_chunks(machine))
        self.emptied_at[machine.name] = self._world.seconds

    def _can_spare(self, machine: Machine) -> bool:
        """Return whether this server's disks can safely be wiped: every chunk in use has at least
        two good replicas on other servers.

        This includes chunks on this server that a client is about to commit to a file.
        """
        named = referenced_chunks(self._grid)
        if named is None:
            return False
        stored = stored_chunks(machine)
        needed = {one.chunk.id for one in named}
        needed.update(query_leader(self._grid, lambda state: [*state.publishable(stored)]) or ())
        there = replica_holders(self._grid)
        return all(
            len(self._good(one, there.get(one, set())) - {machine.name}) >= 2 for one in needed
        )

    def _good(self, chunk_id: ChunkId, holders: set[str]) -> set[str]:
        """Return those servers in `holders` whose replica of the chunk no fault has corrupted."""
        return {name for name in holders if (name, chunk_id) not in self.damaged_at}

    def _damage(self, fault: ScheduledFault, damage: Callable[[Machine, Chunk], bool]) -> bool:
        """Corrupt one replica of the first suitable chunk that has at least two good replicas."""
        chunks = [one.chunk for one in referenced_chunks(self._grid) or ()]
        there, first = replica_holders(self._grid), int(fault.whom * len(chunks))
        for chunk in chunks[first:] + chunks[:first]:
            holders = sorted(there.get(chunk.id, ()))
            if len(self._good(chunk.id, {*holders})) < 2 or not chunk.length:
                continue
            machine = self._grid.machine(holders[int(fault.amount * len(holders))])
            if damage(machine, chunk):
                self.on_corrupted([chunk.id])
                self.damaged_at[machine.name, chunk.id] = self._world.seconds
                return self._world.note(f"{fault.kind} of {chunk.id.hex()} on {machine.name}")
        return False

    def is_rotten(self, machine: Machine, chunk_id: ChunkId) -> bool:
        """Return whether a fault has corrupted this replica."""
        return (machine.name, chunk_id) in self.damaged_at
