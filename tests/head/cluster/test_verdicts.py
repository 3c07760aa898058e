"""Tests for how a head counts the opinions of health nodes and acts on their verdicts."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.events import Suspect
from filegrid.election.opinion import FRESH_SECONDS
from filegrid.election.quorum import Member
from filegrid.errors import NotPermitted
from filegrid.head.cluster.verdicts import MAX_VERDICTS, HealthVerdicts
from filegrid.model import Address, Identity, Peer, Role
from filegrid.protocol.wire import health_pb2 as wire

PEERS = [Peer(f"health-{number}", Address(f"h{number}", 7000)) for number in (1, 2, 3)]
A, B = Member("head-1", b"i"), Member("head-2", b"i")


class VerdictsCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.suspected: list[Suspect] = []
        self.election_driver = SimpleNamespace(
            leader=A, leader_epoch=5, handle=self.suspected.append
        )
        self.verdicts = HealthVerdicts(
            cast(Any, SimpleNamespace(clock=self.clock)),
            cast(Any, self.election_driver),
            PEERS,
            lambda: wire.Probed(leader=A.name, epoch=5),
        )
        self.links: dict[str, Any] = {}

    def probe(
        self,
        number: int,
        evidence: str = "",
        *,
        leader: Member = A,
        epoch: int = 5,
        verdict: wire.Event | None = None,
        stands: bool = True,
        coordinates: bool = False,
    ) -> None:
        """Advance the clock slightly and deliver a probe from health node `number`."""
        self.clock.advance(0.01)
        name = f"health-{number}"
        peer = Identity("grid", Role.HEALTH, name)
        link = self.links.setdefault(name, SimpleNamespace(peer=peer, alive=True, peer_hello=None))
        opinion = wire.Opinion(
            leader=leader.name, incarnation=leader.incarnation, epoch=epoch, evidence=evidence
        )
        request = wire.Probe(
            opinion=opinion, verdict=verdict, verdict_stands=stands, coordinates=coordinates
        )
        caller = cast(Any, SimpleNamespace(peer=peer, link=link))
        answer = self.successResultOf(Deferred.fromCoroutine(self.verdicts.probe(caller, request)))
        self.assertEqual(answer.epoch, 5)

    def roles(self) -> list[str]:
        return [member.role for member in self.verdicts.members()]


def verdict_on(leader: Member = A, epoch: int = 5, at_ms: int = 1) -> wire.Event:
    return wire.Event(
        kind=wire.Event.KIND_VERDICT,
        node=leader.name,
        incarnation=leader.incarnation,
        epoch=epoch,
        at_ms=at_ms,
    )


class Verdicts(VerdictsCase):
    def test_majority_verdict(self) -> None:
        """A verdict backed by a majority of opinions marks the leader as suspect, once."""
        self.probe(1, "silent")
        self.probe(2, "silent", verdict=verdict_on())
        self.assertEqual(self.suspected, [Suspect(A, 5)])
        self.probe(3, "silent", verdict=verdict_on())
        self.assertEqual(len(self.suspected), 1)

    def test_second_verdict(self) -> None:
        """If the leader survives one verdict, the head also acts on a later one."""
        self.probe(1, "silent")
        self.probe(2, "silent", verdict=verdict_on())
        self.probe(2, "silent", verdict=verdict_on(at_ms=2))
        self.assertEqual(self.suspected, [Suspect(A, 5)] * 2)

    def test_verdict_came_first(self) -> None:
        """A verdict that precedes the opinions takes effect when it is repeated after them."""
        self.probe(1, "silent", verdict=verdict_on())
        self.assertEqual(self.suspected, [])
        self.probe(2, "silent")
        self.assertEqual(self.suspected, [])
        self.probe(1, "silent", verdict=verdict_on())
        self.assertEqual(self.suspected, [Suspect(A, 5)])

    def test_opinions_alone(self) -> None:
        """Opinions without a verdict have no effect, because the coordinator damps flapping."""
        for number in (1, 2, 3):
            self.probe(number, "silent")
        self.assertEqual(self.suspected, [])

    def test_forged(self) -> None:
        """A verdict backed only by its sender is ignored, whatever evidence it cites from other
        nodes.
        """
        forged = verdict_on()
        for number in (1, 2, 3):
            forged.evidence.add(health_node=f"health-{number}", text="silent")
        self.probe(2)
        self.probe(3)
        for _ in range(10):
            self.probe(1, "silent", verdict=forged)
        self.assertEqual(self.suspected, [])

    def test_other_leadership(self) -> None:
        """A verdict about an older epoch, another head or another incarnation is stale."""
        for leader, epoch in ((A, 4), (B, 5), (Member("head-1", b"j"), 5)):
            for number in (1, 2, 3):
                verdict = verdict_on(leader, epoch)
                self.probe(number, "silent", leader=leader, epoch=epoch, verdict=verdict)
        self.assertEqual(self.suspected, [])

    def test_withdrawn_verdict(self) -> None:
        """A verdict that no longer stands is displayed but not acted on."""
        for number in (1, 2, 3):
            self.probe(number, "silent", verdict=verdict_on(), stands=False)
        self.assertEqual((self.suspected, self.verdicts.verdicts), ([], [verdict_on()]))

    def test_stale_opinions(self) -> None:
        """An opinion does not count once it has expired or its sender's link has been lost."""
        self.probe(1, "silent")
        self.clock.advance(FRESH_SECONDS + 0.1)
        self.probe(2, "silent", verdict=verdict_on())
        self.verdicts.link_down(self.links["health-2"])
        self.probe(3, "silent", verdict=verdict_on())
        self.assertEqual(self.suspected, [])

    def test_unknown_health_node(self) -> None:
        """A probe from a health node that is not configured is rejected."""
        peer = Identity("grid", Role.HEALTH, "health-4")
        caller = cast(Any, SimpleNamespace(peer=peer, link=None))
        refused = Deferred.fromCoroutine(self.verdicts.probe(caller, wire.Probe()))
        self.failureResultOf(refused, NotPermitted)
        self.assertEqual(self.roles(), ["down"] * 3)

    def test_recent_verdicts(self) -> None:
        """The most recent verdicts are listed, newest last."""
        for number in range(10):
            self.probe(1, verdict=verdict_on(epoch=number, at_ms=number))
        shown = [verdict.epoch for verdict in self.verdicts.verdicts]
        self.assertEqual(shown, list(range(10))[-MAX_VERDICTS:])


class Members(VerdictsCase):
    def test_roles(self) -> None:
        """Each health node is shown with its role, or as down if it is silent or disconnected."""
        self.assertEqual(self.roles(), ["down"] * 3)
        self.probe(1)
        self.probe(3, coordinates=True)
        self.assertEqual(self.roles(), ["member", "down", "coordinator"])
        self.assertEqual(self.verdicts.members()[1].address, "h2:7000")
        self.verdicts.link_down(self.links["health-1"])
        self.clock.advance(FRESH_SECONDS)
        self.assertEqual(self.roles(), ["down", "down", "coordinator"])
        self.clock.advance(0.1)
        self.assertEqual(self.roles(), ["down"] * 3)

    def test_one_coordinator(self) -> None:
        """When a new coordinator appears, the previous one is shown as an ordinary member."""
        self.probe(1, coordinates=True)
        self.probe(2, coordinates=True)
        self.assertEqual(self.roles(), ["member", "coordinator", "down"])
