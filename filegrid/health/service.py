"""A health node: it probes the heads, and with the others it judges the one that leads.

Every few moments each tells each, and every head, what it holds of the leader. Whichever of them
coordinates gives the verdict, once a majority has been of one opinion for a while. A verdict
alone moves no head: each counts for itself the opinions that reached it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from google.protobuf.message import Message
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.config.settings import Settings
from filegrid.election.event_log import Chronicle
from filegrid.election.lease import Timing
from filegrid.election.messages import Ballot, LogPosition
from filegrid.election.opinion import REPEAT_SECONDS, Opinion, Opinions
from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, NotPermitted
from filegrid.health.damping import Deliberation, Verdict
from filegrid.health.event_log_file import ChronicleFile
from filegrid.health.judge import Judge
from filegrid.health.prober import Probing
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

STANDS_SECONDS = 3.0
"""For so long the heads are asked to act on a verdict: by then another one leads."""

MAX_EVENTS = 1000
"""An election takes about a second: these are a quarter of an hour of the worst day."""


_log = Logger()


class _Configured:
    """The health nodes vote by their names alone, for they have no log that could say more.

    One that was wiped has forgotten its votes; see :func:`first_ballot`.
    """

    position = LogPosition()

    def __init__(self, names: frozenset[str]) -> None:
        self.voters = frozenset(Member(name) for name in names)


class HealthNode:
    """One health node. All is open and loaded when it is made; :meth:`start` serves.

    :param identity: by its certificate, which expires at `certificate_expires_ms`.
    :param ballot: what was stored last in `ballots`.
    :param on_fatal: called where a vote cannot be stored: the process must end.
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
        chronicle_file: ChronicleFile,
        chronicle: Chronicle,
        on_fatal: Callable[[GridError], None],
        certificate_expires_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._identity = identity
        self._folder = folder
        self._certificate_expires_ms = certificate_expires_ms
        self._chronicle = chronicle
        self._chronicle_file = chronicle_file
        self._chronicle_lane = runtime.threads.lane("chronicle")
        self._verdict_until = 0.0
        self._names = frozenset(peer.name for peer in settings.node.health)
        self._opinions = Opinions(self._names)
        self._opinion: Opinion | None = None
        self._noted_term: tuple[Member, int] | None = None
        self._deliberation = Deliberation()
        self._listener: Listener | None = None
        self._links: dict[Link, None] = {}  # in order: every run is alike
        self._told, self._told_at = wire.Probe(), -REPEAT_SECONDS
        self._council = ElectionDriver(
            runtime,
            _Configured(self._names),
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
            most_gap_seconds=2 * health.probe_seconds,
            now=runtime.clock.seconds(),
        )
        self.methods = methods_of(self)
        self._revoked = RevokedList(runtime, folder)
        self._probing = Probing(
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
            self._turn,
            seconds=health.probe_seconds,
            what="a turn of the health node",
        )

    async def start(self) -> None:
        """Listen, elect, and probe.

        :raises Unavailable: where the port is taken.
        """
        build = acceptor(Plane.CONTROL, self._runtime, self._hello, self)
        self._listener = await self._runtime.network.listen(self._settings.node.listen, build)
        self._council.start()
        self._probing.start()
        self._loop.start()
        _log.info(
            "{name} listens at {address}", name=self._identity.name, address=self._listener.address
        )

    async def stop(self) -> None:
        """Take leave of the heads and of the other health nodes."""
        self._loop.stop()
        if self._listener is not None:
            await self._listener.close()
        self._council.hand_over(None)
        await self._council.stop()
        await self._probing.stop()
        await self._revoked.stop()
        for link in list(self._links):
            link.close()
        self._folder.close()

    def trouble(self) -> str:
        """Why nobody judges the heads; empty where somebody does."""
        return "" if self._council.leader is not None else "no health node coordinates"

    def figures(self) -> Iterator[Family]:
        what = "Whether this health node speaks for all."
        yield sample("filegrid_own_coordinates", what, self.coordinates)

    async def renew(self, request: Renew) -> Renewed:
        """Have a head sign the next certificate of this node."""
        return await ask_heads(self._runtime, self._settings.node.heads, self._hello(), request)

    @property
    def coordinates(self) -> bool:
        """Whether this node gives the verdicts now."""
        return self._council.may_serve()

    @property
    def events(self) -> list[wire.Event]:
        return self._chronicle.events

    def link_up(self, link: Link) -> None:
        if link.peer.role is Role.HEALTH and link.peer.name not in self._names:
            raise NotPermitted(
                "this health node is not one of those that are configured",
                link.peer.name,
                advice="name it in node.health of every head and health node",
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

    # Its part among the health nodes, as the council tells it.

    def lead(self, epoch: int) -> None:
        self._note(wire.Event.KIND_COORDINATOR, self._identity.name, epoch)

    def step_down(self, epoch: int, reason: str) -> None:
        pass

    def follow(self, leader: Member, epoch: int) -> None:
        self._note(wire.Event.KIND_COORDINATOR, leader.name, epoch)

    def hand_over_to(self, target: Member) -> None:
        self._council.hand_over(target)

    # By itself.

    def _turn(self) -> None:
        now = self._runtime.clock.seconds()
        self._opinion = self._judge.judge(now)
        self._opinions.hold(self._identity.name, self._opinion, now)
        if self._judge.term is not None and self._judge.term != self._noted_term:
            self._noted_term = leader, epoch = self._judge.term
            self._note(wire.Event.KIND_ELECTION, leader.name, epoch)
        self._deliberate(now)
        probe = self._probe()
        self._probing.turn(probe, self._noted_term[0] if self._noted_term else None)
        self._tell(probe, now)

    def _tell(self, news: wire.Probe, now: float) -> None:
        """The other health nodes hear what is new at once, and else now and then."""
        if news != self._told or now - self._told_at >= REPEAT_SECONDS:
            self._told, self._told_at = news, now
            self._council.tell(news)

    def _deliberate(self, now: float) -> None:
        if self.coordinates and self._noted_term is not None:
            verdict = self._deliberation.decide(self._opinions, self._noted_term[1], now)
            if verdict is not None:
                self._give(verdict)

    def _give(self, verdict: Verdict) -> None:
        given = self._event(wire.Event.KIND_VERDICT, verdict.leader.name, verdict.epoch)
        given.incarnation = verdict.leader.incarnation
        for name, text in verdict.evidence.items():
            given.evidence.add(health_node=name, text=text)
        self._learn(given, stands=True)

    def _probe(self) -> wire.Probe:
        return wire.Probe(
            opinion=self._opinion.to_wire() if self._opinion is not None else None,
            coordinates=self.coordinates,
            verdict=self._chronicle.last_verdict,
            verdict_stands=self._runtime.clock.seconds() < self._verdict_until,
            certificate_expires_ms=self._certificate_expires_ms(),
        )

    # What it is told and asked.

    @answers(HEALTH_NODES, ElectionMessage)
    async def _elect(self, caller: Caller, request: ElectionMessage) -> frame_pb2.Done:
        return await self._council.receive(caller, request)

    @answers(HEALTH_NODES, wire.Probe)
    async def _take_probe(self, caller: Caller, request: wire.Probe) -> frame_pb2.Done:
        """Another health node says what it holds of the leader."""
        opinion = Opinion.from_wire(request.opinion) if request.HasField("opinion") else None
        self._opinions.hold(caller.peer.name, opinion, self._runtime.clock.seconds())
        if request.HasField("verdict"):
            self._learn(request.verdict, stands=request.verdict_stands)
        return frame_pb2.Done()

    @answers(HEADS, wire.GetEvents)
    async def _get_events(self, caller: Caller, request: Message) -> wire.Events:
        return wire.Events(events=self._chronicle.events)

    # What it keeps.

    def _event(self, kind: wire.Event.Kind.ValueType, node: str, epoch: int) -> wire.Event:
        at_ms = round(self._runtime.wall_seconds() * 1000)
        return wire.Event(kind=kind, node=node, epoch=epoch, at_ms=at_ms)

    def _note(self, kind: wire.Event.Kind.ValueType, node: str, epoch: int) -> None:
        self._keep(self._event(kind, node, epoch))

    def _learn(self, verdict: wire.Event, *, stands: bool) -> None:
        """A verdict was given, here or elsewhere."""
        if not self._keep(verdict):
            return
        now = self._runtime.clock.seconds()
        self._deliberation.given(verdict.node, now)
        if stands:
            self._verdict_until = now + STANDS_SECONDS
        _log.warn(
            "verdict: {node} is unfit to lead epoch {epoch}: {evidence}",
            node=verdict.node,
            epoch=verdict.epoch,
            evidence="; ".join(f"{one.health_node}: {one.text}" for one in verdict.evidence),
        )

    def _keep(self, event: wire.Event) -> bool:
        """Whether it is new; then it is stored, soon."""
        if not self._chronicle.add(event):
            return False
        storing = self._chronicle_lane.run(self._chronicle_file.write, [*self._chronicle.events])
        storing.addErrback(self._not_stored)
        return True

    def _not_stored(self, failure: Failure) -> None:
        """The others keep it too, and nothing rests on it."""
        _log.error("an event is not kept: {reason}", reason=failure.value)


def first_ballot(runtime: Runtime) -> Ballot:
    """Of a health node that has none stored: above every epoch in which it can have voted.

    It may be one whose disk was wiped, and it must not vote twice in one epoch. No election takes
    less than a second, so the seconds since 1970 are ahead of all epochs. Where the wall clock was
    set back two may coordinate for a while: both give verdicts, and no head heeds one without the
    opinions of a majority.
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
    """Open a health node's data folder and what is in it. Blocks.

    A missing folder is made: an empty health node can do no harm.

    :raises GridError: one line: what is wrong with the folder or the settings, and what mends it.
    """
    if identity.name not in {peer.name for peer in settings.node.health}:
        raise InvalidRequest(
            "this health node is not one of those that are configured",
            "node.health",
            advice=f"name it: {identity.name}={settings.address}",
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
    events = ChronicleFile(runtime.disk, folder.within("events"))
    return HealthNode(
        runtime,
        settings,
        identity,
        folder=folder,
        ballots=ballots,
        ballot=ballot,
        chronicle_file=events,
        chronicle=Chronicle(events.read(), most=MAX_EVENTS),
        on_fatal=on_fatal,
        certificate_expires_ms=certificate_expires_ms,
    )
