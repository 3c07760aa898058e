"""Track the chunk servers that have joined this head: their sessions, health and reports.

Every head receives replica reports, so a new leader already knows where replicas are. Only the
leader sends heartbeats, declares servers dead and gives orders.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias

from twisted.logger import Logger

from filegrid.errors import DuplicateName, GridError, NotLeader, OutdatedDisk, Unavailable, one_line
from filegrid.head.servers.inventories import InventoryReader
from filegrid.head.servers.liveness import Liveness, State
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.redundancy import RedundancyTracker
from filegrid.head.servers.registry import ServerRegistry
from filegrid.head.servers.repair_delay import RepairDelay
from filegrid.head.servers.server import ServerRecord
from filegrid.head.servers.suspicion import Suspicion
from filegrid.head.state.view import RegisteredServer, Standing
from filegrid.model import CHUNK_SERVERS, Chunk
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.protocol.wire.values_pb2 import TicketKeys
from filegrid.runtime import Runtime

MAX_CORRUPTION_EVENTS = 20
"""The maximum number of corrupt chunks per report that get an event each."""

RecordEvent: TypeAlias = Callable[[Event.Kind.ValueType, str, str], None]
"""Records an event, given its kind, the server's name and a description."""

_log = Logger()


def _discard_event(kind: Event.Kind.ValueType, name: str, text: str) -> None:
    """Discard an event, because only the leader records them."""


@dataclass(slots=True, kw_only=True)
class _Leadership:
    """The state that the roster needs only while this head is the leader."""

    lineage: int
    epoch: int
    register: Callable[[ServerRecord], None]
    tickets: Callable[[], TicketKeys | None]
    was_accounted: bool = False
    refused: dict[str, str] = field(default_factory=dict)


