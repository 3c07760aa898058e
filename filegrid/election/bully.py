"""One member's election state machine: the Bully algorithm, made safe with quorums and leases.

Among the members that can reach each other, the one with the highest
:class:`~filegrid.election.messages.Rank` should lead. It leads only after a majority of all voters
has elected it for a new epoch, and serves only while a majority grants it a lease. The ranking
comes from the Bully algorithm (Garcia-Molina 1982) and ensures progress. The voting follows Raft
(Ongaro 2014) and ensures safety. ``docs/election.md`` gives the argument.

This module does no I/O and reads no clock: events go in with the member's local time, and effects
come out. The transition table maps each state and input to a method.
"""

from __future__ import annotations

import math
from random import Random

from filegrid.election.events import (
    Claim,
    Configure,
    Effect,
    Event,
    HandOver,
    Lead,
    Send,
    Stored,
    Suspect,
    Tick,
    Transfer,
    Unreachable,
)
from filegrid.election.lease import LeaderLease, Timing
from filegrid.election.messages import (
    Answer,
    Ballot,
    Coordinator,
    Election,
    LeaseGrant,
    LogPosition,
    Message,
    PreVote,
    Rank,
    Release,
    Renewal,
    Stale,
    TransferLeadership,
    Vote,
    VoteRequest,
)
from filegrid.election.quorum import Member, Membership
from filegrid.election.round import Round
from filegrid.election.table import CANDIDATE, DEFERRING, FOLLOWING, LEADING, PASSIVE, STANDING
from filegrid.election.voter import Term, Voter

SILENT_LEASES = 5
"""The number of lease periods after which a member that has not renewed the leader's lease counts
as down, even if it is connected.
"""


