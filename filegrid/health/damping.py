"""Decide when the coordinating health node declares the leader unfit (a verdict), with damping
against flapping.
"""

from __future__ import annotations

from dataclasses import dataclass

from filegrid.election.opinion import Opinions
from filegrid.election.quorum import Member

HOLD_SECONDS = 0.15
"""How long a majority must agree before a verdict, since a single probe may hit a brief glitch."""

SAME_HEAD_INTERVAL_SECONDS = 10.0
"""The minimum interval between verdicts against one head, so that it is not deposed repeatedly."""

VERDICT_INTERVAL_SECONDS = 2.0
"""The minimum interval between any two verdicts, which lets the next leader be elected and
start.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """The finding of a majority of all health nodes that `leader` is unfit in `epoch`.

    :param evidence: the evidence of each agreeing health node, by name.
    """

    leader: Member
    epoch: int
    evidence: dict[str, str]


class VerdictDamper:
    """Rate-limits verdicts that a leader is unfit. Every health node keeps an instance, so a new
    coordinator knows the history.
    """

    def __init__(self) -> None:
        self._term: tuple[Member, int] | None = None
        self._since = 0.0
        self._given_at: dict[str, float] = {}

    def given(self, head: str, now: float) -> None:
        """Record that this or another health node declared the leader `head` unfit, for rate
        limiting.
        """
        self._given_at[head] = now

    def decide(self, opinions: Opinions, newest_epoch: int, now: float) -> Verdict | None:
        """Return a verdict that the leader is unfit if a majority of health nodes has agreed for
        long enough and the rate limits allow it, otherwise None. Called several times a second.

        :param newest_epoch: the heads' latest known epoch. Leaders of earlier epochs are ignored.
        """
        term = opinions.condemned(now)
        if term is not None and term[1] < newest_epoch:
            term = None
        if term != self._term:
            self._term, self._since = term, now
        if (
            term is None
            or now - self._since < HOLD_SECONDS
            or not self._rate_limit_allows(term[0], now)
        ):
            return None
        leader, epoch = term
        self.given(leader.name, now)
        return Verdict(leader=leader, epoch=epoch, evidence=opinions.against(leader, epoch, now))

    def _rate_limit_allows(self, leader: Member, now: float) -> bool:
        last_at = max(self._given_at.values(), default=now - VERDICT_INTERVAL_SECONDS)
        own_at = self._given_at.get(leader.name, now - SAME_HEAD_INTERVAL_SECONDS)
        return (
            now - last_at >= VERDICT_INTERVAL_SECONDS and now - own_at >= SAME_HEAD_INTERVAL_SECONDS
        )
