"""Track which chunk servers are alive, from their heartbeats and the head's own running time.

======== ============================== ============================================
state    condition                      effect
======== ============================== ============================================
LIVE     responded recently             gets new chunks
SUSPECT  silent, or its link is lost    gets no new chunks; its replicas still count
DEAD     silent for `dead_seconds`      its replicas do not count; repair begins
======== ============================== ============================================

A server that shuts down cleanly announces it. It is suspect from then on, and dead only once its
maintenance window has passed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum


class State(str, Enum):
    LIVE = "live"
    SUSPECT = "suspect"
    DEAD = "dead"


@dataclass(slots=True)
class _Record:
    heard_at: float
    linked: bool
    state: State
    away_until: float = 0.0


class Liveness:
    """The liveness state of every known chunk server.

    :param suspect_seconds: the silence after which a server is suspect.
    :param dead_seconds: the silence after which a server is dead.
    :param max_gap_seconds: the longest normal interval between evaluations. Any excess means that
        the head itself was paused, and does not count as a server's silence (R18).
    """

    def __init__(
        self, *, suspect_seconds: float, dead_seconds: float, max_gap_seconds: float
    ) -> None:
        self._suspect_seconds = suspect_seconds
        self._dead_seconds = dead_seconds
        self._max_gap_seconds = max_gap_seconds
        self._records: dict[str, _Record] = {}
        self._judged_at: float | None = None

    def __iter__(self) -> Iterator[str]:
        return iter(self._records)

    def state(self, name: str) -> State:
        return self._records[name].state

    def silent_seconds(self, name: str, now: float) -> float:
        return now - self._records[name].heard_at

    def begin(self, now: float, names: Iterable[str]) -> None:
        """Mark all chunk servers as suspect when a term starts, giving each the full timeout to
        connect (R18).
        """
        before = self._records
        self._records = {name: _Record(now, False, State.SUSPECT) for name in names}
        for name, record in self._records.items():
            if name in before:
                record.away_until = before[name].away_until
        self._judged_at = now

    def joined(self, name: str, now: float) -> State:
        """Mark a server as live. Return its previous state, which is DEAD for a new server."""
        before = self._records.get(name)
        self._records[name] = _Record(now, True, State.LIVE)
        return before.state if before is not None else State.DEAD

    def heard(self, name: str, now: float) -> None:
        record = self._records[name]
        if record.linked:
            record.heard_at, record.state = now, State.LIVE

    def link_lost(self, name: str) -> None:
        record = self._records[name]
        record.linked = False
        if record.state is State.LIVE:
            record.state = State.SUSPECT

    def left(self, name: str, until: float) -> None:
        """Record a clean shutdown. The server is not declared dead before `until`."""
        record = self._records[name]
        record.linked, record.state, record.away_until = False, State.SUSPECT, until

    def away_seconds(self, name: str, now: float) -> float:
        """Return how long a cleanly stopped server may still stay away before it is declared dead,
        or 0.
        """
        record = self._records[name]
        return max(0.0, record.away_until - now) if record.state is State.SUSPECT else 0.0

    def give_up(self, now: float) -> None:
        """Stop waiting for cleanly stopped servers to return, so that they can be declared dead."""
        for record in self._records.values():
            record.away_until = min(record.away_until, now)

    def judge(self, now: float) -> list[str]:
        """Update every chunk server's liveness as of `now`, and return those that were just
        declared dead.
        """
        gap = now - self._judged_at if self._judged_at is not None else 0.0
        self._judged_at = now
        stopped_seconds = max(0.0, gap - self._max_gap_seconds)
        died = []
        for name, record in self._records.items():
            record.heard_at = min(now, record.heard_at + stopped_seconds)
            record.away_until += stopped_seconds
            silence = now - record.heard_at
            if record.state is State.DEAD:
                continue
            if silence >= self._dead_seconds and now >= record.away_until:
                record.state = State.DEAD
                died.append(name)
            elif silence >= self._suspect_seconds or not record.linked:
                record.state = State.SUSPECT
        return died
