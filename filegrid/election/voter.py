"""Voting and following, which every member does whether or not it stands for election.

The rules are those of Raft (Ongaro 2014), extended with a lease (Gray and Cheriton 1989).
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from random import Random

from filegrid.election.ballots import Ballots
from filegrid.election.events import (
    Effect,
    Event,
    Follow,
    Input,
    Received,
    Send,
    StepDown,
    Stored,
    Tick,
)
from filegrid.election.lease import Abstention, Timing
from filegrid.election.messages import (
    Ballot,
    Coordinator,
    LeaseGrant,
    LogPosition,
    Message,
    Renewal,
    Stale,
    Vote,
    VoteRequest,
)
from filegrid.election.quorum import Member, Membership
from filegrid.election.table import FOLLOWING, LEADING, PASSIVE, TABLE, State


@dataclass(frozen=True, slots=True)
class Term:
    epoch: int
    leader: Member
    priority: int


class Voter:
    """The half of :class:`~filegrid.election.bully.Bully` that votes and follows."""

    def __init__(
        self,
        me: Member,
        *,
        priority: int,
        membership: Membership,
        ballot: Ballot,
        log: LogPosition,
        timing: Timing,
        random: Random,
        now: float,
    ) -> None:
        self.me = me
        self.state = FOLLOWING if me in membership.voters else PASSIVE
        self.leader: Member | None = None
        """The current leader, if this member knows of one."""
        self.log = log
        """The end of the durable log. The driver of the state machine keeps it up to date."""
        self._priority = priority
        self._membership = membership
        self._timing = timing
        self._random = random
        self._ballots = Ballots(ballot, timing.lease_seconds)
        self._abstention = Abstention(timing, now, ballot.lease_seconds)
        self._rests_until = -math.inf
        self._term = Term(0, me, 0)  # the latest known term
        self._suspected: tuple[Member, int] | None = None
        self._suspects_until = -math.inf
        self._now = now
        self._sender = me
        self._input: type[Input] = Tick
        self._out: list[Effect] = []

    @property
    def epoch(self) -> int:
        """The highest epoch in which this member has taken part. It never decreases."""
        return self._ballots.epoch

    def accepts_entries_from(self, leader: Member, epoch: int) -> bool:
        """Return whether entries from this leader may be appended and acknowledged.

        Check before writing them and again once they are durable, because a vote cast in between
        forbids the acknowledgement.
        """
        known = self.leader == leader and self._term.epoch == epoch
        return known and self.epoch <= epoch and not self._ballots.storing

    def handle(self, event: Event, now: float) -> tuple[Effect, ...]:
        """Process one election event, and return the actions, such as sending a message or writing
        the ballot, that the caller must perform in order.
        """
        self._now = now
        if isinstance(event, Received):
            assert event.sender != self.me
            self._sender = event.sender
            self._dispatch(event.message)
        else:
            self._dispatch(event)
        effects, self._out = tuple(self._out), []
        return effects

    def _dispatch(self, event: Input) -> None:
        self._input = type(event)
        action = TABLE[self.state, self._input].action
        if action is not None:
            getattr(self, f"_{action}")(event)

    def _become(self, state: State) -> None:
        if state is not self.state:
            assert state in TABLE[self.state, self._input].leads_to, (self.state, self._input)
            self.state = state

    def _send(self, to: Member, message: Message) -> None:
        self._out.append(Send(to, message))

    def _stands_at(self) -> float:
        return max(self._abstention.ends_at() + self._timing.settle_seconds, self._rests_until)

    def _rest(self, seconds: float) -> None:
        """Refrain from standing for election for at least `seconds`."""
        self._rests_until = max(self._rests_until, self._now + seconds)

    # Votes

    def _would_vote(self, epoch: int, log: LogPosition) -> bool:
        """Return whether this member may vote for the sender.

        It never votes twice in an epoch, against a running lease (R5), or for a log that is behind
        its own. Every later leader therefore has all entries that a majority holds.
        """
        return (
            not self._ballots.storing
            and epoch > self.epoch
            and self._abstention.allows(self._sender, epoch, self._now)
            and log >= self.log
        )

    def _vote(self, message: VoteRequest) -> None:
        """Handle a vote request, even if this member does not know that it is a voter.

        A candidate asks only the members that its own log lists as voters (R2), and this member's
        log may not yet contain that configuration entry (Ongaro 2014, 4.1).
        """
        if self._ballots.is_for(self._sender, message.epoch):
            self._send(self._sender, Vote(message.epoch))
        elif message.epoch <= self.epoch:
            self._send(self._sender, Stale(self.epoch))
        elif self._would_vote(message.epoch, message.log):
            self._abstention.released(self._sender, message.epoch - 1)
            if self.state is not PASSIVE:
                self._become(FOLLOWING)
            self.leader = None
            self._rest(self._timing.yield_seconds)
            vote = Send(self._sender, Vote(message.epoch))
            self._out.append(self._ballots.store(Ballot(message.epoch, self._sender), [vote]))

    def _stored(self, event: Stored) -> None:
        self._out += self._ballots.stored(event.ballot)

    # Following

    def _follow(self, message: Coordinator | Renewal) -> None:
        """Accept the sender as the leader and grant it a lease, during which this member votes for
        no other candidate.
        """
        epoch, leader = message.epoch, self._sender
        if epoch < self.epoch:
            self._send(leader, Stale(self.epoch))
            return
        if self._ballots.storing or self._suspects(leader, epoch):
            return
        if self.state is LEADING:
            self._step_down("another member was elected")
        self._become(FOLLOWING)
        effects = self._record_leader(message)
        self._abstention.granted(leader, epoch, self._now)
        grant = LeaseGrant(epoch, message.sequence, self._timing.lease_seconds)
        effects.append(Send(leader, grant))
        if epoch > self.epoch:
            self._out.append(self._ballots.store(Ballot(epoch), effects))
        else:
            self._out += effects

    def _suspects(self, leader: Member, epoch: int) -> bool:
        """Return whether this member is still refusing to renew the lease of a leader that the
        health nodes declared unfit.

        The refusal lasts long enough for the lease to lapse. If it does not lapse, the others found
        the leader fit, and refusing any longer would only leave this member's log behind.
        """
        return self._suspected == (leader, epoch) and self._now < self._suspects_until

    def _record_leader(self, message: Coordinator | Renewal) -> list[Effect]:
        """Record the sender as the leader. Return a :class:`Follow` notification if the leader or
        its epoch has changed.
        """
        term = Term(message.epoch, self._sender, message.priority)
        assert term.epoch != self._term.epoch or term.leader == self._term.leader, (
            "two leaders in one epoch",
            term,
            self._term,
        )
        is_new = self.leader != term.leader or self._term.epoch != term.epoch
        self.leader, self._term = term.leader, term
        return [Follow(term.leader, term.epoch)] if is_new else []

    def _learn(self, message: Coordinator | Renewal) -> None:
        """Follow a leader as a non-voter, without granting a lease (R2)."""
        if message.epoch < self.epoch:
            self._send(self._sender, Stale(self.epoch))
        elif message.epoch >= self._term.epoch:
            self._out += self._record_leader(message)

    def _step_down(self, reason: str) -> None:
        self._become(FOLLOWING)
        self.leader = None
        self._out.append(StepDown(self.epoch, reason))
