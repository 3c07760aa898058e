"""The leader lease, as timed by the leader and by the members that grant it (R5).

Safety rests on one assumption: over any interval, no member's clock advances more than
`clock_rate_bound` times as much as another's. Clocks need not agree on the time. They must keep
running during suspend (CLOCK_BOOTTIME), and may be read late.

A leader counts `lease_seconds` from just before it sends a renewal. A grantor abstains from voting
for `lease_seconds * clock_rate_bound` from when it receives that renewal. By the bound, the
leader's lease always ends first. If the two have different settings, the shorter applies. See Gray
and Cheriton, "Leases", SOSP 1989.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

from filegrid.election.quorum import Member, Membership

CLOCK_RATE_BOUND = 1.1
"""The assumed maximum ratio between the rates of two members' clocks. The margin is 100 times the
drift of a quartz clock, and 10 times the slew of a time daemon.
"""


RENEWALS = 4
"""The number of renewals per lease period."""

MIN_REPLY_SECONDS = 0.2
"""The minimum reply timeout. A vote must be synced first, which can take this long on a busy
disk.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Timing:
    """The election's timeouts in seconds of the local clock, all derived from two parameters.

    :param lease_seconds: how long a leader may serve after sending a renewal that a majority
        granted.
    :param clock_rate_bound: the largest ratio between two members' clock rates; at least 1.
    """

    lease_seconds: float
    clock_rate_bound: float = CLOCK_RATE_BOUND

    @property
    def grant_seconds(self) -> float:
        """How long a member abstains from voting after it grants a lease, and after it starts."""
        return self.lease_seconds * self.clock_rate_bound

    @property
    def renew_seconds(self) -> float:
        """The interval between the leader's lease renewals, which allows three in a row to be
        lost.
        """
        return self.lease_seconds / RENEWALS

    @property
    def reply_seconds(self) -> float:
        """The normal time allowed for an election request, the recipient's disk write and its
        reply.
        """
        return max(self.lease_seconds / 8, MIN_REPLY_SECONDS)

    @property
    def settle_seconds(self) -> float:
        """The delay between the expiry of this member's lease grant and its running for election.

        Renewals go to all members at once, so their grants expire at nearly the same time. A member
        that ran the moment its own grant expired would find the others still bound by theirs, and
        would have to retry.
        """
        return self.lease_seconds / 40

    @property
    def spread_seconds(self) -> float:
        """The longest time by which other members' lease grants to a failed leader can outlast this
        member's grant.

        They may have started one renewal later, and may run on slower clocks.
        """
        slower = self.grant_seconds * (self.clock_rate_bound - 1)
        return self.renew_seconds * self.clock_rate_bound + slower + self.settle_seconds

    @property
    def defer_seconds(self) -> float:
        """How long a candidate waits for a higher-ranked member that has answered its pre-vote
        request to win the election instead (R6).

        That allows for the member's lease grant to the old leader to end, and for its election and
        announcement.
        """
        return self.spread_seconds + self.yield_seconds

    @property
    def yield_seconds(self) -> float:
        """How long a member refrains from running for election after it has voted for another
        member, or after leadership was handed to another member.
        """
        return 3 * self.reply_seconds * self.clock_rate_bound

    @property
    def rest_seconds(self) -> float:
        """How long a leader that the health nodes have declared unfit stays out of elections and is
        refused lease renewals.

        That is long enough for it to lose its lease and for another member to be elected.
        """
        return 2 * self.lease_seconds


