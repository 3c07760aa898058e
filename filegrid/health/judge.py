"""Decide from probe responses whether the leading head is fit to lead.

============ ====================================== ==================================
check        passes while                           fails after
============ ====================================== ==================================
response     a probe was answered recently          ``silent_seconds``
disk         writes to its log complete             ``stuck_seconds`` for one write
log          its entries are committed and applied  ``stuck_seconds`` without progress
lease        it holds the lease                     ``stuck_seconds`` without progress
============ ====================================== ==================================

Time counts only while the health node itself is running (R18). A leader is unfit only if the others
could do better: they must form a majority of all heads, respond to probes, and have working disks.
A partitioned health node, or a machine on which everything is slow, therefore deposes no leader.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from filegrid.election.opinion import Opinion
from filegrid.election.quorum import Member

STARTUP_GRACE_SECONDS = 3.0
"""The grace period after a health node starts, during which its links come up one by one."""

FORGOTTEN_SECONDS = 5.0
"""How long no head must have reported the known leader before a leader of a lower epoch is
accepted. Heads restored from a backup continue from its epoch, which may be lower (R12).
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeResponse:
    """A head's response to a probe.

    :param leader: the leader of `epoch`, as far as the head knows.
    :param serves: whether the head is the leader and holds the lease.
    :param last_index: the end of its log, which is applied up to `applied_index`.
    :param disk_waits_seconds: how long its oldest log write has been pending.
    :param voters: the number of voting heads, or 0 if not reported.
    :param has_vote: whether this head is a voter.
    """

    member: Member
    leader: Member | None
    epoch: int
    serves: bool = False
    last_index: int = 0
    applied_index: int = 0
    disk_waits_seconds: float = 0.0
    voters: int = 0
    has_vote: bool = True

    @property
    def is_idle(self) -> bool:
        """Whether the head is serving and has applied its whole log."""
        return self.serves and self.last_index <= self.applied_index


@dataclass(slots=True)
class _Head:
    answer: ProbeResponse
    heard_at: float
    stuck_since: float
    """When the head last made progress or was idle."""


class Judge:
    """Decides for one health node whether the leader is fit. All times count only the seconds in
    which the node ran.

    :param heads: the number of configured heads.
    :param max_gap_seconds: the longest normal interval between evaluations. Any excess means that
        this node was paused.
    """

    def __init__(
        self,
        heads: int,
        *,
        silent_seconds: float,
        stuck_seconds: float,
        max_gap_seconds: float,
        now: float,
    ) -> None:
        self._majority = heads // 2 + 1
        self._silent_seconds = silent_seconds
        self._stuck_seconds = stuck_seconds
        self._max_gap_seconds = max_gap_seconds
        self._judged_at = now
        self._ran = 0.0
        self._heads: dict[str, _Head] = {}
        self._term: tuple[Member, int] | None = None
        self._term_at = self._reported_at = 0.0  # when the term was first and last reported

    @property
    def term(self) -> tuple[Member, int] | None:
        """The latest leader that any head has reported, and its epoch."""
        return self._term

    def heard(self, answer: ProbeResponse) -> None:
        """Record a head's response to a probe."""
        name = answer.member.name
        if answer.serves and answer.voters:
            self._majority = answer.voters // 2 + 1  # heads were added or removed
        before = self._heads.get(name)
        if (
            before is None
            or before.answer.is_idle
            or answer.is_idle
            or answer.applied_index != before.answer.applied_index
        ):
            stuck_since = self._ran
        else:
            stuck_since = before.stuck_since
        self._heads[name] = _Head(answer, self._ran, stuck_since)
        if answer.leader is not None:
            self._record_leader(answer.leader, answer)

    def _record_leader(self, leader: Member, answer: ProbeResponse) -> None:
        term = (leader, answer.epoch)
        is_forgotten = answer.serves and self._ran - self._reported_at > FORGOTTEN_SECONDS
        if self._term is None or answer.epoch > self._term[1] or is_forgotten:
            self._term, self._term_at = term, self._ran
        if term == self._term:
            self._reported_at = self._ran

    def judge(self, now: float) -> Opinion | None:
        """Advance the time to `now`, and return this node's opinion of whether the leader is fit,
        or None if it has none.
        """
        self._ran += min(max(0.0, now - self._judged_at), self._max_gap_seconds)
        self._judged_at = now
        if self._term is None:
            return None
        leader, epoch = self._term
        evidence = self._evidence(leader)
        if evidence and len(self._healthy_voters(leader)) < self._majority:
            return None
        return Opinion(leader=leader, epoch=epoch, evidence=evidence)

    def _healthy_voters(self, leader: Member) -> Collection[str]:
        """Return the healthy voters that could elect another leader."""
        return [
            name
            for name, head in self._heads.items()
            if head.answer.member != leader
            and head.answer.has_vote
            and self._ran - head.heard_at < self._silent_seconds
            and head.answer.disk_waits_seconds < self._stuck_seconds / 2
        ]

    def _evidence(self, leader: Member) -> str:
        head = self._heads.get(leader.name)
        if head is None or head.answer.member != leader:
            since = max(STARTUP_GRACE_SECONDS, self._term_at)
        else:
            since = max(head.heard_at, self._term_at)
        if self._ran - since >= self._silent_seconds:
            return f"no answer for {self._ran - since:.1f} s"
        if head is None or head.answer.member != leader or head.answer.leader != leader:
            return ""  # not probed yet, or no longer the leader
        answer = head.answer
        stuck = head.heard_at - max(head.stuck_since, self._term_at)
        if max(stuck, answer.disk_waits_seconds) < self._stuck_seconds:
            return ""
        if answer.disk_waits_seconds >= self._stuck_seconds / 2:
            return f"a write to its log has been pending for {answer.disk_waits_seconds:.1f} s"
        if not answer.serves:
            return f"it is the leader but has not been serving for {stuck:.1f} s"
        waiting = answer.last_index - answer.applied_index
        return f"its log has made no progress for {stuck:.1f} s (pending entries: {waiting})"
