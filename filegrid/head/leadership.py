"""What a head does while it leads, and only then."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from google.protobuf.message import Message
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from filegrid.config import Settings
from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, NotLeader
from filegrid.head import rights
from filegrid.head.access import Access
from filegrid.head.access_keys import KeyUse, acting
from filegrid.head.complaints import Complaints
from filegrid.head.disk_space import DiskSpace
from filegrid.head.event_recorder import EventRecorder
from filegrid.head.expiry import Expiry
from filegrid.head.healing.healing import Healing
from filegrid.head.healing.settling import Settling
from filegrid.head.healing.wholes import Wholes
from filegrid.head.hot import Hot
from filegrid.head.joining import Joining
from filegrid.head.listings import Listings
from filegrid.head.log.damage import Guard
from filegrid.head.log.headlog import HeadLog
from filegrid.head.log.ledger import Ledger
from filegrid.head.log.rollback import RollbackDetector
from filegrid.head.log.shipping import Shipping
from filegrid.head.log.upgrade import Upgrade
from filegrid.head.manifests import Manifests
from filegrid.head.operations import Operations
from filegrid.head.other_heads import OtherHeads
from filegrid.head.placing import Placing
from filegrid.head.recovery.backups import Backups
from filegrid.head.recovery.scheduled_backups import ScheduledBackups
from filegrid.head.rights import Grants
from filegrid.head.servers.deposit import Deposit
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.hearing import Hearing
from filegrid.head.servers.reach import Reach
from filegrid.head.servers.server import Server
from filegrid.head.shares import Shares
from filegrid.head.state.namespace import Namespace
from filegrid.head.status import StatusReport
from filegrid.head.tickets import Tickets
from filegrid.head.verbs import Verbs
from filegrid.head.verdicts import HealthVerdicts
from filegrid.head.watches import Watches
from filegrid.model import Epoch, Identity
from filegrid.net.calls import Caller, methods_of
from filegrid.net.council import Council
from filegrid.net.dial import DataPool
from filegrid.net.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.head_pb2 import Changed
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.protocol.wire.values_pb2 import SetGrant
from filegrid.runtime import Runtime

FIRST_LINEAGE = 1
"""Of a grid that was created; a restored or rebuilt one has a higher one (R12)."""

_NOTED_FROM_HERE_ON = journal.Command(set_grant=SetGrant())
"""The log may carry it from the level on at which changes are noted for those who watch."""

_log = Logger()


class Leadership:
    """One epoch of one leader.

    :param create: whether this head may make the grid, where there is none (R1).
    :param clients: the names of those that are connected to this head.
    :ivar serving: from when the barrier of the epoch is committed (R4) until the end.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        epoch: Epoch,
        create: bool,
        log: HeadLog,
        council: Council,
        verdicts: HealthVerdicts,
        namespace: Namespace,
        fleet: Fleet,
        install: Callable[[Link, int], Awaitable[int]],
        rollback: RollbackDetector,
        disk_space: DiskSpace,
        backups: Backups,
        pool: DataPool,
        guard: Guard,
        certificate_expires_ms: Callable[[], int],
        clients: Callable[[], frozenset[str]],
    ) -> None:
        self.serving = False
        self._runtime = runtime
        self._identity = identity
        self._settings = settings
        self._create = create
        self._log = log
        self._council = council
        self._namespace = namespace
        self._roster = fleet.roster
        self._registry = fleet.registry
        self._epoch = epoch
        self._disk_space = disk_space
        self._tasks = Tasks("leading", guard.ends)
        self._expiring = Tasks("ending what has expired", guard.ends)
        self._ledger = Ledger(
            runtime,
            log,
            epoch=epoch,
            node=identity.name,
            lacks_room=lambda: self._other_heads.lack_room,
            check=lambda command: self._upgrade.check(command),
        )
        self._upgrade = Upgrade(log, council, namespace, propose=self._ledger.propose)
        self._shipping = Shipping(
            runtime,
            log,
            me=council.me,
            epoch=epoch,
            first_index=log.last_index + 1,
            link_to=self._upgrade.link_to,
            install=install,
            rollback=rollback,
        )
        self._reach = Reach(runtime, fleet.roster, pool, name=identity.name)
        self._other_heads = OtherHeads(
            runtime,
            namespace,
            fleet.roster,
            address=settings.address,
            certificate_expires_ms=certificate_expires_ms,
            council=council,
            log=log,
            ledger=self._ledger,
            shipping=self._shipping,
            upgrade=self._upgrade,
            disk_space=disk_space,
            need_lead=self._need_lead,
        )
        self._hearing = Hearing(runtime, council, fleet.roster, namespace, self.hand_over)
        self._recorder = EventRecorder(runtime, namespace, fleet, propose=self._ledger.propose)
        self._healing = Healing(
            runtime,
            settings,
            fleet,
            namespace,
            self._reach,
            ends=guard.ends,
            propose=self._ledger.propose,
            tell=self._recorder.tell,
        )
        self._expiry = Expiry(
            settings.grid,
            namespace,
            ledger=self._ledger,
            capacity=fleet.capacity,
            collector=self._healing.collector,
        )
        self._scheduled_backups = ScheduledBackups(
            runtime,
            backups,
            namespace,
            fleet,
            pool,
            name=identity.name,
            chunk_bytes=settings.grid.chunk_bytes,
            replication=settings.grid.replication,
            min_replicas=settings.grid.min_replicas,
            interval_seconds=settings.backup.interval_seconds,
            log_time_ms=self._log_time_ms,
            propose=self._ledger.propose,
            take_back=self._healing.collector.take_back,
            tell=self._recorder.tell,
        )
        self._wholes = Wholes(
            runtime,
            namespace,
            fleet,
            min_replicas=settings.grid.min_replicas,
            deposit=lambda: Deposit(identity.name, self._ledger.propose, self._log_time_ms),
            ends=guard.ends,
        )
        self._settling = Settling(
            runtime,
            settings.grid,
            namespace,
            fleet,
            pool,
            voters=lambda: len(log.voters),
            level=lambda: log.level,
            has_room=self._has_room,
            deposit=lambda: Deposit(
                identity.name, self._ledger.propose, lambda: self._ledger.log_time_ms
            ),
            ends=guard.ends,
        )
        self._hot = Hot(namespace, fleet, pool, lambda: self._settling.inline_bytes)
        self._tickets = Tickets(
            namespace,
            runtime.secret_bytes,
            propose=self._ledger.propose,
            log_time_ms=self._log_time_ms,
            period_seconds=settings.grid.ticket_seconds,
        )
        self._report = StatusReport(
            runtime,
            settings,
            name=identity.name,
            epoch=epoch,
            namespace=namespace,
            other_heads=self._other_heads,
            verdicts=verdicts,
            fleet=fleet,
            reach=self._reach,
            healing=self._healing,
            recorder=self._recorder,
            scheduled_backups=self._scheduled_backups,
            upgrade=self._upgrade,
        )
        manifests = Manifests(
            namespace,
            fleet,
            wholes=self._wholes,
            settling=self._settling,
            hot=self._hot,
            tickets=self._tickets,
            level=lambda: log.level,
        )
        verbs = Verbs(
            runtime,
            settings.grid,
            namespace=namespace,
            fleet=fleet,
            collector=self._healing.collector,
            propose=self._ledger.propose_many,
            status=self._report.make,
            manifests=manifests,
            settling=self._settling,
            level=lambda: log.level,
        )
        placing = Placing(
            runtime,
            settings.grid,
            namespace=namespace,
            fleet=fleet,
            reach=self._reach,
            collector=self._healing.collector,
            tickets=self._tickets,
        )
        operations = Operations(
            fleet=fleet,
            healing=self._healing,
            backups=backups,
            propose=self._ledger.propose,
            address_of=lambda name: (
                str(settings.address) if name == identity.name else council.address_of(name)
            ),
            level=lambda: log.level,
        )
        self._joining = Joining(
            runtime,
            settings,
            identity,
            namespace=namespace,
            propose=self._ledger.propose,
            heads=self._head_addresses,
        )
        self._watches = Watches(
            runtime, namespace, check=lambda: self._upgrade.check(_NOTED_FROM_HERE_ON)
        )
        access = Access(namespace, runtime.revocations, propose=self._ledger.propose)
        self._key_use = KeyUse(runtime, namespace, propose=self._ledger.propose)
        shares = Shares(runtime, namespace, log_time_ms=self._log_time_ms)
        parts = (
            *(verbs, manifests, operations, access, self._joining, self._key_use, self._watches),
            *(placing, Complaints(fleet, self._reach)),
            *(Listings(namespace), Grants(namespace, clients), shares),
        )
        self._methods = {
            name: method for part in parts for name, method in methods_of(part).items()
        }

    # From the beginning to the end.

    def begin(self) -> None:
        self._log.grown = self._shipping.tell
        self._log.followed = self._shipping.followed
        self._other_heads.meet()
        self._tasks.begin(self._begin())

    async def _begin(self) -> None:
        try:
            await self._ledger.start()
            await self._need_grid()
        except (GridError, CancelledError) as error:
            _log.info("the term ended before it began: {error}", error=error)
            return
        self._registry.refresh()  # a state that was installed says so without commands
        self._roster.lead(
            self._namespace.registers().lineage,
            self._epoch,
            self._namespace.servers(),
            lambda server: self._tasks.begin(self._register(server)),
            self._recorder.tell,
            self._tickets.word,
        )
        self.serving = True
        _log.info("{name} leads epoch {epoch}", name=self._identity.name, epoch=self._epoch)

    def end(self, reason: str) -> None:
        """Answer nothing as leader any more, from this very moment."""
        self.serving = False
        self._log.grown = lambda: None
        self._log.followed = lambda: self._log.last_index
        self._shipping.end()
        self._roster.follow()
        self._watches.end()
        self._ledger.end(NotLeader(f"this head leads no more ({reason})", self._identity.name))

    async def ended(self) -> None:
        """Return once nothing of it runs any more."""
        await self._hearing.stop()
        await self._reach.stop()
        await self._healing.stop()
        await self._recorder.stop()
        await self._key_use.stop()
        await self._scheduled_backups.stop()
        await self._wholes.stop()
        await self._settling.stop()
        await self._hot.stop()
        await self._expiring.stop()
        await self._tasks.stop()
        await self._shipping.ended()
        await self._ledger.drained()

    async def _need_grid(self) -> None:
        """Create the grid where this head was told to, once (R1)."""
        if self._namespace.registers().grid_id or not self._create:
            return
        created = journal.CreateGrid(
            grid_id=self._identity.grid_id,
            lineage=FIRST_LINEAGE,
            founding=self._runtime.random.randbytes(16),
        )
        await self._ledger.propose(journal.Command(create_grid=created))
        await self._other_heads.configure({self._council.me})

    # What it is told.

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        self._ledger.applied(entries, outcomes)
        self._wholes.applied(entries, outcomes)
        self._hot.applied(entries, outcomes)
        self._settling.applied()
        self._tickets.applied(entries)
        self._watches.applied()

    def _has_room(self) -> bool:
        """Whether contents may come with their names; those take little."""
        others_have_room = self._shipping.others_have_room
        return self._disk_space.is_roomy and others_have_room and not self._log.is_filling

    def log_moved(self) -> None:
        """More is durable here, or the configuration has changed."""
        self._shipping.count()

    async def serve(self, name: str, caller: Caller, request: Message) -> Message:
        """Answer as the leader; and only if this head was it all the time (R5)."""
        self._need_lead()
        revocations = self._runtime.revocations
        caller = acting(name, caller, self._namespace, revocations, self._log_time_ms)
        rights.check(name, caller, self._namespace)
        try:
            answer = await self._methods[name].handle(caller, request)
        except OverflowError as error:  # SQLite takes none above 63 bits
            raise InvalidRequest(f"a number in it is too large ({error})") from error
        if not caller.call.HasField("once") and not isinstance(answer, Changed):
            # What was read is answered only under a lease that still runs. A change is committed,
            # whoever leads by now.
            self._need_lead()
        return answer

    def _log_time_ms(self) -> int:
        return self._ledger.log_time_ms

    def _need_lead(self) -> None:
        if not self.serving or self._log.failure or not self._council.may_serve():
            raise NotLeader("this head does not lead", self._identity.name)

    def renew(self, request: Renew) -> Renewed:
        """The next certificate of this very head."""
        self._need_lead()
        return self._joining.renew(self._identity, request)

    def _head_addresses(self) -> list[str]:
        """Of all heads that are known, this one first."""
        linked = [str(address) for _, address in self._council.linked()]
        configured = map(str, self._settings.other_heads)
        known = [str(self._settings.address), *linked, *self._roster.heads, *configured]
        return list(dict.fromkeys(known))

    # By itself.

    def turn(self) -> None:
        if self.serving:
            self._roster.judge()
            self._recorder.turn()
            self._healing.turn()
            self._settling.turn()

    def housekeep(self) -> None:
        if self._log.is_outrun:
            _log.warn("{name} gives way: its disk hangs", name=self._identity.name)
            self._council.hand_over(None)
            return
        self._other_heads.meet()
        if self.serving:
            self._hearing.turn()
            self._reach.turn()
            self._healing.housekeep()
            self._scheduled_backups.turn()
            self._key_use.turn()
            if len(self._expiring) == 0:  # minutes, where millions of files were thrown away
                self._expiring.begin(self._expiry.turn())
            if len(self._tasks) == 0:
                self._tasks.begin(self._other_heads.keep_voters())
                self._tasks.begin(self._upgrade.turn())
                self._tasks.begin(self._tickets.turn())

    async def _register(self, server: Server) -> None:
        known = journal.RegisterServer(
            name=server.name,
            incarnation=server.incarnation,
            rack=server.rack,
            address=server.address,
        )
        try:
            await self._ledger.propose(journal.Command(register_server=known))
        except GridError as error:
            # Known to this head all the same; it is logged when it joins the next time.
            _log.error("{name} is not registered: {error}", name=server.name, error=error)

    async def hand_over(self, target: Member) -> None:
        """Let another head lead; raises as :meth:`.OtherHeads.hand_over` does."""
        await self._other_heads.hand_over(target)

    async def give_way(self, target: Member) -> None:
        """As :meth:`hand_over`, to a head that is preferred; but not where it would be no use."""
        await self._hearing.need_ears(target)
        await self._other_heads.hand_over(target)