class Bully(Voter):
    """The election state of one member for the life of its process.

    :param me: this member, with the incarnation of its data folder.
    :param priority: breaks ties between members with equal logs; higher wins.
    :param membership: the newest configuration in its log.
    :param ballot: the last stored ballot, which has epoch 0 in a new data folder.
    :param log: the end of its log, which is constant in a cluster without a log.
    :param now: the time on a monotonic clock that keeps running during suspend.
    """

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
        super().__init__(
            me,
            priority=priority,
            membership=membership,
            ballot=ballot,
            log=log,
            timing=timing,
            random=random,
            now=now,
        )
        self._heard_epoch = 0  # the highest epoch in any Stale reply
        self._round = Round(me, 0, now)
        self._announced_log = log  # the end of its log in its latest pre-vote
        self._resigned: tuple[Member, int] | None = None  # a leader that left, and its epoch
        self._hold = LeaderLease(timing, now)

    # Queries

    def may_serve(self, now: float) -> bool:
        """Return whether this member is the leader and holds the lease, which is exclusive (R5).

        Call this with a fresh `now` after reading the data for a response, and respond only if it
        returns true.
        """
        return now < self.serves_until

    def is_silent(self, member: Member, now: float) -> bool:
        """Return whether `member` has not renewed this leader's lease for `SILENT_LEASES` lease
        periods.
        """
        return self._hold.silent_seconds(member, now) > SILENT_LEASES * self._timing.lease_seconds

    @property
    def serves_until(self) -> float:
        """The time at which this member's lease ends, or minus infinity if it is not the leader."""
        if self.state is not LEADING:
            return -math.inf
        return self._hold.until(self.me, self._membership)

    @property
    def wake_at(self) -> float:
        """The time at which the next :class:`Tick` is due, or infinity if none is needed."""
        if self.state is LEADING:
            return min(self._hold.renew_at, self._lapses_at())
        if self.state is PASSIVE or self._ballots.storing:
            return math.inf
        return self._stands_at() if self.state is FOLLOWING else self._round.closes_at

    def handle(self, event: Event, now: float) -> tuple[Effect, ...]:
        self._now = now
        if self.state is LEADING and now >= self._lapses_at():
            self._dispatch(Tick())  # a leader that was paused must first step down
        return super().handle(event, now)

    # Standing for election

    def _rank(self) -> Rank:
        return Rank(self.log, self._priority, self.me.name)

    def _to_voters(self, message: Message) -> list[Effect]:
        return [Send(member, message) for member in self._membership.voters_besides(self.me)]

    def _rise(self, _: Tick) -> None:
        if not self._ballots.storing and self._now >= self._stands_at():
            self._stand()

    def _stand(self, *, insists: bool = False) -> None:
        """Start a pre-vote, which asks the voters whether they would elect this member. It raises
        no epoch, so a partitioned member disrupts nothing (R6).
        """
        self._become(STANDING)
        self.leader = None
        epoch = max(self.epoch, self._heard_epoch, self.log.epoch) + 1
        closes_at = self._now + self._timing.reply_seconds
        self._round = Round(self.me, epoch, closes_at, insists=insists)
        self._announced_log = self.log
        if self._resigned is not None and self._resigned[1] == self.epoch:
            self._round.missed(self._resigned[0])  # it may be shutting down, so do not wait for it
        self._out += self._to_voters(Election(epoch, self.log, self._priority))

    def _consider(self, message: Election) -> None:
        """Reply to a pre-vote request. Ask the sender to wait if this member outranks it, and
        report whether this member would vote for it.
        """
        if message.epoch <= self.epoch:
            self._send(self._sender, Stale(self.epoch))
        is_below = Rank(message.log, message.priority, self._sender.name) < self._rank()
        wait_seconds = self._stands_at() - self._now
        is_able = (
            self.state is not PASSIVE
            and not self._ballots.storing
            and wait_seconds <= self._timing.spread_seconds
        )
        backs = self._would_vote(message.epoch, message.log)
        if is_below and is_able:
            self._send(self._sender, Answer(message.epoch, backs))
        elif backs:
            self._send(self._sender, PreVote(message.epoch))
        if is_below and is_able and wait_seconds <= 0 and self.state is FOLLOWING:
            self._stand()

    def _defer(self, message: Answer) -> None:
        """Wait for a member that outranks this one to be elected, but only once, so that it cannot
        block elections (R6).
        """
        if message.epoch != self._round.epoch or self._sender not in self._membership.voters:
            return
        if self._round.insists:
            if message.backs:
                self._round.backed(self._sender)
                self._run_if_complete()
        elif self.log > self._announced_log:
            # The sender compared an outdated rank. If the last leader's final entries have just
            # been synced on both members, each would otherwise wait for the other.
            self._stand()
        else:
            self._become(DEFERRING)
            self._round.closes_at = self._now + self._timing.defer_seconds

    def _insist(self, _: Tick) -> None:
        if self._now >= self._round.closes_at:
            self._stand(insists=True)

    def _back(self, message: PreVote) -> None:
        if message.epoch == self._round.epoch:
            self._round.backed(self._sender)
            self._run_if_complete()

    def _miss(self, event: Unreachable) -> None:
        """Stop waiting for an unreachable member, so that a dead leader does not delay failover."""
        self._round.missed(event.member)
        self._run_if_complete()

    def _run_if_complete(self) -> None:
        if self._round.is_complete(self._membership):
            self._run_if_backed()

    def _close_round(self, _: Tick) -> None:
        if self._now >= self._round.closes_at:
            self._run_if_backed()
            if self.state is STANDING:
                self._retreat()

    def _run_if_backed(self) -> None:
        if self._round.has_majority_support(self._membership):
            self._become(CANDIDATE)
            epoch = self._round.epoch
            # the timer starts once our vote is stored
            self._round = Round(self.me, epoch, math.inf)
            requests = self._to_voters(VoteRequest(epoch, self.log))
            self._out.append(self._ballots.store(Ballot(epoch, self.me), requests))

    def _give_up(self, _: Tick) -> None:
        if self._now >= self._round.closes_at:
            self._retreat()

    def _retreat(self) -> None:
        """Back off for a random time, so that a split vote is unlikely to repeat."""
        self._become(FOLLOWING)
        self._rest(self._timing.reply_seconds * self._random.uniform(0.5, 2))

    def _count(self, message: Vote) -> None:
        if message.epoch == self._round.epoch:
            self._round.backed(self._sender)
            self._lead_if_elected()

    def _stored(self, event: Stored) -> None:
        super()._stored(event)
        if self.state is CANDIDATE:
            self._round.closes_at = self._now + self._timing.reply_seconds
            self._lead_if_elected()

    def _lead_if_elected(self) -> None:
        if self._round.has_majority_support(self._membership) and not self._ballots.storing:
            self._become(LEADING)
            self.leader = self.me
            self._term = Term(self.epoch, self.me, self._priority)
            self._hold = LeaderLease(self._timing, self._now)
            self._out.append(Lead(self.epoch))
            self._renew(Coordinator)

    # Leading

    def _lapses_at(self) -> float:
        return self._hold.lapses_at(self.me, self._membership)

    def _renew(self, kind: type[Coordinator | Renewal]) -> None:
        message = kind(self.epoch, self._hold.renew(self._now), self._priority)
        for member in self._membership.besides(self.me):
            self._send(member, message)

    def _extend(self, message: LeaseGrant) -> None:
        if message.epoch == self.epoch:
            self._hold.granted(self._sender, message.sequence, message.lease_seconds)

    def _lead_on(self, _: Tick) -> None:
        if self._now >= self._lapses_at():
            self._step_down("a majority did not renew its lease")
        elif self._now >= self._hold.renew_at:
            self._renew(Renewal)

    def _overtaken(self, message: Stale) -> None:
        """Record that another member has reached a later epoch. If this member is the leader, it
        steps down and later runs for election in a higher epoch.
        """
        if self._sender in self._membership.besides(self.me):
            self._heard_epoch = max(self._heard_epoch, message.epoch)
            if self.state is LEADING and message.epoch > self.epoch:
                self._step_down("another member has reached a later epoch")

    def _release(self, reason: str, target: Member | None = None) -> None:
        """Step down and release the lease, so that others need not wait for it to expire (R6)."""
        self._step_down(reason)
        for member in self._membership.besides(self.me):
            self._send(member, Release(self.epoch, target))

    def _asked(self, message: TransferLeadership) -> None:
        is_preferred = message.priority > self._priority
        if message.epoch == self.epoch and is_preferred and self._sender in self._membership.voters:
            self._out.append(Transfer(self._sender))

    def _hand_over(self, event: HandOver) -> None:
        self._release("it transferred leadership", event.target)
        self._rest(self._timing.yield_seconds)

    # Following another leader

    def _suspect(self, event: Suspect) -> None:
        """Handle the health nodes' verdict that a leader is unfit: step down if this member is that
        leader, or else stop renewing its lease for a while. Ignore a verdict about an earlier epoch
        (R6).
        """
        if event.epoch < self.epoch:
            return
        self._suspected = (event.leader, event.epoch)
        self._suspects_until = self._now + self._timing.rest_seconds
        if self.state is LEADING and self._suspected == (self.me, self.epoch):
            self._release("a majority of the health nodes declared it unfit")
            self._rest(self._timing.rest_seconds)

    def _released(self, message: Release) -> None:
        """Handle the leader's release of its lease. The successor that it names runs for election
        at once, and the other members wait.
        """
        if message.epoch != self.epoch or self._ballots.storing:
            return
        self._abstention.released(self._sender, message.epoch)
        if self.state is FOLLOWING and self.leader == self._sender:
            self.leader = None
            if message.target == self.me:
                # Cancel any backoff from having just yielded to that leader.
                self._rests_until = self._now
                if self._now >= self._stands_at():
                    self._stand(insists=True)
            elif message.target is not None:
                self._rest(self._timing.yield_seconds)
            else:
                self._resigned = self._sender, message.epoch

    def _claim(self, _: Claim) -> None:
        if self.leader is not None and self._term.priority < self._priority:
            self._send(self.leader, TransferLeadership(self.epoch, self._priority))

    def _configure(self, event: Configure) -> None:
        self._membership = event.membership
        has_vote = self.me in event.membership.voters
        if has_vote and self.state is PASSIVE:
            self._become(FOLLOWING)
            self.leader = None  # a voter follows only after storing the leader's epoch
            self._rest(self._timing.lease_seconds)  # its leader will be in contact shortly
        elif not has_vote and self.state is not PASSIVE:
            if self.state is LEADING:
                self._release("it is no longer a voter")
            self._become(PASSIVE)
