"""The messages that members exchange in an election, and the ballot that each stores.

ELECTION, ANSWER and COORDINATOR come from the Bully algorithm (Garcia-Molina, "Elections in a
distributed computing system", 1982), and the votes from Raft (Ongaro, "Consensus", 2014). Any
message may be lost, delayed, duplicated or reordered.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TypeAlias

from filegrid.election.quorum import Member


@dataclass(frozen=True, slots=True, order=True)
class LogPosition:
    """The position of a log's last durable entry, ordered by epoch and then by index."""

    epoch: int = 0
    index: int = 0


@dataclass(frozen=True, slots=True, order=True)
class Rank:
    """The Bully algorithm's ordering of members. The highest reachable member should lead."""

    log: LogPosition
    priority: int
    name: str


@dataclass(frozen=True, slots=True)
class Ballot:
    """A member's durable election state: its highest epoch, and its vote in that epoch.

    :ivar lease_seconds: the longest lease that it may have granted since; 0 if an earlier release
        stored the ballot.
    """

    epoch: int = 0
    candidate: Member | None = None
    lease_seconds: float = field(default=0.0, compare=False)

    def promising(self, lease_seconds: float) -> Ballot:
        """Return a copy of this ballot which records that the member may grant leases of up to
        `lease_seconds`, so that it waits long enough after a restart.
        """
        return replace(self, lease_seconds=max(self.lease_seconds, lease_seconds))


@dataclass(frozen=True, slots=True)
class Election:
    """A pre-vote request, which asks whether the recipient would vote for the sender in `epoch`,
    and whether it outranks the sender. It changes no member's epoch (R6).
    """

    epoch: int
    log: LogPosition
    priority: int


@dataclass(frozen=True, slots=True)
class Answer:
    """A pre-vote reply from a member that outranks the candidate and can run for election itself.
    It asks the candidate to wait once.

    `backs` states whether the sender would vote for the candidate after that wait. One message
    carries both facts so that they cannot be reordered.
    """

    epoch: int
    backs: bool = False


@dataclass(frozen=True, slots=True)
class PreVote:
    """A non-binding reply that the sender would currently vote for the recipient in `epoch`."""

    epoch: int


@dataclass(frozen=True, slots=True)
class VoteRequest:
    """A request for a vote in `epoch`. It implies that the sender leads no earlier epoch."""

    epoch: int
    log: LogPosition


@dataclass(frozen=True, slots=True)
class Vote:
    """The sender's vote for the recipient in `epoch`, already on stable storage."""

    epoch: int


@dataclass(frozen=True, slots=True)
class Coordinator:
    """A new leader's announcement for `epoch`, and its first request for a lease."""

    epoch: int
    sequence: int
    priority: int


@dataclass(frozen=True, slots=True)
class Renewal:
    """A request from the leader of `epoch` to renew its lease."""

    epoch: int
    sequence: int
    priority: int


@dataclass(frozen=True, slots=True)
class LeaseGrant:
    """A member's reply to a lease renewal: a promise to vote for no member but the leader for one
    lease period times the clock rate bound.

    The promise runs from when the renewal was received. `lease_seconds` is the grantor's own
    setting, which may differ from the leader's; release 0.1.0 leaves it at 0.
    """

    epoch: int
    sequence: int
    lease_seconds: float = 0


@dataclass(frozen=True, slots=True)
class Stale:
    """The reply to a message from a past epoch. `epoch` is the sender's current one."""

    epoch: int


@dataclass(frozen=True, slots=True)
class Release:
    """Notice that the leader of `epoch` has given up its lease, and that `target` should be the
    first to run for election.
    """

    epoch: int
    target: Member | None


@dataclass(frozen=True, slots=True)
class TransferLeadership:
    """A request for leadership from a member whose priority is higher than that of the leader of
    `epoch`.
    """

    epoch: int
    priority: int


Message: TypeAlias = (
    Election
    | Answer
    | PreVote
    | VoteRequest
    | Vote
    | Coordinator
    | Renewal
    | LeaseGrant
    | Stale
    | Release
    | TransferLeadership
)
