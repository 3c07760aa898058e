"""Run the leader election among the heads or the health nodes, over real links.

The rules are a state machine without I/O, in :mod:`filegrid.election`. This module performs the
actions that it requests: sending messages, writing votes to disk and announcing role changes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Protocol

from google.protobuf.message import Message
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from filegrid.election.bully import Bully
from filegrid.election.codec import from_wire, to_wire
from filegrid.election.events import (
    Configure,
    Effect,
    Event,
    Follow,
    HandOver,
    Lead,
    Received,
    Send,
    StepDown,
    Store,
    Stored,
    Tick,
    Transfer,
    Unreachable,
)
from filegrid.election.lease import Timing
from filegrid.election.messages import Ballot, Election, LogPosition
from filegrid.election.quorum import Member, Membership
from filegrid.errors import Busy, GridError, NoSpace, Unavailable
from filegrid.model import Address, Role
from filegrid.net.rpc.calls import Caller, Service
from filegrid.net.rpc.dial import Dialler, Diallers
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import election_pb2, frame_pb2
from filegrid.runtime import Runtime
from filegrid.storage.ballot_file import BallotFile

NO_SPACE_RETRY_SECONDS = 1.0
"""The delay before retrying a vote that could not be stored because the disk was full."""

_log = Logger()


class Electorate(Protocol):
    """The election's view of the voting members and of this node's last log entry. On a head, both
    come from the replicated log.
    """

    @property
    def voters(self) -> frozenset[Member]: ...

    @property
    def position(self) -> LogPosition:
        """The position of the last log entry that this node has synced to disk. It is constant on a
        node without a log.
        """


class ElectionListener(Protocol):
    """The callbacks through which a node learns its role in the election."""

    def lead(self, epoch: int) -> None: ...

    def step_down(self, epoch: int, reason: str) -> None: ...

    def follow(self, leader: Member, epoch: int) -> None: ...

    def hand_over_to(self, target: Member) -> None:
        """Bring the log of `target`, which is preferred as leader over this node, up to date, then
        hand leadership over to it.
        """


class ElectionDriver:
    """Elects a leader together with the other nodes of the same role.

    :param part: notified when this node must lead, follow or step down.
    :param role: the role of all members.
    :param others: the addresses of the other members.
    :param service: handles requests on the links that this node dials, or None.
    :param member_of: returns the member at the other end of a link.
    :param on_fatal: called if a vote cannot be stored. The process must then exit (R16).
    :ivar leader_epoch: the epoch of the last leader known to this node.
    """

    def __init__(
        self,
        runtime: Runtime,
        electorate: Electorate,
        part: ElectionListener,
        *,
        me: Member,
        role: Role,
        others: Iterable[Address],
        member_of: Callable[[Link], Member],
        hello: Callable[[], frame_pb2.Hello],
        service: Service | None = None,
        ballots: BallotFile,
        ballot: Ballot,
        timing: Timing,
        priority: int,
        on_fatal: Callable[[GridError], None],
    ) -> None:
        self.me = me
        self.leader_epoch = 0
        self._runtime = runtime
        self._electorate = electorate
        self._member_of = member_of
        self._listener = part
        self._ballots = ballots
        self._ballot_lane = runtime.threads.lane("ballot")
        self._on_fatal = on_fatal
        dialler = partial(Dialler, runtime, role=role, hello=hello, service=service)
        self._diallers = Diallers(dialler, others)
        self._learners: frozenset[Member] = frozenset()
        self._bully = Bully(
            me,
            priority=priority,
            membership=Membership(electorate.voters),
            ballot=ballot,
            log=electorate.position,
            timing=timing,
            random=runtime.random,
            now=runtime.clock.seconds(),
        )
        self._configured = Membership(electorate.voters)
        self._serves_until = self._bully.serves_until  # cached: every request checks it
        self._timer: IDelayedCall | None = None
        self._timer_at = 0.0  # when the timer fires
        self._stopped = False

    def start(self) -> None:
        self._diallers.start()
        self._bully.log = self._electorate.position
        self._configure()

    async def stop(self) -> None:
        self._stopped = True
        if self._timer is not None and self._timer.active():
            self._timer.cancel()
        await self._diallers.stop()

    def learn(self, addresses: Iterable[Address]) -> None:
        """Also connect to the election members at these addresses. Known addresses are ignored."""
        self._diallers.learn(addresses)

    # Queries.

    @property
    def leader(self) -> Member | None:
        return self._bully.leader

    @property
    def leader_address(self) -> str:
        """The leader's address, or an empty string if there is no leader or no link to it."""
        for dialler in self._diallers:
            if dialler.link is not None and self._member_of(dialler.link) == self.leader:
                return str(dialler.address)
        return ""

    def may_serve(self) -> bool:
        """Return whether this node is the leader and its leader lease has not expired, so that no
        other node can be serving as leader (R5).
        """
        return self._runtime.clock.seconds() < self._serves_until

    def is_silent(self, member: Member) -> bool:
        """Return whether a member has stopped renewing this leader's lease, which suggests that it
        hangs.
        """
        return self._bully.is_silent(member, self._runtime.clock.seconds())

    def accepts_entries_from(self, leader: Member, epoch: int) -> bool:
        """Return whether this node may accept and acknowledge log entries from `leader` in
        `epoch`.
        """
        return self._bully.accepts_entries_from(leader, epoch)

    def link_to(self, member: Member) -> Link | None:
        """Return the connection to a member, or None if it is down. A node with the same name but a
        new data folder (another incarnation) does not match (R2).
        """
        for dialler in self._diallers:
            if dialler.link is not None and self._member_of(dialler.link) == member:
                return dialler.link
        return None

    def linked(self) -> list[tuple[Member, Address]]:
        """Return the members that are currently reachable, with their addresses."""
        return [
            (self._member_of(dialler.link), dialler.address)
            for dialler in self._diallers
            if dialler.link is not None and dialler.link.peer.name != self.me.name
        ]

    def address_of(self, name: str) -> str:
        """Return the address of a connected member, or an empty string."""
        for member, address in self.linked():
            if member.name == name:
                return str(address)
        return ""

    def last_address_of(self, name: str) -> str:
        """Return a member's current or last known address, or an empty string."""
        found = [str(one.address) for one in self._diallers if one.peer_name == name]
        return self.address_of(name) or (found[0] if found else "")

    # Events.

    def handle(self, event: Event) -> None:
        if self._stopped:
            return
        self._bully.log = self._electorate.position
        effects = self._bully.handle(event, self._runtime.clock.seconds())
        self._serves_until = self._bully.serves_until
        for effect in effects:
            self._execute(effect)
        self._schedule()

    async def receive(
        self, caller: Caller, request: election_pb2.ElectionMessage
    ) -> frame_pb2.Done:
        """Handle an election message from the member that the link has authenticated."""
        self.handle(Received(self._member_of(caller.link), from_wire(request)))
        return frame_pb2.Done()

    def hand_over(self, target: Member | None) -> None:
        """Hand leadership over to `target`, or to the best candidate if it is None."""
        self.handle(HandOver(target))

    def tell(self, message: Message) -> None:
        """Send a one-way message that is not part of the election to every reachable member."""
        for dialler in self._diallers:
            if dialler.link is not None:
                self._send_or_drop(dialler.link, message)

    def log_moved(self) -> None:
        """Update the election after the log has grown, shrunk or changed the set of voters."""
        self._bully.log = self._electorate.position
        if self._electorate.voters is not self._configured.voters:
            self._configure()

    def admit(self, learners: Iterable[Member]) -> None:
        """Set the non-voting members (learners) to which the leader announces itself, in addition
        to the voters.
        """
        self._learners = frozenset(learners)
        self._configure()

    def _configure(self) -> None:
        membership = Membership(self._electorate.voters, self._learners - self._electorate.voters)
        changed, self._configured = membership != self._configured, membership
        if changed:
            self.handle(Configure(membership))
        else:
            self._schedule()

    def _schedule(self) -> None:
        wake_at = self._bully.wake_at
        if self._timer is not None and self._timer.active():
            if wake_at == self._timer_at and not self._stopped:
                return  # the common case, since every log append gets here
            self._timer.cancel()
        self._timer = None
        if not self._stopped and wake_at != float("inf"):
            self._timer_at = wake_at
            left = max(0.0, wake_at - self._runtime.clock.seconds())
            self._timer = self._runtime.clock.callLater(left, self.handle, Tick())

    def _execute(self, effect: Effect) -> None:
        if isinstance(effect, Send):
            self._send(effect)
        elif isinstance(effect, Store):
            self._store(effect.ballot)
        elif isinstance(effect, Lead):
            self.leader_epoch = effect.epoch
            _log.info("{me} was elected leader for epoch {epoch}", me=self.me, epoch=effect.epoch)
            self._listener.lead(effect.epoch)
        elif isinstance(effect, StepDown):
            _log.info(
                "{me} stepped down as leader of epoch {epoch}: {reason}",
                me=self.me,
                epoch=effect.epoch,
                reason=effect.reason,
            )
            self._listener.step_down(effect.epoch, effect.reason)
        elif isinstance(effect, Follow):
            self.leader_epoch = effect.epoch
            self._listener.follow(effect.leader, effect.epoch)
        elif isinstance(effect, Transfer):
            self._listener.hand_over_to(effect.target)

    def _send(self, effect: Send) -> None:
        link = self.link_to(effect.to)
        if link is not None:
            self._send_or_drop(link, to_wire(effect.message))
        elif isinstance(effect.message, Election):
            # Deliver the event after the remaining effects of this step have run.
            self._runtime.clock.callLater(0, self.handle, Unreachable(effect.to))

    def _send_or_drop(self, link: Link, message: Message) -> None:
        """Send a message, or drop it if the link is congested. The election tolerates loss."""
        if not link.gate.closed:
            link.tell(message)

    def _store(self, ballot: Ballot, is_first: bool = True) -> None:
        storing = self._ballot_lane.run(self._ballots.write, ballot)
        storing.addCallbacks(
            lambda _: self.handle(Stored(ballot)), self._not_stored, errbackArgs=(ballot, is_first)
        )

    def _not_stored(self, failure: object, ballot: Ballot, is_first: bool) -> None:
        error = getattr(failure, "value", None)
        if isinstance(error, (Busy, NoSpace)):  # no later vote is cast until this one is stored
            if is_first:
                _log.warn(
                    "{me} cannot store its vote (will retry): {error}", me=self.me, error=error
                )
            if not self._stopped:
                seconds = (
                    error.retry_after_seconds if isinstance(error, Busy) else NO_SPACE_RETRY_SECONDS
                )
                self._runtime.clock.callLater(seconds, self._store, ballot, False)
            return
        if not isinstance(error, GridError):
            error = Unavailable(f"could not store the vote: {error!r}")
        self._on_fatal(error)


def peer_member(link: Link) -> Member:
    """Return the election member at the other end of a connection: its name and its incarnation, an
    id that changes if its data folder is recreated (R2).
    """
    assert link.peer_hello is not None
    return Member(link.peer.name, link.peer_hello.incarnation)
