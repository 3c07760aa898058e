"""Election state machines that each disable one safety rule, to show that the invariant checks
detect it.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

from filegrid.election.bully import Bully
from filegrid.election.lease import Abstention
from filegrid.election.messages import LeaseGrant, LogPosition, VoteRequest
from filegrid.election.quorum import Member, Membership
from filegrid.election.table import State


class VotesBeforeStoring(Bully):
    """A member that sends its vote before the vote is durable."""

    def _vote(self, message: VoteRequest) -> None:
        super()._vote(message)
        self._out += self._ballots._held
        self._ballots._held = ()


class IgnoresLogs(Bully):
    """A member that votes for any candidate, even one whose log lacks entries."""

    def _would_vote(self, epoch: int, log: LogPosition) -> bool:
        return super()._would_vote(epoch, max(log, self.log))


class CountsFromReceipt(Bully):
    """A leader that counts a lease from the arrival of the grant, not from the sending of the
    renewal.
    """

    def _extend(self, message: LeaseGrant) -> None:
        super()._extend(message)
        if message.epoch == self.epoch:
            self._hold._granted_at[self._sender] = self._now


class CountsItsOwnLease(Bully):
    """A leader that assumes every grant lasts as long as its own configured lease."""

    def _extend(self, message: LeaseGrant) -> None:
        super()._extend(replace(message, lease_seconds=self._timing.lease_seconds))


class _Forgetful(Abstention):
    def allows(self, candidate: Member, epoch: int, now: float) -> bool:
        return now >= self._start_until


class VotesAgainstGrants(Bully):
    """A member that votes while a lease that it granted is still valid."""

    def __init__(self, me: Member, *, now: float, **rest: Any) -> None:
        super().__init__(me, now=now, **rest)
        self._abstention = _Forgetful(self._timing, now)


class VotesAfterStart(Bully):
    """A member that does not wait for leases granted before its restart to expire."""

    def __init__(self, me: Member, **rest: Any) -> None:
        super().__init__(me, **rest)
        self._abstention._start_until = -math.inf


class TrustsClocks(Bully):
    """A member that abstains for exactly one lease, with no allowance for clock drift."""

    def __init__(self, me: Member, *, now: float, **rest: Any) -> None:
        super().__init__(me, now=now, **rest)
        timing = type(self._timing)(lease_seconds=self._timing.lease_seconds, clock_rate_bound=1.0)
        self._abstention = Abstention(timing, now)


class _Plurality(Membership):
    @property
    def majority(self) -> int:
        return len(self.voters) // 2


class CountsHalves(Bully):
    """A member whose quorum is one vote short of a majority."""

    def __init__(self, me: Member, *, membership: Membership, **rest: Any) -> None:
        super().__init__(me, membership=_Plurality(membership.voters), **rest)


class ServesWithoutLease(Bully):
    """A leader that keeps serving without checking its lease."""

    def may_serve(self, now: float) -> bool:
        return self.state is State.LEADING


MUTANTS: tuple[type[Bully], ...] = (
    VotesBeforeStoring,
    IgnoresLogs,
    CountsFromReceipt,
    VotesAgainstGrants,
    VotesAfterStart,
    TrustsClocks,
    CountsHalves,
    ServesWithoutLease,
)
