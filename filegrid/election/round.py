"""One round of an election: which members support the candidate, and which have replied."""

from __future__ import annotations

from filegrid.election.quorum import Member, Membership


class Round:
    """The tally of replies to a pre-vote or vote request.

    :param epoch: the epoch that the member wants to lead.
    :param closes_at: the deadline for replies.
    :param insists: whether the candidate has already waited once for a higher-ranked member to be
        elected, and will not wait again.
    """

    def __init__(self, me: Member, epoch: int, closes_at: float, *, insists: bool = False) -> None:
        self.epoch = epoch
        self.closes_at = closes_at
        self.insists = insists
        self._backers = {me}
        self._replied = {me}

    def missed(self, member: Member) -> None:
        """Record that `member` is unreachable and will not reply."""
        self._replied.add(member)

    def backed(self, member: Member) -> None:
        """Record a pre-vote or vote from `member`."""
        self._replied.add(member)
        self._backers.add(member)

    def is_complete(self, membership: Membership) -> bool:
        """Return whether the candidate can stop waiting for replies: every voter has replied or is
        unreachable, or it no longer waits for higher-ranked members.
        """
        return self.insists or membership.voters <= self._replied

    def has_majority_support(self, membership: Membership) -> bool:
        """Return whether a majority of all voters supports this member (R2)."""
        return membership.has_majority(self._backers)
