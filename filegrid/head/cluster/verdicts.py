"""Track whether the health nodes (external monitors) find the leader unfit, and act if so."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from twisted.logger import Logger

from filegrid.election.event_log import ElectionEventLog
from filegrid.election.events import Suspect
from filegrid.election.opinion import FRESH_SECONDS, Opinion, Opinions
from filegrid.election.quorum import Member
from filegrid.errors import GridError, NotPermitted
from filegrid.levels import release_of
from filegrid.model import HEALTH_NODES, Peer
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import gather
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import health_pb2 as wire
from filegrid.runtime import Runtime

MAX_VERDICTS = 5
"""The number of verdicts shown in the status. The health nodes keep more."""

MAX_EVENTS = 1000

EVENTS_SECONDS = 2.0
"""The timeout for fetching a health node's events, after which they are omitted."""

_log = Logger()


@dataclass(frozen=True, slots=True)
class _HealthNode:
    link: Link
    heard_at: float
    probe: wire.Probe


class HealthVerdicts:
    """Handles verdicts that the leader is unfit. A verdict takes effect only if a majority of the
    health nodes have each confirmed it directly to this head.

    :param peers: the configured health nodes.
    :param probed: returns this head's response to a probe, without touching the disk.
    """

    def __init__(
        self,
        runtime: Runtime,
        election_driver: ElectionDriver,
        peers: Sequence[Peer],
        probed: Callable[[], wire.Probed],
    ) -> None:
        self._runtime = runtime
        self._election = election_driver
        self._peers = {peer.name: peer for peer in sorted(peers, key=lambda one: one.name)}
        self._probed = probed
        self._opinions = Opinions(self._peers)
        self._health_nodes: dict[str, _HealthNode] = {}
        self._verdicts = ElectionEventLog(most=MAX_VERDICTS)
        self._acted_on: tuple[Member, int, int] | None = None

    # Probes from the health nodes.

    @answers(HEALTH_NODES, wire.Probe)
    async def probe(self, caller: Caller, request: wire.Probe) -> wire.Probed:
        name, now = caller.peer.name, self._runtime.clock.seconds()
        if name not in self._peers:
            raise NotPermitted(
                "this health node is not in the head's configuration",
                name,
                advice="add it to node.health on every head and health node",
            )
        self._health_nodes[name] = _HealthNode(caller.link, now, request)
        opinion = Opinion.from_wire(request.opinion) if request.HasField("opinion") else None
        self._opinions.hold(name, opinion, now)
        if request.HasField("verdict"):
            self._verdicts.add(request.verdict)
            if request.verdict_stands:
                self._consider(request.verdict, now)
        return self._probed()

    def link_down(self, link: Link) -> None:
        health_node = self._health_nodes.get(link.peer.name)
        if health_node is not None and health_node.link is link:
            del self._health_nodes[link.peer.name]
            self._opinions.hold(link.peer.name, None, self._runtime.clock.seconds())

    def _consider(self, verdict: wire.Event, now: float) -> None:
        """Pass a verdict that the leader is unfit to the election, at most once, if it concerns the
        current leader and epoch and a majority of the health nodes agree.
        """
        leadership = Member(verdict.node, verdict.incarnation), verdict.epoch
        verdict_key = (*leadership, verdict.at_ms)
        if verdict_key == self._acted_on or leadership != (
            self._election.leader,
            self._election.leader_epoch,
        ):
            return
        against = self._opinions.against(*leadership, now)
        if not self._opinions.is_majority(against):
            return
        self._acted_on = verdict_key
        _log.warn(
            "the health nodes declared {leader} unfit to lead epoch {epoch}: {evidence}",
            leader=leadership[0],
            epoch=verdict.epoch,
            evidence="; ".join(f"{name}: {text}" for name, text in against.items()),
        )
        self._election.handle(Suspect(*leadership))

    # Status reporting.

    def members(self) -> list[head_pb2.HealthStatus]:
        """Return the status of every configured health node, reachable or not."""
        now = self._runtime.clock.seconds()
        heard = {
            name: health_node
            for name, health_node in self._health_nodes.items()
            if now - health_node.heard_at <= FRESH_SECONDS
        }
        # A node that was paused may briefly still believe that it is the coordinator.
        claims = [name for name, health_node in heard.items() if health_node.probe.coordinates]
        roles = dict.fromkeys(heard, "member")
        if claims:
            roles[max(claims, key=lambda name: heard[name].heard_at)] = "coordinator"
        return [
            head_pb2.HealthStatus(
                name=name,
                address=str(peer.address),
                role=roles.get(name, "down"),
                release=release_of(heard[name].link.peer_hello) if name in heard else "",
                certificate_expires_ms=heard[name].probe.certificate_expires_ms
                if name in heard
                else 0,
            )
            for name, peer in self._peers.items()
        ]

    @property
    def verdicts(self) -> list[wire.Event]:
        """The health nodes' most recent declarations, received by this head, that a leader is
        unfit.
        """
        return self._verdicts.events

    def certificate_expiries(self) -> list[tuple[str, int]]:
        """Return each health node's name and certificate expiry, in Unix milliseconds."""
        return [
            (name, one.probe.certificate_expires_ms) for name, one in self._health_nodes.items()
        ]

    async def get_events(self, caller: Caller, request: wire.GetEvents) -> wire.Events:
        """Return the election events that the health nodes have recorded, merged with the
        declarations of an unfit leader that this head has received.
        """
        links = [
            health_node.link
            for health_node in self._health_nodes.values()
            if health_node.link.alive
        ]
        responses = [one for one in await gather(_ask(link, request) for link in links) if one]
        merged = [*self.verdicts, *(event for one in responses for event in one.events)]
        # Each node timestamps an election when it notices it, so the earliest is the most accurate.
        merged.sort(key=lambda one: one.at_ms)
        return wire.Events(
            events=ElectionEventLog(merged, most=MAX_EVENTS).events,
            incomplete=len(responses) < len(self._peers),
        )


async def _ask(link: Link, request: wire.GetEvents) -> wire.Events | None:
    try:
        return await link.call(request, wire.Events, timeout_seconds=EVENTS_SECONDS)
    except GridError as error:
        _log.info("could not get the events of {peer}: {error}", peer=link.peer, error=error)
        return None
