"""The chunk servers as this head sees them: who joined, how they are, what they hold.

Every head is told what comes and goes, so that a new leader knows where replicas are. Only the
leader asks for heartbeats, judges and gives orders.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias

from twisted.logger import Logger

from filegrid.errors import DuplicateName, GridError, NotLeader, OutdatedDisk, Unavailable, one_line
from filegrid.head.servers.inventories import Inventories
from filegrid.head.servers.liveness import Liveness, State
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.redundancy import Redundancy
from filegrid.head.servers.registry import Registry
from filegrid.head.servers.repair_delay import Restraint
from filegrid.head.servers.server import Server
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

MAX_ROT_TOLD = 20
"""Damaged chunks of one message that are told one by one."""

Tell: TypeAlias = Callable[[Event.Kind.ValueType, str, str], None]
"""Notes an event: its kind, the server, and what there is to say."""

_log = Logger()


def _nobody(kind: Event.Kind.ValueType, name: str, text: str) -> None:
    """Only a leader tells."""


@dataclass(slots=True, kw_only=True)
class _Leadership:
    """What this head needs to give orders."""

    lineage: int
    epoch: int
    register: Callable[[Server], None]
    tickets: Callable[[], TicketKeys | None]
    was_accounted: bool = False
    refused: dict[str, str] = field(default_factory=dict)


class Roster:
    """All chunk servers that ever joined this grid."""

    def __init__(
        self,
        runtime: Runtime,
        *,
        liveness: Liveness,
        locations: Locations,
        redundancy: Redundancy,
        registry: Registry,
        restraint: Restraint,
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
        self._restraint = restraint
        self.heads: list[str] = []
        """Addresses of heads that were added since the grid was configured: servers join them."""
        self._servers: dict[str, Server] = {}
        self._suspicion = Suspicion()
        self._inventories = Inventories(runtime, locations, self._look_at)
        self._tasks = Tasks("watching a chunk server")
        self._leadership: _Leadership | None = None
        self._tell: Tell = _nobody

    def __iter__(self) -> Iterator[Server]:
        return iter(self._servers.values())

    def __getitem__(self, name: str) -> Server:
        return self._servers[name]

    @property
    def accounted(self) -> bool:
        """As :attr:`complete`, but for those that left in good order: they need not be waited for
        where replicas are only made, not taken away."""
        now = self._runtime.clock.seconds()
        return all(
            server.reported
            or self._liveness.state(server.name) is State.DEAD
            or self._liveness.away_seconds(server.name, now)
            for server in self
        )

    @property
    def complete(self) -> bool:
        """Whether every server has reported to this head, or is dead (R18: else "unknown"), and
        what they hold is being looked at, or was."""
        return (self._leadership is None or self._leadership.was_accounted) and all(
            server.reported or self._liveness.state(server.name) is State.DEAD for server in self
        )

    @property
    def lost_disks(self) -> list[str]:
        """Servers with disks that are away: what is on them is unknown, not missing (R18)."""
        return [one.name for one in self if one.lost_disks and not self.is_gone(one.name)]

    def state(self, name: str) -> State:
        """Whether it answers heartbeats."""
        return self._liveness.state(name)

    def state_told(self, name: str) -> State:
        """As people are told: who answers heartbeats and does not serve is suspect as well."""
        state = self._liveness.state(name)
        return State.SUSPECT if state is State.LIVE and self.suspicion(name) else state

    def learn_heads(self, addresses: list[str]) -> None:
        """These heads were added since the grid was configured: servers are told as they join.

        Those that are linked hear of them from the leader. A server that cannot reach that one, or
        does not know it yet, has only us: where we do not lead, all are to join anew.
        """
        if addresses == self.heads:
            return
        self.heads = addresses
        for server in self:
            if self._leadership is None and server.link is not None:
                server.link.close()

    def all_have_ticket_keys(self) -> bool:
        """Whether every live server can check this head's tickets."""
        return all(one.has_ticket_keys for one in self if self.state(one.name) is State.LIVE)

    def is_gone(self, name: str) -> bool:
        """Whether it was drained and then switched off: nothing of it is expected back."""
        drained = self._registry.standing(name) is Standing.DRAINED
        return drained and self._liveness.state(name) is not State.LIVE

    def silent_seconds(self, name: str) -> float:
        """For how long nothing was heard of it."""
        return self._liveness.silent_seconds(name, self._runtime.clock.seconds())

    def suspicion(self, name: str) -> str:
        """Why a live server gets work last; empty where it is trusted."""
        return self._suspicion.reason(name)

    @property
    def refused(self) -> dict[str, str]:
        """Servers that are here and obeyed a later head, and what each was told."""
        return self._leadership.refused if self._leadership is not None else {}

    def complain(self, name: str, reporter: str, reason: str) -> None:
        """Somebody was not served by a server that answers our heartbeats."""
        if name in self._servers and self._liveness.state(name) is State.LIVE:
            self._suspicion.report(name, reporter, reason, self._runtime.clock.seconds())

    def away_seconds(self, name: str) -> float:
        """How long a server that left in good order is waited for yet; 0 of others."""
        return self._liveness.away_seconds(name, self._runtime.clock.seconds())

    def wait_for_nobody(self) -> None:
        """A person says that those who are gone stay gone."""
        self._liveness.give_up(self._runtime.clock.seconds())
        self._restraint.go()

    # The part of this head.

    def lead(
        self,
        lineage: int,
        epoch: int,
        known: Iterable[RegisteredServer],
        register: Callable[[Server], None],
        tell: Tell,
        tickets: Callable[[], TicketKeys | None],
    ) -> None:
        """From now on watch the servers and give orders, in this epoch.

        What was told before is a good guess of where replicas are. What is missing, or too much,
        is judged only once each server has reported anew, in this epoch (R17), or is dead.

        :param known: the servers of which the log knows; they have their time to join.
        :param register: makes a server known to the log.
        :param tell: notes what comes to pass.
        :param tickets: what servers are to check tickets with.
        """
        now = self._runtime.clock.seconds()
        self._leadership = _Leadership(
            lineage=lineage, epoch=epoch, register=register, tickets=tickets
        )
        for one in known:
            if one.name not in self._servers:
                self._servers[one.name] = Server(
                    name=one.name,
                    incarnation=one.incarnation,
                    rack=one.rack,
                    address=one.address,
                )
        self._liveness.begin(now, [server.name for server in self])
        self._suspicion = Suspicion()
        self._tell = tell
        for server in self:
            server.reported = server.fenced = False
            if server.link is not None:
                self._liveness.joined(server.name, now)
                self._watch(server, self._leadership)

    def follow(self) -> None:
        """Another head leads: give no orders any more."""
        self._leadership = None
        self._tell = _nobody
        self._redundancy.end()

    def _watch(self, server: Server, leadership: _Leadership) -> None:
        leadership.register(server)
        self._tell(Event.KIND_JOINED, server.name, f"from {server.address}, rack {server.rack}")
        self._tasks.begin(self._learn_inventory(server))
        self._tasks.begin(self._beat(server, leadership))

    async def stop(self) -> None:
        await self._tasks.stop()

    # Joining.

    @answers(CHUNK_SERVERS, wire.Join)
    async def join(self, caller: Caller, request: wire.Join) -> wire.Joined:
        """Take a chunk server in; heartbeats and its inventory follow over the same link.

        :raises DuplicateName: where another body with this name or data folder is here (R20).
        :raises OutdatedDisk: where it obeyed a later head, and would not obey this one (R13).
        """
        assert caller.link.peer_hello is not None
        name, boot_count = caller.peer.name, caller.link.peer_hello.boot_count
        self._refuse_disobedient(name, caller.link.peer_hello)
        self._refuse_second_body(name, request, boot_count)
        old = self._servers.get(name)
        server = Server(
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
            old.link.close(DuplicateName("a later run of this server has joined", name))
        self._servers[name] = server
        before = self._liveness.joined(name, self._runtime.clock.seconds())
        self._suspicion.joined(name)
        self._restraint.returned(name)
        if before is State.DEAD:
            self._redundancy.scan_server(name)
        elif old is not None and old.run not in (0, request.run):
            self._tell(Event.KIND_RETURNED, name, "it was started anew")
        _log.info("{name} joined from {address}", name=name, address=server.address)
        if self._leadership is None:
            self._tasks.begin(self._learn_inventory(server))
            return wire.Joined(heads=self.heads)
        self._watch(server, self._leadership)
        return wire.Joined(epoch=self._leadership.epoch, heads=self.heads)

    @answers(CHUNK_SERVERS, wire.Leave)
    async def leave(self, caller: Caller, request: wire.Leave) -> frame_pb2.Done:
        """A chunk server is being stopped, and may come back: it is not dead for a while."""
        server = self._servers.get(caller.peer.name)
        if server is not None and server.link is caller.link and server.run == request.run:
            now = self._runtime.clock.seconds()
            self._liveness.left(server.name, now + self._maintenance_seconds)
            _log.info("{name} was stopped in good order", name=server.name)
            self._tell(Event.KIND_LEFT, server.name, "")
        return frame_pb2.Done()

    def _refuse_disobedient(self, name: str, hello: frame_pb2.Hello) -> None:
        """Where others have not elected a later head by now, the disks of the heads went back."""
        here = self._leadership
        if here is None:
            return
        here.refused.pop(name, None)
        if (hello.lineage, hello.epoch) > (here.lineage, here.epoch):
            error = OutdatedDisk(
                f"it obeyed epoch {hello.epoch} in lineage {hello.lineage}, and this head, which"
                f" leads in epoch {here.epoch} of lineage {here.lineage}, has older data",
                name,
                advice="where no other head leads, restore the grid from them (docs/backup.md)",
            )
            here.refused[name] = one_line(error)
            raise error

    def _refuse_second_body(self, name: str, request: wire.Join, boot_count: int) -> None:
        for other in self:
            if other.link is None or other.run == request.run:
                continue
            same_folder = other.incarnation == request.incarnation
            if other.name != name and same_folder:
                raise DuplicateName(f"its data folder is in use by {other.name}", name)
            # A later boot of the same folder is a restart whose old connection still looks alive.
            if other.name == name and not (same_folder and boot_count > other.boot_count):
                raise DuplicateName(
                    "another server of this name is here",
                    name,
                    advice="stop the other one, or give this one a name of its own",
                )

    def link_down(self, link: Link) -> None:
        for server in self:
            if server.link is link:
                server.link = None
                self._liveness.link_lost(server.name)

    # Watching.

    async def _beat(self, server: Server, leadership: _Leadership) -> None:
        """Ask for heartbeats as long as the link is up, and the term lasts."""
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
                self._tell_disks(server, load)
                server.load, server.fenced = load, load.writable
                server.has_ticket_keys = bool(request.tickets.secrets)
                self._liveness.heard(server.name, self._runtime.clock.seconds())
            except GridError as error:
                _log.warn("{name} missed a heartbeat: {error}", name=server.name, error=error)
            await self._runtime.sleep(self._heartbeat_seconds)

    def _tell_disks(self, server: Server, load: wire.Load) -> None:
        before = {disk.path: disk.state for disk in server.load.disks}
        for disk in load.disks:
            if before.get(disk.path, "good") != disk.state:
                why = f": {disk.trouble}" if disk.trouble else ""
                self._tell(Event.KIND_DISK, server.name, f"{disk.path} is {disk.state}{why}")

    def judge(self) -> None:
        """Bring everybody's state up to now; what dead servers held is looked at again."""
        now = self._runtime.clock.seconds()
        died = self._liveness.judge(now)
        if died:
            # Those whose connection was lost with them have vanished as well; they are found dead
            # a moment later, because heartbeats are not in step.
            vanished = {*died, *(one.name for one in self if self._is_cut_off(one))}
            here = [one for one in self if self.state(one.name) is not State.DEAD]
            racks = {one.name: one.rack for one in (*here, *map(self._servers.__getitem__, died))}
            self._restraint.died(vanished, racks, now)
        for name in died:
            _log.error("{name} is dead", name=name)
            self._tell(Event.KIND_DIED, name, f"silent for {self.silent_seconds(name):.1f} s")
            server = self._servers[name]
            server.reported = False
            if server.link is not None:
                server.link.close(Unavailable("it missed its heartbeats", name))
            self._redundancy.scan_server(name)
        suspect, trusted = self._suspicion.judge(now, list(self._servers))
        for name in suspect:
            _log.warn("{name} is suspect: {reason}", name=name, reason=self.suspicion(name))
            self._tell(Event.KIND_SUSPECT, name, self.suspicion(name))
        for name in trusted:
            _log.info("{name} is trusted again", name=name)
            self._tell(Event.KIND_TRUSTED, name, "")
        if self._leadership is not None and self.accounted:
            if self._leadership.was_accounted:
                self._redundancy.heed_racks()
            else:
                # From here on a replica that is not known is missing, not merely unknown (R18).
                self._leadership.was_accounted = True
                self._redundancy.begin()

    def _is_cut_off(self, server: Server) -> bool:
        return (
            server.link is None
            and self._liveness.state(server.name) is State.SUSPECT
            and not self.away_seconds(server.name)
        )

    async def _learn_inventory(self, server: Server) -> None:
        """Know all that a server holds; in our own epoch, too, where we lead by then (R17)."""
        if server.is_asked:
            return  # that goes on until it is so
        server.is_asked = True
        try:
            await self._ask_until_known(server)
        finally:
            server.is_asked = False

    async def _ask_until_known(self, server: Server) -> None:
        while server.link is not None and not (server.listed and self._is_accounted(server)):
            leadership = self._leadership
            if not await self._inventories.read(server, partial(self._order_now, server)):
                return  # it will join again
            server.listed = True
            server.reported = leadership is not None and leadership is self._leadership
            _log.info("{name} reported all its chunks", name=server.name)

    def _look_at(self, chunk_ids: Iterable[bytes]) -> None:
        """What a server holds may change how things are; but whoever begins to lead looks at all
        chunks once, when all servers have told, and before that nobody asks."""
        if self._leadership is not None and self._leadership.was_accounted:
            self._redundancy.touch(chunk_ids)

    def _is_accounted(self, server: Server) -> bool:
        return server.reported or self._leadership is None

    def _order_now(self, server: Server) -> wire.Order | None:
        return self.order(server) if self._leadership is not None else None

    @answers(CHUNK_SERVERS, wire.Changes)
    async def changes(self, caller: Caller, request: wire.Changes) -> frame_pb2.Done:
        """Replicas came and went on a server that has joined over this link."""
        server = self._servers.get(caller.peer.name)
        if server is None or server.link is not caller.link or server.run != request.run:
            # What it said is lost, and nothing answers it: it has to join anew, and tell all.
            caller.link.close(Unavailable("join before telling changes", caller.peer.name))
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
        for chunk_id in request.damaged[:MAX_ROT_TOLD]:
            self._tell(Event.KIND_ROT_FOUND, server.name, f"chunk {chunk_id.hex()}")
        if len(request.damaged) > MAX_ROT_TOLD:
            text = f"and {len(request.damaged) - MAX_ROT_TOLD} chunks more"
            self._tell(Event.KIND_ROT_FOUND, server.name, text)
        self._suspicion.damaged(server.name, len(request.damaged), self._runtime.clock.seconds())
        self._redundancy.came(chunk.id for chunk in added)
        self._redundancy.touch(request.removed)
        self._redundancy.touch(request.damaged)
        return frame_pb2.Done()

    # What others ask.

    def racks(self) -> dict[str, str]:
        """The rack of every server."""
        return {server.name: server.rack for server in self}

    def order(self, server: Server) -> wire.Order:
        """What every order to this server carries.

        :raises NotLeader: where this head leads no more.
        """
        if self._leadership is None:
            raise NotLeader("this head gives no orders any more")
        return wire.Order(
            lineage=self._leadership.lineage, epoch=self._leadership.epoch, run=server.run
        )