class Roster:
    """All chunk servers that have ever joined this grid."""

    def __init__(
        self,
        runtime: Runtime,
        *,
        liveness: Liveness,
        locations: Locations,
        redundancy: RedundancyTracker,
        registry: ServerRegistry,
        repair_delay: RepairDelay,
        heartbeat_seconds: float,
        suspect_seconds: float,
        maintenance_seconds: float,
    ) -> None:
        self._runtime = runtime
        self._liveness = liveness
        self._locations = locations
        self._redundancy = redundancy
        self._registry = registry
        self._heartbeat_seconds = heartbeat_seconds
        self._suspect_seconds = suspect_seconds
        self._maintenance_seconds = maintenance_seconds
        self._repair_delay = repair_delay
        self.heads: list[str] = []
        """The addresses of heads added since the grid was configured, which servers must also
        join.
        """
        self._servers: dict[str, ServerRecord] = {}
        self._suspicion = Suspicion()
        self._inventories = InventoryReader(runtime, locations, self._queue_chunks)
        self._tasks = Tasks("monitoring a chunk server")
        self._leadership: _Leadership | None = None
        self._record_event: RecordEvent = _discard_event

    def __iter__(self) -> Iterator[ServerRecord]:
        return iter(self._servers.values())

    def __getitem__(self, name: str) -> ServerRecord:
        return self._servers[name]

    @property
    def accounted(self) -> bool:
        """Whether every chunk server has reported its chunks, is dead, or was stopped cleanly.

        This is enough for creating replicas. Removing them requires :attr:`complete`.
        """
        now = self._runtime.clock.seconds()
        return all(
            server.reported
            or self._liveness.state(server.name) is State.DEAD
            or self._liveness.away_seconds(server.name, now)
            for server in self
        )

    @property
    def complete(self) -> bool:
        """Whether every chunk server has reported its chunks to this head or is dead, and the check
        of those chunks' replica counts has started. Until then, the grid's health is "unknown"
        (R18).
        """
        return (self._leadership is None or self._leadership.was_accounted) and all(
            server.reported or self._liveness.state(server.name) is State.DEAD for server in self
        )

    @property
    def lost_disks(self) -> list[str]:
        """The servers with unavailable disks, whose replicas are unknown rather than missing
        (R18).
        """
        return [one.name for one in self if one.lost_disks and not self.is_gone(one.name)]

    def state(self, name: str) -> State:
        """Return a server's state according to its heartbeats."""
        return self._liveness.state(name)

    def displayed_state(self, name: str) -> State:
        """Return the state shown to users, in which a live server that fails requests is
        suspect.
        """
        state = self._liveness.state(name)
        return State.SUSPECT if state is State.LIVE and self.suspicion(name) else state

    def learn_heads(self, addresses: list[str]) -> None:
        """Set the addresses of the heads added since the grid was configured. Chunk servers receive
        them when they join.

        Connected servers get them from the leader's heartbeats. A server may be unable to reach the
        leader or may not know it yet, so a standby head makes all its servers rejoin.
        """
        if addresses == self.heads:
            return
        self.heads = addresses
        for server in self:
            if self._leadership is None and server.link is not None:
                server.link.close()

    def all_have_ticket_keys(self) -> bool:
        """Whether every live chunk server has the keys that verify tickets, the signed tokens with
        which clients access chunks.
        """
        return all(one.has_ticket_keys for one in self if self.state(one.name) is State.LIVE)

    def is_gone(self, name: str) -> bool:
        """Return whether a server was drained and switched off, and so is not expected back."""
        drained = self._registry.standing(name) is Standing.DRAINED
        return drained and self._liveness.state(name) is not State.LIVE

    def silent_seconds(self, name: str) -> float:
        """Return the time since the server last responded."""
        return self._liveness.silent_seconds(name, self._runtime.clock.seconds())

    def suspicion(self, name: str) -> str:
        """Return why a live server is used only as a last resort, or "" if it is trusted."""
        return self._suspicion.reason(name)

    @property
    def refused(self) -> dict[str, str]:
        """The error for each chunk server that was refused because it has seen a later epoch or
        lineage (restore generation) than this leader's.
        """
        return self._leadership.refused if self._leadership is not None else {}

    def complain(self, name: str, reporter: str, reason: str) -> None:
        """Record a failure report about a server that still responds to heartbeats."""
        if name in self._servers and self._liveness.state(name) is State.LIVE:
            self._suspicion.report(name, reporter, reason, self._runtime.clock.seconds())

    def away_seconds(self, name: str) -> float:
        """Return how much longer a cleanly stopped chunk server may stay away before it counts as
        dead (its maintenance window), or 0 if it has no such window.
        """
        return self._liveness.away_seconds(name, self._runtime.clock.seconds())

    def stop_waiting(self) -> None:
        """Stop waiting for absent chunk servers, at an operator's request: end all maintenance
        windows and the repair delay that follows a mass failure.
        """
        self._liveness.give_up(self._runtime.clock.seconds())
        self._repair_delay.cancel()

    # Role changes.

    def lead(
        self,
        lineage: int,
        epoch: int,
        known: Iterable[RegisteredServer],
        register: Callable[[ServerRecord], None],
        tell: RecordEvent,
        tickets: Callable[[], TicketKeys | None],
    ) -> None:
        """Start monitoring the servers and giving orders as the leader of `epoch`.

        Earlier reports remain a good guess at where replicas are. Missing and surplus replicas are
        determined only after every server has reported again in this epoch (R17) or is dead.

        :param known: the servers in the log. Each gets the full timeout to join.
        :param register: records a server in the log.
        :param tell: records an event.
        :param tickets: returns the keys with which servers verify tickets.
        """
        now = self._runtime.clock.seconds()
        self._leadership = _Leadership(
            lineage=lineage, epoch=epoch, register=register, tickets=tickets
        )
        for one in known:
            if one.name not in self._servers:
                self._servers[one.name] = ServerRecord(
                    name=one.name,
                    incarnation=one.incarnation,
                    rack=one.rack,
                    address=one.address,
                )
        self._liveness.begin(now, [server.name for server in self])
        self._suspicion = Suspicion()
        self._record_event = tell
        for server in self:
            server.reported = server.fenced = False
            if server.link is not None:
                self._liveness.joined(server.name, now)
                self._watch(server, self._leadership)

    def follow(self) -> None:
        """Stop sending heartbeats and commands to the chunk servers, because this head is no longer
        the leader.
        """
        self._leadership = None
        self._record_event = _discard_event
        self._redundancy.end()

    def _watch(self, server: ServerRecord, leadership: _Leadership) -> None:
        leadership.register(server)
        self._record_event(
            Event.KIND_JOINED, server.name, f"from {server.address}, rack {server.rack}"
        )
        self._tasks.begin(self._learn_inventory(server))
        self._tasks.begin(self._send_heartbeats(server, leadership))

    async def stop(self) -> None:
        await self._tasks.stop()

    # Joining.

    @answers(CHUNK_SERVERS, wire.Join)
    async def join(self, caller: Caller, request: wire.Join) -> wire.Joined:
        """Admit a chunk server. Its heartbeats and inventory follow over the same link.

        :raises DuplicateName: if another connected server has the same name or data folder (R20).
        :raises OutdatedDisk: if the server has obeyed a newer leader than this head (R13).
        """
        assert caller.link.peer_hello is not None
        name, boot_count = caller.peer.name, caller.link.peer_hello.boot_count
        self._refuse_newer_epoch(name, caller.link.peer_hello)
        self._refuse_duplicate(name, request, boot_count)
        old = self._servers.get(name)
        server = ServerRecord(
            name=name,
            incarnation=request.incarnation,
            rack=request.rack,
            address=request.address,
            run=request.run,
            boot_count=boot_count,
            link=caller.link,
            load=request.load,
        )
        if old is not None and old.link is not None:
            old.link.close(DuplicateName("a newer process of this chunk server has joined", name))
        self._servers[name] = server
        before = self._liveness.joined(name, self._runtime.clock.seconds())
        self._suspicion.joined(name)
        self._repair_delay.returned(name)
        if before is State.DEAD:
            self._redundancy.scan_server(name)
        elif old is not None and old.run not in (0, request.run):
            self._record_event(Event.KIND_RETURNED, name, "it was restarted")
        _log.info("{name} joined from {address}", name=name, address=server.address)
        if self._leadership is None:
            self._tasks.begin(self._learn_inventory(server))
            return wire.Joined(heads=self.heads)
        self._watch(server, self._leadership)
        return wire.Joined(epoch=self._leadership.epoch, heads=self.heads)

    @answers(CHUNK_SERVERS, wire.Leave)
    async def leave(self, caller: Caller, request: wire.Leave) -> frame_pb2.Done:
        """Start the maintenance window of a chunk server that is shutting down cleanly."""
        server = self._servers.get(caller.peer.name)
        if server is not None and server.link is caller.link and server.run == request.run:
            now = self._runtime.clock.seconds()
            self._liveness.left(server.name, now + self._maintenance_seconds)
            _log.info("{name} was stopped cleanly", name=server.name)
            self._record_event(Event.KIND_LEFT, server.name, "")
        return frame_pb2.Done()

    def _refuse_newer_epoch(self, name: str, hello: frame_pb2.Hello) -> None:
        """Refuse a chunk server that has seen a later epoch or lineage (restore generation) than
        this leader's.

        Unless a newer leader has been elected meanwhile, the heads' disks must have been rolled
        back.
        """
        here = self._leadership
        if here is None:
            return
        here.refused.pop(name, None)
        if (hello.lineage, hello.epoch) > (here.lineage, here.epoch):
            error = OutdatedDisk(
                f"the leader's data is out of date: it is at epoch {here.epoch} of lineage "
                f"{here.lineage}, but this chunk server has seen epoch {hello.epoch} of "
                f"lineage {hello.lineage}",
                name,
                advice="if no other head is the leader, restore the grid (docs/backup.md)",
            )
            here.refused[name] = one_line(error)
            raise error

    def _refuse_duplicate(self, name: str, request: wire.Join, boot_count: int) -> None:
        for other in self:
            if other.link is None or other.run == request.run:
                continue
            same_folder = other.incarnation == request.incarnation
            if other.name != name and same_folder:
                raise DuplicateName(
                    f"this chunk server's data folder is already in use by {other.name}", name
                )
            # A higher boot count is a restart whose old connection still looks alive.
            if other.name == name and not (same_folder and boot_count > other.boot_count):
                raise DuplicateName(
                    "another chunk server with this name is already connected",
                    name,
                    advice="stop the other server, or give this one a different name",
                )

    def link_down(self, link: Link) -> None:
        for server in self:
            if server.link is link:
                server.link = None
                self._liveness.link_lost(server.name)

    # Monitoring.

    async def _send_heartbeats(self, server: ServerRecord, leadership: _Leadership) -> None:
        """Send heartbeats to a server until its link is lost or the term ends."""
        while server.link is not None and self._leadership is leadership:
            request = wire.Heartbeat(
                order=self.order(server),
                heads=self.heads,
                revoked=self._runtime.revocations.state,
                tickets=leadership.tickets(),
            )
            try:
                load = await server.link.call(
                    request, wire.Load, timeout_seconds=self._suspect_seconds
                )
                self._record_disk_changes(server, load)
                server.load, server.fenced = load, load.writable
                server.has_ticket_keys = bool(request.tickets.secrets)
                self._liveness.heard(server.name, self._runtime.clock.seconds())
            except GridError as error:
                _log.warn("{name} missed a heartbeat: {error}", name=server.name, error=error)
            await self._runtime.sleep(self._heartbeat_seconds)

    def _record_disk_changes(self, server: ServerRecord, load: wire.Load) -> None:
        before = {disk.path: disk.state for disk in server.load.disks}
        for disk in load.disks:
            if before.get(disk.path, "good") != disk.state:
                why = f": {disk.trouble}" if disk.trouble else ""
                self._record_event(
                    Event.KIND_DISK, server.name, f"{disk.path} is {disk.state}{why}"
                )

    def judge(self) -> None:
        """Update every server's state, and rescan the chunks of servers that have died."""
        now = self._runtime.clock.seconds()
        died = self._liveness.judge(now)
        if died:
            # Count disconnected servers as vanished too. They will be declared dead shortly, as
            # heartbeats are not synchronized.
            vanished = {*died, *(one.name for one in self if self._is_cut_off(one))}
            here = [one for one in self if self.state(one.name) is not State.DEAD]
            racks = {one.name: one.rack for one in (*here, *map(self._servers.__getitem__, died))}
            self._repair_delay.died(vanished, racks, now)
        for name in died:
            _log.error("{name} is dead", name=name)
            self._record_event(
                Event.KIND_DIED, name, f"no heartbeat for {self.silent_seconds(name):.1f} s"
            )
            server = self._servers[name]
            server.reported = False
            if server.link is not None:
                server.link.close(Unavailable("the chunk server missed its heartbeats", name))
            self._redundancy.scan_server(name)
        suspect, trusted = self._suspicion.judge(now, list(self._servers))
        for name in suspect:
            _log.warn("{name} is suspect: {reason}", name=name, reason=self.suspicion(name))
            self._record_event(Event.KIND_SUSPECT, name, self.suspicion(name))
        for name in trusted:
            _log.info("{name} is no longer suspect", name=name)
            self._record_event(Event.KIND_TRUSTED, name, "")
        if self._leadership is not None and self.accounted:
            if self._leadership.was_accounted:
                self._redundancy.refresh_racks()
            else:
                # From now on, an unreported replica is missing rather than unknown (R18).
                self._leadership.was_accounted = True
                self._redundancy.begin()

    def _is_cut_off(self, server: ServerRecord) -> bool:
        return (
            server.link is None
            and self._liveness.state(server.name) is State.SUSPECT
            and not self.away_seconds(server.name)
        )

    async def _learn_inventory(self, server: ServerRecord) -> None:
        """Read a server's full list of chunks, and confirm it in the current epoch if this head is
        the leader (R17).
        """
        if server.is_reading_inventory:
            return  # the running read repeats until it is current
        server.is_reading_inventory = True
        try:
            await self._read_until_current(server)
        finally:
            server.is_reading_inventory = False

    async def _read_until_current(self, server: ServerRecord) -> None:
        while server.link is not None and not (server.listed and self._is_accounted(server)):
            leadership = self._leadership
            if not await self._inventories.read(server, partial(self._order_now, server)):
                return  # it will join again
            server.listed = True
            server.reported = leadership is not None and leadership is self._leadership
            _log.info("{name} reported all its chunks", name=server.name)

    def _queue_chunks(self, chunk_ids: Iterable[bytes]) -> None:
        """Queue the chunks that a server reported for a check of their replica counts.

        This is skipped until all servers have reported to a new leader, which then scans
        everything.
        """
        if self._leadership is not None and self._leadership.was_accounted:
            self._redundancy.touch(chunk_ids)

    def _is_accounted(self, server: ServerRecord) -> bool:
        return server.reported or self._leadership is None

    def _order_now(self, server: ServerRecord) -> wire.Order | None:
        return self.order(server) if self._leadership is not None else None

    @answers(CHUNK_SERVERS, wire.Changes)
    async def changes(self, caller: Caller, request: wire.Changes) -> frame_pb2.Done:
        """Apply a server's incremental report of added, removed and corrupt replicas."""
        server = self._servers.get(caller.peer.name)
        if server is None or server.link is not caller.link or server.run != request.run:
            # This report is lost and the server gets no reply, so it must rejoin and report
            # everything.
            caller.link.close(
                Unavailable("a chunk server must join before it reports changes", caller.peer.name)
            )
            return frame_pb2.Done()
        if request.HasField("lost_disks"):
            server.lost_disks = request.lost_disks
        gone = [*request.removed, *request.damaged]
        added = [Chunk.from_wire(ref) for ref in request.added]
        server.grow(sum(chunk.length for chunk in added))
        if gone:
            server.grow(-self._redundancy.held_bytes(server.name, gone))
        self._locations.add(server.name, added)
        self._locations.remove(server.name, gone)
        self._redundancy.condemn(server.name, request.damaged)
        for chunk_id in request.damaged[:MAX_CORRUPTION_EVENTS]:
            self._record_event(Event.KIND_ROT_FOUND, server.name, f"chunk {chunk_id.hex()}")
        if len(request.damaged) > MAX_CORRUPTION_EVENTS:
            text = f"and {len(request.damaged) - MAX_CORRUPTION_EVENTS} more"
            self._record_event(Event.KIND_ROT_FOUND, server.name, text)
        self._suspicion.damaged(server.name, len(request.damaged), self._runtime.clock.seconds())
        self._redundancy.arrived(chunk.id for chunk in added)
        self._redundancy.touch(request.removed)
        self._redundancy.touch(request.damaged)
        return frame_pb2.Done()

    # Queries.

    def racks(self) -> dict[str, str]:
        """Return the rack of each server."""
        return {server.name: server.rack for server in self}

    def order(self, server: ServerRecord) -> wire.Order:
        """Return the fencing token that the leader's commands to this chunk server carry, with
        which the server rejects former leaders.

        :raises NotLeader: if this head is no longer the leader.
        """
        if self._leadership is None:
            raise NotLeader("this head is no longer the leader")
        return wire.Order(
            lineage=self._leadership.lineage, epoch=self._leadership.epoch, run=server.run
        )
