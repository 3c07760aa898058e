"""The health nodes' opinions of the leader, and the rule for when they form a majority.

Heads and health nodes each count independently by the same rule. An opinion counts only if it
arrived over that health node's own link, never second hand.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from filegrid.election.quorum import Member
from filegrid.protocol.wire import health_pb2 as wire

FRESH_SECONDS = 3.0
"""How long an opinion stays valid. A silent health node has no opinion."""

REPEAT_SECONDS = FRESH_SECONDS / 3
"""The interval at which an unchanged opinion is resent, which allows one message to be lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Opinion:
    """One health node's assessment of whether the current leader is fit to lead.

    :param evidence: why the leader is unfit, or "" if it is fit.
    """

    leader: Member
    epoch: int
    evidence: str = ""

    @property
    def term(self) -> tuple[Member, int]:
        return self.leader, self.epoch

    def to_wire(self) -> wire.Opinion:
        return wire.Opinion(
            leader=self.leader.name,
            incarnation=self.leader.incarnation,
            epoch=self.epoch,
            evidence=self.evidence,
        )

    @classmethod
    def from_wire(cls, data: wire.Opinion) -> Opinion:
        leader = Member(data.leader, data.incarnation)
        return cls(leader=leader, epoch=data.epoch, evidence=data.evidence)


class Opinions:
    """The latest opinion of each health node.

    :param names: the configured health nodes. Opinions from any other node are ignored.
    """

    def __init__(self, names: Collection[str]) -> None:
        self._names = frozenset(names)
        self._held: dict[str, tuple[Opinion, float]] = {}

    def hold(self, name: str, opinion: Opinion | None, now: float) -> None:
        """Record the current opinion of node `name`; None means that it has none."""
        if opinion is None or name not in self._names:
            self._held.pop(name, None)
        else:
            self._held[name] = (opinion, now)

    def against(self, leader: Member, epoch: int, now: float) -> dict[str, str]:
        """Return the evidence of each health node that finds this leader unfit in this epoch."""
        return {
            name: opinion.evidence
            for name, (opinion, held_at) in sorted(self._held.items())
            if opinion.term == (leader, epoch)
            and opinion.evidence
            and now - held_at <= FRESH_SECONDS
        }

    def is_majority(self, names: Collection[str]) -> bool:
        """Return whether `names` are a majority of all configured health nodes, reachable or
        not.
        """
        return len(self._names.intersection(names)) > len(self._names) // 2

    def condemned(self, now: float) -> tuple[Member, int] | None:
        """Return the leader and epoch that a majority finds unfit, or None."""
        for leader, epoch in {opinion.term for opinion, _ in self._held.values()}:
            if self.is_majority(self.against(leader, epoch, now)):
                return leader, epoch
        return None
