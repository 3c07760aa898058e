"""The inputs of the election state machine (events), and the actions that it asks its caller to
perform (effects).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from filegrid.election.messages import Ballot, Message
from filegrid.election.quorum import Member, Membership

# Events


@dataclass(frozen=True, slots=True)
class Received:
    """An election message has arrived from a member that was authenticated by its connection."""

    sender: Member
    message: Message


@dataclass(frozen=True, slots=True)
class Tick:
    """A timer event, which lets the election state machine check its timeouts. The caller delivers
    it at :attr:`filegrid.election.bully.Bully.wake_at`; an early one is harmless.
    """


@dataclass(frozen=True, slots=True)
class Stored:
    """The election ballot that a :class:`Store` action asked to write is now on disk."""

    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Suspect:
    """A majority of the health nodes has declared this leader unfit in this epoch.

    The caller must have verified the majority.
    """

    leader: Member
    epoch: int


@dataclass(frozen=True, slots=True)
class Configure:
    """The set of members has changed in the newest configuration entry of this member's log,
    whether or not that entry is committed (R7).
    """

    membership: Membership


@dataclass(frozen=True, slots=True)
class HandOver:
    """Give up leadership in favour of `target`, which has the whole log, or of any member if
    None.
    """

    target: Member | None = None


@dataclass(frozen=True, slots=True)
class Claim:
    """This member has caught up with the log, and should request leadership if its priority is
    higher than the leader's.
    """


@dataclass(frozen=True, slots=True)
class Unreachable:
    """A request could not be sent to this member for lack of a link, so no reply will come."""

    member: Member


Input: TypeAlias = Message | Tick | Stored | Suspect | Configure | HandOver | Claim | Unreachable
"""The inputs by which the transition table is keyed."""

Event: TypeAlias = Received | Tick | Stored | Suspect | Configure | HandOver | Claim | Unreachable

# Effects, which must be started in the order in which they are returned


@dataclass(frozen=True, slots=True)
class Send:
    """Send an election message, best effort. Drop it if the member is not connected, or is
    connected with a different data folder (incarnation).
    """

    to: Member
    message: Message


@dataclass(frozen=True, slots=True)
class Store:
    """Write the election ballot to disk, replacing the previous one, then deliver :class:`Stored`.

    Actions that depend on the ballot follow only then. If the write fails, the process must exit
    (R16).
    """

    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Lead:
    """This member has become the leader of `epoch`.

    It must commit a barrier entry in this epoch before it serves a read, gives an order or changes
    the configuration (R4). It may respond only while
    :meth:`filegrid.election.bully.Bully.may_serve` returns true.
    """

    epoch: int


@dataclass(frozen=True, slots=True)
class StepDown:
    """This member no longer leads `epoch`, and must not acknowledge work still in flight from
    it.
    """

    epoch: int
    reason: str


@dataclass(frozen=True, slots=True)
class Follow:
    """Another member is the leader, and this member now follows its log."""

    leader: Member
    epoch: int


@dataclass(frozen=True, slots=True)
class Transfer:
    """A member with a higher priority than this leader's has requested leadership.

    Pause changes, replicate the whole log to `target`, then deliver :class:`HandOver`. Abandon the
    transfer if it would block clients for too long.
    """

    target: Member


Effect: TypeAlias = Send | Store | Lead | StepDown | Follow | Transfer
