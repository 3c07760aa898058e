"""The health node, which probes the heads and decides with its peers whether the leader is fit.

Each health node regularly sends its opinion of the leader to the other health nodes and to every
head. The coordinator issues a verdict once a majority has agreed for a while. A verdict alone
deposes no leader: each head also counts the opinions that it has received itself.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from google.protobuf.message import Message
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.config.settings import Settings
from filegrid.election.event_log import ElectionEventLog
from filegrid.election.lease import Timing
from filegrid.election.messages import Ballot, LogPosition
from filegrid.election.opinion import REPEAT_SECONDS, Opinion, Opinions
from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, NotPermitted
from filegrid.health.damping import Verdict, VerdictDamper
from filegrid.health.event_log_file import EventLogFile
from filegrid.health.judge import Judge
from filegrid.health.prober import Prober
from filegrid.model import HEADS, HEALTH_NODES, Identity, Role
from filegrid.monitoring.exposition import Family, sample
from filegrid.net.certificate_renewal import ask_heads
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.revocation_list import RevokedList
from filegrid.net.rpc.calls import Caller, answers, methods_of
from filegrid.net.rpc.dial import acceptor
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Loop
from filegrid.protocol.frames import Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire import health_pb2 as wire
from filegrid.protocol.wire.election_pb2 import ElectionMessage
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.runtime import Listener, Runtime
from filegrid.storage.ballot_file import BallotFile
from filegrid.storage.data_folder import DataFolder

VERDICT_SECONDS = 3.0
"""How long the heads are asked to act on a verdict that the leader is unfit. A new leader is
elected by then.
"""

MAX_EVENTS = 1000
"""The number of events kept. At one election a second, that covers a quarter of an hour."""


_log = Logger()


class _FixedMembership:
    """The health nodes' fixed membership. They have no log, so voters are identified by name alone.

    A node whose disk was wiped has forgotten its votes; see :func:`first_ballot`.
    """

    position = LogPosition()

    def __init__(self, names: frozenset[str]) -> None:
        self.voters = frozenset(Member(name) for name in names)


class HealthNode:
    """One health node. It is fully loaded when constructed, and :meth:`start` begins serving.

    :param identity: the identity in its certificate, which expires at `certificate_expires_ms`.
    :param ballot: its election epoch and vote, as last stored in the file `ballots`.
    :param on_fatal: called if a vote cannot be stored. The process must then exit.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        folder: DataFolder,
        ballots: BallotFile,
        ballot: Ballot,
        event_file: EventLogFile,
        event_log: ElectionEventLog,
        on_fatal: Callable[[GridError], None],
        certificate_expires_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._identity = identity
        self._folder = folder
        self._certificate_expires_ms = certificate_expires_ms
        self._event_log = event_log
        self._event_file = event_file
        self._event_lane = runtime.threads.lane("chronicle")
        self._verdict_until = 0.0
        self._names = frozenset(peer.name for peer in settings.node.health)
        self._opinions = Opinions(self._names)
        self._opinion: Opinion | None = None
        self._recorded_term: tuple[Member, int] | None = None
        self._damper = VerdictDamper()
        self._listener: Listener | None = None
        self._links: dict[Link, None] = {}  # an ordered set, to keep runs deterministic
        self._last_sent, self._last_sent_at = wire.Probe(), -REPEAT_SECONDS
        self._election = ElectionDriver(
            runtime,
            _FixedMembership(self._names),
            self,
            me=Member(identity.name),
            role=Role.HEALTH,
            others=[peer.address for peer in settings.node.health if peer.name != identity.name],
            member_of=lambda link: Member(link.peer.name),
            hello=self._hello,
            ballots=ballots,
            ballot=ballot,
            timing=Timing(lease_seconds=settings.election.lease_seconds),
            priority=0,
            on_fatal=on_fatal,
        )
        health = settings.health
        self._judge = Judge(
            len(settings.node.heads),
            silent_seconds=health.silent_seconds,
            stuck_seconds=health.stuck_seconds,
            max_gap_seconds=2 * health.probe_seconds,
            now=runtime.clock.seconds(),
        )
        self.methods = methods_of(self)
        self._revoked = RevokedList(runtime, folder)
        self._prober = Prober(
            runtime,
            settings.node.heads,
            hello=self._hello,
            service=self,
            heard=self._judge.heard,
            revoked=self._revoked.heard,
            timeout_seconds=health.silent_seconds,
        )
        self._loop = Loop(
            runtime.clock,
            self._tick,
            seconds=health.probe_seconds,
            what="the health node's tick",
        )

    async def start(self) -> None:
        """Start listening, join the coordinator election, and begin probing.

        :raises Unavailable: if the port is in use.
        """
        build = acceptor(Plane.CONTROL, self._runtime, self._hello, self)
        self._listener = await self._runtime.network.listen(self._settings.node.listen, build)
        self._election.start()
        self._prober.start()
        self._loop.start()
        _log.info(
            "{name} is listening on {address}",
            name=self._identity.name,
            address=self._listener.address,
        )

    async def stop(self) -> None:
        """Disconnect from the heads and the other health nodes, and shut down."""
        self._loop.stop()
        if self._listener is not None:
            await self._listener.close()
        self._election.hand_over(None)
        await self._election.stop()
        await self._prober.stop()
        await self._revoked.stop()
        for link in list(self._links):
            link.close()
        self._folder.close()

    def trouble(self) -> str:
        """Return why the health nodes cannot declare a leader unfit at present, or "" if they
        can.
        """
        return "" if self._election.leader is not None else "the health nodes have no coordinator"

    def figures(self) -> Iterator[Family]:
        what = "Whether this health node is the coordinator."
        yield sample("filegrid_own_coordinates", what, self.coordinates)

    async def renew(self, request: Renew) -> Renewed:
        """Ask the heads to renew this node's certificate."""
        return await ask_heads(self._runtime, self._settings.node.heads, self._hello(), request)

    @property
    def coordinates(self) -> bool:
        """Whether this health node is the elected coordinator, which declares a leader unfit when a
        majority agrees.
        """
        return self._election.may_serve()

    @property
    def events(self) -> list[wire.Event]:
        return self._event_log.events

    def link_up(self, link: Link) -> None:
        if link.peer.role is Role.HEALTH and link.peer.name not in self._names:
            raise NotPermitted(
                "this health node is not in the configured list",
                link.peer.name,
                advice="add it to node.health on every head and health node",
            )
        self._links[link] = None

    def link_down(self, link: Link, error: GridError) -> None:
        self._links.pop(link, None)

    def _hello(self) -> frame_pb2.Hello:
        return hello_of(
            self._identity,
            incarnation=self._folder.incarnation,
            boot_count=self._folder.boot_count,
        )

    # Callbacks from the election driver.

    def lead(self, epoch: int) -> None:
        self._record(wire.Event.KIND_COORDINATOR, self._identity.name, epoch)

    def step_down(self, epoch: int, reason: str) -> None:
        pass

    def follow(self, leader: Member, epoch: int) -> None:
        self._record(wire.Event.KIND_COORDINATOR, leader.name, epoch)

    def hand_over_to(self, target: Member) -> None:
        self._election.hand_over(target)

    # Periodic work.

    def _tick(self) -> None:
        now = self._runtime.clock.seconds()
        self._opinion = self._judge.judge(now)
        self._opinions.hold(self._identity.name, self._opinion, now)
        if self._judge.term is not None and self._judge.term != self._recorded_term:
            self._recorded_term = leader, epoch = self._judge.term
            self._record(wire.Event.KIND_ELECTION, leader.name, epoch)
        self._issue_due_verdict(now)
        probe = self._probe()
        self._prober.send_probes(probe, self._recorded_term[0] if self._recorded_term else None)
        self._broadcast(probe, now)

    def _broadcast(self, news: wire.Probe, now: float) -> None:
        """Send this node's opinion of the leader's fitness to the other health nodes when it
        changes, and periodically otherwise.
        """
        if news != self._last_sent or now - self._last_sent_at >= REPEAT_SECONDS:
            self._last_sent, self._last_sent_at = news, now
            self._election.tell(news)

    def _issue_due_verdict(self, now: float) -> None:
        if self.coordinates and self._recorded_term is not None:
            verdict = self._damper.decide(self._opinions, self._recorded_term[1], now)
            if verdict is not None:
                self._issue(verdict)

    def _issue(self, verdict: Verdict) -> None:
        given = self._event(wire.Event.KIND_VERDICT, verdict.leader.name, verdict.epoch)
        given.incarnation = verdict.leader.incarnation
        for name, text in verdict.evidence.items():
            given.evidence.add(health_node=name, text=text)
        self._record_verdict(given, stands=True)

    def _probe(self) -> wire.Probe:
        return wire.Probe(
            opinion=self._opinion.to_wire() if self._opinion is not None else None,
            coordinates=self.coordinates,
            verdict=self._event_log.last_verdict,
            verdict_stands=self._runtime.clock.seconds() < self._verdict_until,
            certificate_expires_ms=self._certificate_expires_ms(),
        )

    # Request handlers.

    @answers(HEALTH_NODES, ElectionMessage)
    async def _elect(self, caller: Caller, request: ElectionMessage) -> frame_pb2.Done:
        return await self._election.receive(caller, request)

    @answers(HEALTH_NODES, wire.Probe)
    async def _take_probe(self, caller: Caller, request: wire.Probe) -> frame_pb2.Done:
        """Record another health node's opinion of the leader, and its latest verdict."""
        opinion = Opinion.from_wire(request.opinion) if request.HasField("opinion") else None
        self._opinions.hold(caller.peer.name, opinion, self._runtime.clock.seconds())
        if request.HasField("verdict"):
            self._record_verdict(request.verdict, stands=request.verdict_stands)
        return frame_pb2.Done()

    @answers(HEADS, wire.GetEvents)
    async def _get_events(self, caller: Caller, request: Message) -> wire.Events:
        return wire.Events(events=self._event_log.events)

    # The event log.

    def _event(self, kind: wire.Event.Kind.ValueType, node: str, epoch: int) -> wire.Event:
        at_ms = round(self._runtime.wall_seconds() * 1000)
        return wire.Event(kind=kind, node=node, epoch=epoch, at_ms=at_ms)

    def _record(self, kind: wire.Event.Kind.ValueType, node: str, epoch: int) -> None:
        self._add_event(self._event(kind, node, epoch))

    def _record_verdict(self, verdict: wire.Event, *, stands: bool) -> None:
        """Record a verdict that a leader is unfit, issued by this or another health node.

        :param stands: whether the heads should still act on the verdict.
        """
        if not self._add_event(verdict):
            return
        now = self._runtime.clock.seconds()
        self._damper.given(verdict.node, now)
        if stands:
            self._verdict_until = now + VERDICT_SECONDS
        _log.warn(
            "verdict: {node} is unfit to lead epoch {epoch}: {evidence}",
            node=verdict.node,
            epoch=verdict.epoch,
            evidence="; ".join(f"{one.health_node}: {one.text}" for one in verdict.evidence),
        )

    def _add_event(self, event: wire.Event) -> bool:
        """Add an event to the event log, and write the log to disk in the background. Return False
        if the event is a duplicate.
        """
        if not self._event_log.add(event):
            return False
        storing = self._event_lane.run(self._event_file.write, [*self._event_log.events])
        storing.addErrback(self._log_write_failure)
        return True

    def _log_write_failure(self, failure: Failure) -> None:
        """Log a failure to write the event file. It is harmless, since the other health nodes keep
        the event too.
        """
        _log.error("could not store an event: {reason}", reason=failure.value)


