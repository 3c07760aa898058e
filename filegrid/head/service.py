"""The head server: wires together its log, metadata database, election and request handlers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from google.protobuf.message import Message
from twisted.logger import Logger

from filegrid.config.settings import Settings
from filegrid.election.lease import Timing
from filegrid.election.messages import Ballot
from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest
from filegrid.head.api.frame_limit import truncate_to_frame
from filegrid.head.api.routing import RequestRouter
from filegrid.head.cluster.addresses import HeadAddresses, other_heads
from filegrid.head.cluster.standby import Standby
from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.context import HeadContext
from filegrid.head.disk_space import DiskSpace
from filegrid.head.leadership import Leadership
from filegrid.head.log.corruption import CorruptionGuard
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.journal import Journal
from filegrid.head.log.preallocation import Preallocator
from filegrid.head.log.rollback import RollbackDetector
from filegrid.head.log.state_transfer import StateSender
from filegrid.head.recovery.backups import Backups
from filegrid.head.recovery.lineage import STATE
from filegrid.head.revocations import RevocationEnforcer
from filegrid.head.servers.connectivity import responding_servers
from filegrid.head.servers.fleet import Fleet
from filegrid.head.state.namespace import Namespace
from filegrid.model import CLIENTS, HEADS, OPERATORS, Epoch, Identity, Role
from filegrid.monitoring.exposition import Family, sample
from filegrid.net.certificate_renewal import ASK_SECONDS
from filegrid.net.election_driver import ElectionDriver, peer_member
from filegrid.net.rpc.calls import Caller, Method, answers
from filegrid.net.rpc.dial import DataPool, acceptor
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Loop, Tasks
from filegrid.protocol.frames import Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import frame_pb2, health_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import replication_pb2 as replication
from filegrid.protocol.wire.election_pb2 import ElectionMessage
from filegrid.protocol.wire.head_pb2 import GetStatus
from filegrid.protocol.wire.health_pb2 import Event, Events, GetEvents
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.runtime import Listener, Runtime
from filegrid.storage.ballot_file import BallotFile
from filegrid.storage.data_folder import DataFolder

RUN_ID_BYTES = 8

TICK_SECONDS = 0.1
"""The interval between liveness checks, and so the longest extra delay in noticing a dead
server.
"""

HOUSEKEEPING_SECONDS = 0.5
"""The interval between checks for expired items and newly connected heads."""

MAX_EVENTS = 2000
"""The maximum number of events in one response. The newest are returned."""

_log = Logger()


class Head:
    """One head server. It is fully loaded when constructed, and :meth:`start` begins serving.

    :param identity: the identity in its certificate, which expires at `certificate_expires_ms`.
    :param ballot: its election epoch and vote, as last stored in the file `ballots`.
    :param create: whether this head may create the grid if its log is empty (R1).
    :param on_fatal: called once if the log can no longer be written. The process must then exit.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        folder: DataFolder,
        journal: Journal,
        namespace: Namespace,
        ballots: BallotFile,
        ballot: Ballot,
        create: bool,
        on_fatal: Callable[[GridError], None],
        certificate_expires_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._identity = identity
        self._folder = folder
        self._namespace = namespace
        self._leadership: Leadership | None = None
        self._listener: Listener | None = None
        self._links: dict[Link, None] = {}  # an ordered set, to keep runs deterministic
        self._tasks = Tasks("ending a term")
        me = Member(identity.name, folder.incarnation)
        self._log = HeadLog(
            runtime,
            journal,
            namespace,
            founder=me if create else None,
            on_applied=self._applied,
            on_fatal=on_fatal,
        )
        self._guard = CorruptionGuard(self._log.fail)
        self._rollback = RollbackDetector(identity.name, on_fatal)
        self._on_disk = frame_pb2.OnDisk(
            run=runtime.random.randbytes(RUN_ID_BYTES),
            log_index=self._log.position.index,
            epoch=ballot.epoch,
        )
        self._election = ElectionDriver(
            runtime,
            self._log,
            self,
            me=me,
            role=Role.HEAD,
            member_of=peer_member,
            others=other_heads(runtime, settings),
            hello=self._hello,
            service=self._rollback,
            ballots=ballots,
            ballot=ballot,
            timing=Timing(lease_seconds=settings.election.lease_seconds),
            priority=settings.election.priority,
            on_fatal=on_fatal,
        )
        copied = runtime, folder, folder.within(STATE), self._guard, self._log.complete_database
        self._sender, self._backups = StateSender(*copied), Backups(*copied)
        self._pool = DataPool(runtime, self._hello)
        self._verdicts = HealthVerdicts(runtime, self._election, settings.node.health, self._probed)
        self._disk_space = DiskSpace(runtime, folder.path)
        self._log.has_ample_space = lambda: self._disk_space.has_ample_space
        self._preallocator = Preallocator(self._log)
        self._revocation_enforcer = RevocationEnforcer(runtime, namespace)
        self._standby = Standby(
            runtime,
            settings,
            identity,
            folder=folder,
            log=self._log,
            election_driver=self._election,
            verdicts=self._verdicts,
            namespace=namespace,
            rollback=self._rollback,
            disk_space=self._disk_space,
            certificate_expires_ms=certificate_expires_ms,
        )
        self._fleet = Fleet.of(runtime, settings, namespace, max_gap_seconds=10 * TICK_SECONDS)
        self._roster = self._fleet.roster
        self._registry = self._fleet.registry
        self._redundancy = self._fleet.redundancy
        self._context = HeadContext(
            runtime=runtime,
            settings=settings,
            identity=identity,
            create=create,
            log=self._log,
            election_driver=self._election,
            verdicts=self._verdicts,
            namespace=namespace,
            fleet=self._fleet,
            install=self._sender.send,
            rollback=self._rollback,
            disk_space=self._disk_space,
            backups=self._backups,
            pool=self._pool,
            guard=self._guard,
            certificate_expires_ms=certificate_expires_ms,
            clients=self._clients,
        )
        self._addresses = HeadAddresses(
            runtime,
            settings.address,
            namespace=namespace,
            log=self._log,
            election_driver=self._election,
            roster=self._roster,
        )
        self.methods = self._methods()
        self._loops = [
            Loop(
                runtime.clock,
                partial(self._run_guarded, self._tick),
                seconds=TICK_SECONDS,
                what="the head's tick",
            ),
            Loop(
                runtime.clock,
                partial(self._run_guarded, self._housekeep),
                seconds=HOUSEKEEPING_SECONDS,
                what="the head's housekeeping",
            ),
        ]

    def _methods(self) -> Mapping[str, Method]:
        routing = RequestRouter(
            self._runtime,
            self._namespace,
            self._guard,
            leadership=lambda: self._leadership,
            refusal=self._standby.refusal,
        )
        return routing.methods(
            self,
            self._backups,
            self._roster,
            self._verdicts,
            self._standby,
            self._revocation_enforcer,
        )

    async def start(self) -> None:
        """Start listening and join the election.

        :raises Unavailable: if the port is in use.
        """
        await self._log.start()
        build = acceptor(Plane.CONTROL, self._runtime, self._hello, self)
        self._listener = await self._runtime.network.listen(self._settings.node.listen, build)
        self._log.moved = self._log_moved
        self._election.start()
        for loop in self._loops:
            loop.start()
        _log.info(
            "{name} is listening on {address}",
            name=self._identity.name,
            address=self._listener.address,
        )

    @property
    def leads(self) -> bool:
        """Whether this head is currently serving as the leader."""
        return (
            self._leadership is not None and self._leadership.serving and self._election.may_serve()
        )

    def trouble(self) -> str:
        """Return why this head cannot direct clients to a leader, or "" if it can."""
        return "" if self._election.leader is not None else "this head knows of no leader"

    def figures(self) -> Iterator[Family]:
        yield sample("filegrid_own_leads", "Whether this head is the leader.", self.leads)
        yield sample(
            "filegrid_own_epoch", "The current epoch of this head.", self._election.leader_epoch
        )
        yield sample(
            "filegrid_own_log_index",
            "The index of this head's last log entry.",
            self._log.last_index,
        )
        yield sample(
            "filegrid_own_applied_index",
            "The index of the last log entry that this head has applied.",
            self._log.applied_index,
        )
        waits, what = (
            self._log.disk_waits_seconds,
            "How long this head's current disk write has been pending.",
        )
        yield sample("filegrid_own_disk_waits_seconds", what, waits)

    @property
    def voters(self) -> int:
        """The number of voting heads."""
        return len(self._log.voters)

    @property
    def live_chunk_servers(self) -> int:
        return len(self._fleet.capacity.candidates())

    async def stop(self) -> None:
        """Stop accepting requests, finish those in flight, and shut down."""
        if self._listener is not None:
            await self._listener.close()
        for loop in self._loops:
            loop.stop()
        self._election.hand_over(None)  # so that the others need not wait for the lease to expire
        self._end_leadership("it is shutting down")
        await self._election.stop()
        await self._tasks.finish()
        await self._roster.stop()
        await self._backups.stop()
        await self._disk_space.stop()
        self._pool.close()
        await self._log.stop()
        for link in list(self._links):
            link.close()
        self._folder.close()

    async def renew(self, request: Renew) -> Renewed:
        """Ask the leader, which may be this head, to renew this head's certificate."""
        if self._leadership is not None and self._leadership.serving:
            return self._leadership.renew(request)
        leader = self._election.leader
        link = self._election.link_to(leader) if leader is not None else None
        if link is None:
            raise self._standby.refusal()
        return await link.call(request, Renewed, timeout_seconds=ASK_SECONDS)

    def link_up(self, link: Link) -> None:
        if link.peer.role is Role.HEAD:
            self._rollback.link_up(link)
        self._links[link] = None
        self._addresses.link_up(link)

    def link_down(self, link: Link, error: GridError) -> None:
        self._links.pop(link, None)
        self._rollback.link_down(link, error)
        self._verdicts.link_down(link)
        self._roster.link_down(link)
        self._addresses.link_down(link)

    def _hello(self) -> frame_pb2.Hello:
        return hello_of(
            self._identity,
            incarnation=self._folder.incarnation,
            boot_count=self._folder.boot_count,
            on_disk=self._on_disk,
            address=str(self._settings.address),
        )

    # Callbacks from the election driver.

    def lead(self, epoch: int) -> None:
        self._leadership = Leadership(self._context, Epoch(epoch))
        self._leadership.begin()

    def _clients(self) -> frozenset[str]:
        return frozenset(link.peer.name for link in self._links if link.peer.role in CLIENTS)

    def step_down(self, epoch: int, reason: str) -> None:
        self._end_leadership(reason)

    def follow(self, leader: Member, epoch: int) -> None:
        _log.info("{leader} is the leader in epoch {epoch}", leader=leader.name, epoch=epoch)

    def hand_over_to(self, target: Member) -> None:
        if self._leadership is not None:
            self._tasks.begin(self._hand_over_to_preferred(self._leadership, target))

    async def _hand_over_to_preferred(self, leadership: Leadership, target: Member) -> None:
        try:
            await leadership.hand_over_to_preferred(target)
        except GridError as error:
            _log.info(
                "could not transfer leadership to the preferred head {target}: {error}",
                target=target,
                error=error,
            )

    def _end_leadership(self, reason: str) -> None:
        leadership, self._leadership = self._leadership, None
        if leadership is not None:
            leadership.end(reason)
            self._tasks.begin(leadership.ended())

    def _log_moved(self) -> None:
        self._election.log_moved()
        if self._leadership is not None:
            self._leadership.log_moved()

    def _applied(
        self, entries: Sequence[journal.Entry], outcomes: Sequence[journal.Outcome]
    ) -> None:
        self._fleet.applied(entries, outcomes)
        if any(entry.command.HasField("revoke") for entry in entries):
            self._revocation_enforcer.refresh()
        if self._leadership is not None:
            self._leadership.applied(entries, outcomes)

    # Request handlers.

    @answers(HEADS, ElectionMessage)
    async def _elect(self, caller: Caller, request: ElectionMessage) -> frame_pb2.Done:
        self._rollback.record_epoch(caller.link, request)
        return await self._election.receive(caller, request)

    @answers(HEADS, replication.HearServers)
    async def _hear_servers(
        self, caller: Caller, request: replication.HearServers
    ) -> replication.ServersHeard:
        return replication.ServersHeard(servers=await responding_servers(self._roster))

    @answers(CLIENTS, GetEvents)
    async def _get_events(self, caller: Caller, request: GetEvents) -> Events:
        """Return the events from the log and from the health nodes, merged by time."""
        answer = await self._verdicts.get_events(caller, request)
        logged = self._namespace.last_events(MAX_EVENTS)
        elections = {one.epoch for one in logged if one.kind == Event.KIND_ELECTION}
        kept = [
            one
            for one in answer.events
            if one.kind != Event.KIND_ELECTION or one.epoch not in elections
        ]
        events = sorted([*logged, *kept], key=lambda one: one.at_ms)
        found = Events(events=events[: -MAX_EVENTS - 1 : -1], incomplete=answer.incomplete)
        truncate_to_frame(found.events)  # newest first, so the oldest are dropped
        return Events(events=reversed(found.events), incomplete=answer.incomplete)

    @answers(CLIENTS | HEADS, GetStatus)
    async def _get_status(self, caller: Caller, request: Message) -> Message:
        """Return the grid's status. A standby head forwards the request to the leader."""
        if self._leadership is not None and self._leadership.serving:
            return await self._leadership.serve("get_status", caller, request)
        return await self._standby.get_status(caller, request)

    def _probed(self) -> health_pb2.Probed:
        """Return the response to a health probe, from memory so that a stalled disk cannot delay
        it.
        """
        leader = self._election.leader or Member("")
        return health_pb2.Probed(
            leader=leader.name,
            incarnation=leader.incarnation,
            epoch=self._election.leader_epoch,
            serves=self.leads,
            last_index=self._log.last_index,
            applied_index=self._log.applied_index,
            disk_waits_ms=round(self._log.disk_waits_seconds * 1000),
            heads=self._roster.heads,
            voters=len(self._log.voters),
            has_no_vote=self._election.me not in self._log.voters,
            revoked=self._runtime.revocations.state if self.leads else None,
        )

    @answers(OPERATORS, replication.HandOver)
    async def _hand_over(self, caller: Caller, request: replication.HandOver) -> frame_pb2.Done:
        if self._leadership is None or not self._leadership.serving:
            raise self._standby.refusal()
        if request.head == self._identity.name:
            return frame_pb2.Done()
        for member, _ in self._election.linked():
            if member.name == request.head:
                await self._leadership.hand_over(member)
                return frame_pb2.Done()
        raise InvalidRequest("no head with this name is reachable", request.head)

    # Periodic work.

    def _run_guarded(self, step: Callable[[], None]) -> None:
        """Run `step`. Suppress its error if the head is already exiting because of a fatal
        error.
        """
        try:
            step()
        except Exception as error:
            self._guard.ends(error)
            if self._log.failure is None:
                raise

    def _tick(self) -> None:
        if self._leadership is not None:
            self._leadership.tick()
        self._redundancy.evaluate()

    def _housekeep(self) -> None:
        self._backups.expire()
        self._disk_space.check_if_due()
        self._preallocator.tick()
        self._revocation_enforcer.refresh()
        self._addresses.tick()
        self._standby.claim()
        # Files are written continuously, and the leader's workers act only on chunks that have been
        # evaluated. All chunks must be evaluated before a server is reported as drained.
        self._redundancy.evaluate(include_new=bool(self._registry.leaving))
        if self._leadership is not None:
            self._leadership.housekeep()
