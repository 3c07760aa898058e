"""This node among its like, heads or health nodes: the links between them, and who leads.

The rules are :mod:`filegrid.election`'s; here its effects are carried out.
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

ROOM_SECONDS = 1.0
"""After which a vote is written again for which the disk had no room."""

_log = Logger()


class Electorate(Protocol):
    """Who votes, and how far this node has come: for heads, what their log says."""

    @property
    def voters(self) -> frozenset[Member]: ...

    @property
    def position(self) -> LogPosition:
        """The end of what is on stable storage here, never above it; in a cluster without a log
        always the same."""


class Part(Protocol):
    """What a node does with the part that it is given."""

    def lead(self, epoch: int) -> None: ...

    def step_down(self, epoch: int, reason: str) -> None: ...

    def follow(self, leader: Member, epoch: int) -> None: ...

    def hand_over_to(self, target: Member) -> None:
        """A preferred member asks to lead: see that it has all of the log, then let it."""


class Council:
    """Elects, with the other nodes of its role, the one that leads.

    :param part: told what this node is to do.
    :param role: of all members.
    :param others: where the other members listen.
    :param service: what is answered on the links that this node dials; None for nothing.
    :param member_of: who is at the other end of a link, as the electorate names members.
    :param on_fatal: called where a vote cannot be stored: the process must end (R16).
    :ivar leader_epoch: of the last leader that was known here.
    """

    def __init__(
        self,
        runtime: Runtime,
        electorate: Electorate,
        part: Part,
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
        self._part = part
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
        self._serves_until = self._bully.serves_until  # asked with every call; events move it
        self._timer: IDelayedCall | None = None
        self._timer_at = 0.0  # when it goes off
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
        """Dial these members too; those that are known are dialled anyway."""
        self._diallers.learn(addresses)

    # What others ask.

    @property
    def leader(self) -> Member | None:
        return self._bully.leader

    @property
    def leader_address(self) -> str:
        """Where the leader listens; empty where nobody leads, or it is not linked."""
        for dialler in self._diallers:
            if dialler.link is not None and self._member_of(dialler.link) == self.leader:
                return str(dialler.address)
        return ""

    def may_serve(self) -> bool:
        """Whether this node leads and holds the lease, at this very moment (R5)."""
        return self._runtime.clock.seconds() < self._serves_until

    def is_silent(self, member: Member) -> bool:
        """Whether a member hangs, as far as a leader can tell: it grants no lease any more."""
        return self._bully.is_silent(member, self._runtime.clock.seconds())

    def obeys(self, leader: Member, epoch: int) -> bool:
        """Whether entries of this leader may be taken in, and acknowledged."""
        return self._bully.obeys(leader, epoch)

    def link_to(self, member: Member) -> Link | None:
        """The link to a member, where it is up and leads to this very incarnation (R2)."""
        for dialler in self._diallers:
            if dialler.link is not None and self._member_of(dialler.link) == member:
                return dialler.link
        return None

    def linked(self) -> list[tuple[Member, Address]]:
        """The members that can be reached now."""
        return [
            (self._member_of(dialler.link), dialler.address)
            for dialler in self._diallers
            if dialler.link is not None and dialler.link.peer.name != self.me.name
        ]

    def address_of(self, name: str) -> str:
        """Where a member of this name is reached now; empty where none is."""
        for member, address in self.linked():
            if member.name == name:
                return str(address)
        return ""

    def last_address_of(self, name: str) -> str:
        """As :meth:`address_of`, or where it was reached before."""
        found = [str(one.address) for one in self._diallers if one.peer_name == name]
        return self.address_of(name) or (found[0] if found else "")

    # What happens.

    def handle(self, event: Event) -> None:
        if self._stopped:
            return
        self._bully.log = self._electorate.position
        effects = self._bully.handle(event, self._runtime.clock.seconds())
        self._serves_until = self._bully.serves_until
        for effect in effects:
            self._carry_out(effect)
        self._schedule()

    async def receive(
        self, caller: Caller, request: election_pb2.ElectionMessage
    ) -> frame_pb2.Done:
        """A message of another member; who it is, its link has proved."""
        self.handle(Received(self._member_of(caller.link), from_wire(request)))
        return frame_pb2.Done()

    def hand_over(self, target: Member | None) -> None:
        """Stop leading, for `target` to lead instead; None: for whichever is best."""
        self.handle(HandOver(target))

    def tell(self, message: Message) -> None:
        """Something beside the election, to every member that can be reached."""
        for dialler in self._diallers:
            if dialler.link is not None:
                self._say(dialler.link, message)

    def log_moved(self) -> None:
        """The log has grown or shrunk, or says something else of who votes."""
        self._bully.log = self._electorate.position
        if self._electorate.voters is not self._configured.voters:
            self._configure()

    def admit(self, learners: Iterable[Member]) -> None:
        """Tell these who leads too, though they have no vote yet."""
        self._learners = frozenset(learners)
        self._configure()

    def _configure(self) -> None:
        membership = Membership(self._electorate.voters, self._learners - self._electorate.voters)
        is_news, self._configured = membership != self._configured, membership
        if is_news:
            self.handle(Configure(membership))
        else:
            self._schedule()

    def _schedule(self) -> None:
        wake_at = self._bully.wake_at
        if self._timer is not None and self._timer.active():
            if wake_at == self._timer_at and not self._stopped:
                return  # as mostly: the log grows all the time
            self._timer.cancel()
        self._timer = None
        if not self._stopped and wake_at != float("inf"):
            self._timer_at = wake_at
            left = max(0.0, wake_at - self._runtime.clock.seconds())
            self._timer = self._runtime.clock.callLater(left, self.handle, Tick())

    def _carry_out(self, effect: Effect) -> None:
        if isinstance(effect, Send):
            self._send(effect)
        elif isinstance(effect, Store):
            self._store(effect.ballot)
        elif isinstance(effect, Lead):
            self.leader_epoch = effect.epoch
            _log.info("{me} is elected for epoch {epoch}", me=self.me, epoch=effect.epoch)
            self._part.lead(effect.epoch)
        elif isinstance(effect, StepDown):
            _log.info(
                "{me} leads epoch {epoch} no more: {reason}",
                me=self.me,
                epoch=effect.epoch,
                reason=effect.reason,
            )
            self._part.step_down(effect.epoch, effect.reason)
        elif isinstance(effect, Follow):
            self.leader_epoch = effect.epoch
            self._part.follow(effect.leader, effect.epoch)
        elif isinstance(effect, Transfer):
            self._part.hand_over_to(effect.target)

    def _send(self, effect: Send) -> None:
        link = self.link_to(effect.to)
        if link is not None:
            self._say(link, to_wire(effect.message))
        elif isinstance(effect.message, Election):
            # Told once all that came out with it is carried out.
            self._runtime.clock.callLater(0, self.handle, Unreachable(effect.to))

    def _say(self, link: Link, message: Message) -> None:
        """Messages may be lost: nobody waits for one who reads nothing."""
        if not link.gate.closed:
            link.tell(message)

    def _store(self, ballot: Ballot, is_first: bool = True) -> None:
        storing = self._ballot_lane.run(self._ballots.write, ballot)
        storing.addCallbacks(
            lambda _: self.handle(Stored(ballot)), self._not_stored, errbackArgs=(ballot, is_first)
        )

    def _not_stored(self, failure: object, ballot: Ballot, is_first: bool) -> None:
        error = getattr(failure, "value", None)
        if isinstance(error, (Busy, NoSpace)):  # no other is taken up before this one is stored
            if is_first:
                _log.warn("{me} cannot vote yet: {error}", me=self.me, error=error)
            if not self._stopped:
                seconds = error.retry_after_seconds if isinstance(error, Busy) else ROOM_SECONDS
                self._runtime.clock.callLater(seconds, self._store, ballot, False)
            return
        if not isinstance(error, GridError):
            error = Unavailable(f"the vote was not stored: {error!r}")
        self._on_fatal(error)


def incarnate(link: Link) -> Member:
    """Who is at the other end, in the incarnation that it said (R2)."""
    assert link.peer_hello is not None
    return Member(link.peer.name, link.peer_hello.incarnation)