def first_ballot(runtime: Runtime) -> Ballot:
    """Return an election ballot for a node that has none on disk. Its epoch is higher than any in
    which the node may have voted.

    The node's disk may have been wiped, and it must not vote twice in one epoch. An election takes
    at least a second, so Unix time in seconds exceeds every epoch. If the wall clock was set back,
    two nodes may coordinate for a while. That is safe, because a head acts on a verdict only if it
    has seen a majority of opinions.
    """
    return Ballot(epoch=int(runtime.wall_seconds()))


def open_health_node(
    runtime: Runtime,
    settings: Settings,
    identity: Identity,
    *,
    on_fatal: Callable[[GridError], None],
    certificate_expires_ms: Callable[[], int] = lambda: 0,
) -> HealthNode:
    """Open a health node's data folder and return the node. This call blocks.

    A missing folder is created, which is safe because an empty health node can do no harm.

    :raises GridError: if the folder or the settings are unusable, with a one-line reason and fix.
    """
    if identity.name not in {peer.name for peer in settings.node.health}:
        raise InvalidRequest(
            "this health node is not in the configured list",
            "node.health",
            advice=f"add {identity.name}={settings.address}",
        )
    folder = DataFolder.open(
        runtime.disk,
        str(settings.node.data),
        identity=identity,
        create=True,
        rng=runtime.random,
    )
    ballots = BallotFile(runtime.disk, folder.within("ballot"))
    ballot = ballots.begin(settings.election.lease_seconds)
    if not ballot.epoch:
        ballot = first_ballot(runtime)
        ballots.write(ballot)
    events = EventLogFile(runtime.disk, folder.within("events"))
    return HealthNode(
        runtime,
        settings,
        identity,
        folder=folder,
        ballots=ballots,
        ballot=ballot,
        event_file=events,
        event_log=ElectionEventLog(events.read(), most=MAX_EVENTS),
        on_fatal=on_fatal,
        certificate_expires_ms=certificate_expires_ms,
    )