class LeaderLease:
    """The leader's record of which members have granted its lease, and until when. Each grant is
    timed from when the leader sent the renewal request.
    """

    def __init__(self, timing: Timing, now: float) -> None:
        self.renew_at = now
        """When the next renewal is due."""
        self._timing = timing
        self._began_at = now
        self._sequence = 0
        self._sent_at: dict[int, float] = {}
        self._granted_at: dict[Member, float] = {}
        self._granted_seconds: dict[Member, float] = {}

    def renew(self, now: float) -> int:
        """Record that the leader sends a lease renewal request no earlier than `now`, and return
        the request's sequence number.
        """
        oldest_at = now - self._timing.lease_seconds
        self._sent_at = {n: at for n, at in self._sent_at.items() if at > oldest_at}
        shortest = min([self._timing.lease_seconds, *self._granted_seconds.values()])
        self.renew_at = now + shortest / RENEWALS
        self._sequence += 1
        self._sent_at[self._sequence] = now
        return self._sequence

    def granted(self, member: Member, sequence: int, lease_seconds: float = 0) -> None:
        """Record that `member` granted the leader's lease renewal request number `sequence`. A
        reply to a request more than one lease period old has no effect.

        :param lease_seconds: the grantor's lease length, which caps the grant; 0 means the same as
            ours.
        """
        sent_at = self._sent_at.get(sequence, -math.inf)
        if sent_at < self._granted_at.get(member, -math.inf):
            return
        ours = self._timing.lease_seconds
        self._granted_at[member] = sent_at
        self._granted_seconds[member] = seconds = min(ours, lease_seconds or ours)
        if seconds < ours:
            self.renew_at = min(self.renew_at, sent_at + seconds / RENEWALS)

    def silent_seconds(self, member: Member, now: float) -> float:
        """Return the time since the leader sent the last lease renewal that `member` granted."""
        return now - max(self._began_at, self._granted_at.get(member, -math.inf))

    def until(self, me: Member, membership: Membership) -> float:
        """Return when the lease granted by a majority, including `me`, ends.

        The result is minus infinity if too few have granted it, and infinity for a sole voter.
        """
        needed = membership.majority - 1
        if needed == 0:
            return math.inf
        others = (
            self._granted_at.get(m, -math.inf) + self._granted_seconds.get(m, 0)
            for m in membership.voters_besides(me)
        )
        return sorted(others, reverse=True)[needed - 1]

    def lapses_at(self, me: Member, membership: Membership) -> float:
        """Return when the leader must step down unless a majority renews its lease. A new leader
        has one lease period to get its first majority.
        """
        return max(
            self.until(me, membership),
            self._began_at + self._timing.lease_seconds,
        )


@dataclass(frozen=True, slots=True)
class _Granted:
    leader: Member
    epoch: int
    until: float


class Abstention:
    """Tracks the lease grants, current or from before a restart, that stop a member from voting.

    :param promised_seconds: the longest lease that the member may have granted before it started.
    """

    def __init__(self, timing: Timing, now: float, promised_seconds: float = 0.0) -> None:
        self._timing = timing
        # A restart forgets which leader had the grant and since when, so assume the worst.
        before = replace(timing, lease_seconds=max(timing.lease_seconds, promised_seconds))
        self._start_until = now + before.grant_seconds
        self._grant: _Granted | None = None

    def granted(self, leader: Member, epoch: int, now: float) -> None:
        """Record that this member granted `leader` a lease renewal, which it received at `now`."""
        self._grant = _Granted(leader, epoch, now + self._timing.grant_seconds)

    def released(self, leader: Member, epoch: int) -> None:
        """Cancel this member's lease grant to `leader`, so that it may vote again. That leader no
        longer serves in `epoch` or any earlier epoch.
        """
        grant = self._grant
        if grant is not None and grant.leader == leader and grant.epoch <= epoch:
            self._grant = None

    def ends_at(self) -> float:
        """Return the time at which this member's lease grants expire, so that it may vote for any
        candidate or run for election.
        """
        return max(self._start_until, self._grant.until if self._grant else -math.inf)

    def allows(self, candidate: Member, epoch: int, now: float) -> bool:
        """Return whether a vote for `candidate` in `epoch` cannot conflict with a running lease.

        A leader stops serving before it stands again, so its own lease does not count against it.
        """
        if now < self._start_until:
            return False
        grant = self._grant
        if grant is None or now >= grant.until:
            return True
        return grant.leader == candidate and grant.epoch < epoch
