"""The members of an election, and the quorum that they need."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple


class Member(NamedTuple):
    """A node together with its data folder. A node whose disk was wiped is a new member (R2)."""

    name: str
    incarnation: bytes = b""

    def __str__(self) -> str:
        return self.name


@dataclass(frozen=True, slots=True)
class Membership:
    """The cluster configuration in the newest log entry.

    Once committed, it may be replaced by one with a single voter added or removed (R7). Any
    majorities of two such configurations overlap.

    :param voters: the members that vote and count towards a quorum.
    :param learners: the members that follow the leader, but neither vote nor count.
    """

    voters: frozenset[Member]
    learners: frozenset[Member] = frozenset()

    @property
    def majority(self) -> int:
        """The size of a majority of all voters, reachable or not."""
        return len(self.voters) // 2 + 1

    def has_majority(self, members: Collection[Member]) -> bool:
        """Return whether `members` include a majority of the voters. A node whose data folder was
        replaced is a different member, and does not count (R2).
        """
        return len(self.voters.intersection(members)) >= self.majority

    def besides(self, member: Member) -> list[Member]:
        """Return all members except `member`, including non-voting ones (learners), in sorted
        order.
        """
        return sorted((self.voters | self.learners) - {member})

    def voters_besides(self, member: Member) -> list[Member]:
        return sorted(self.voters - {member})
