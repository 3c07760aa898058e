"""A member's ballot (its epoch and vote), and the actions that must wait until the ballot is on
disk.
"""

from __future__ import annotations

from collections.abc import Sequence

from filegrid.election.events import Effect, Store
from filegrid.election.messages import Ballot
from filegrid.election.quorum import Member


class Ballots:
    """Enforces that epochs only increase and that a member votes at most once in each.

    An epoch or vote is never announced before it is on disk, and only one is written at a time. A
    member whose disk hangs therefore drops out of elections.

    :param lease_seconds: the length of the leases granted from now on. `stored` records at least
        this length.
    """

    def __init__(self, stored: Ballot, lease_seconds: float) -> None:
        self._ballot = stored
        self._lease_seconds = lease_seconds
        self._storing = False
        self._held: Sequence[Effect] = ()

    @property
    def epoch(self) -> int:
        """The highest epoch in which this member has taken part."""
        return self._ballot.epoch

    @property
    def storing(self) -> bool:
        return self._storing

    def is_for(self, candidate: Member, epoch: int) -> bool:
        """Return whether a vote for `candidate` in `epoch` is on stable storage."""
        return not self._storing and self._ballot == Ballot(epoch, candidate)

    def store(self, ballot: Ballot, then: Sequence[Effect]) -> Store:
        """Adopt a ballot of a later epoch, and return the request to write it to disk. The actions
        in `then`, such as sending a vote, are held back until the write completes.
        """
        assert not self._storing and ballot.epoch > self.epoch, (ballot, self._ballot)
        # A member votes only after all its earlier lease grants have ended.
        before = 0.0 if ballot.candidate is not None else self._ballot.lease_seconds
        ballot = ballot.promising(max(self._lease_seconds, before))
        self._ballot, self._held, self._storing = ballot, then, True
        return Store(ballot)

    def stored(self, ballot: Ballot) -> Sequence[Effect]:
        """Record that the ballot is on disk, and return the actions that were waiting for the
        write.
        """
        assert self._storing and ballot == self._ballot, (ballot, self._ballot)
        held, self._held, self._storing = self._held, (), False
        return held
