"""Pure functions with which the leader chooses the next change to the set of voting heads.

Heads join and leave one at a time (R7), as in Raft's single-server change (Ongaro 2014, chapter 4).
Two configurations can never decide independently, for these reasons:

- Consecutive configurations differ by one voter, so their majorities overlap. Two leaders in one
  epoch, or two different committed entries at one index, would need the shared member to vote
  twice.
- A head uses the newest configuration in its log, committed or not, and a leader proposes the next
  only after the previous one is committed. Any two configurations in use are therefore equal or
  consecutive.
- A leader proposes a configuration only after committing the barrier of its own epoch (R4).
  Otherwise two leaders could derive non-consecutive configurations from the same old one (the bug
  that Ongaro reported in 2015).
- If a failing leader leaves a change in some logs, the next leader commits it or discards it with
  the other uncommitted entries. The operator's request is in the state, so the next leader resumes
  it.

A new head votes only after it has caught up, since its empty log would otherwise stall commits;
until then it only receives committed entries. A removed head keeps its vote while the other
reachable heads would have no quorum without it. A leader that is being removed first hands over
leadership.

A new head gets its vote only while all voters are reachable. Adding a fourth head while one of
three is down would require all three live heads for a quorum, which is more fragile than before. A
dead head must therefore be removed before another is added.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass

from filegrid.election.quorum import Member, Membership

MAX_HEADS = 9
"""The most heads in a grid. Every change waits for a quorum, and all heads are interconnected."""

CAUGHT_UP_ENTRIES = 1000
"""The largest lag, in entries, at which a new head counts as caught up and gets a vote."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisteredHead:
    """A head that an operator added or removed. Heads in the configuration file need no record.

    :ivar address: HOST:PORT; empty if the head was only ever configured, or has not reconnected
        since a restore.
    :ivar wanted: false once the head has been removed.
    """

    name: str
    address: str
    wanted: bool


def next_voters(
    voters: frozenset[Member],
    *,
    me: Member,
    present: Collection[Member],
    removed: Collection[str],
    ready: Callable[[Member], bool],
) -> frozenset[Member] | None:
    """Return the set of voting heads to propose next, or None if no change is needed or safe yet.

    :param me: the leader.
    :param present: the other reachable heads, with their current incarnations (ids that change when
        a head's disk is wiped).
    :param removed: the names of heads that must lose their vote.
    :param ready: returns whether a head has caught up with the log.
    """
    here = {*present, me}
    for member in sorted(present):
        before = next((one for one in voters if one.name == member.name), None)
        if before is not None and before != member:  # its disk was wiped (R2)
            return voters - {before}
    if voters <= here:
        for member in sorted(present):
            if member not in voters and member.name not in removed and ready(member):
                return voters | {member}
    for voter in sorted(voters - {me}):
        left = Membership(voters - {voter})
        if voter.name in removed and left.has_majority(here):
            return left.voters
    return None


def choose_successor(
    voters: frozenset[Member],
    *,
    me: Member,
    present: Collection[Member],
    removed: Collection[str],
    matched: Callable[[Member], int],
) -> Member | None:
    """Return the head that should take over from a removed leader, or None if it stays.

    :param matched: returns the last log index that a head is known to have.
    """
    if me.name not in removed:
        return None
    able = [one for one in present if one in voters and one.name not in removed]
    return max(able, key=lambda one: (matched(one), one.name), default=None)
