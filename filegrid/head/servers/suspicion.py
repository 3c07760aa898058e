"""Detect gray failures: chunk servers that respond to heartbeats but fail to serve data.

Clients and peers report a server that was unreachable, failed, was slow or sent corrupt data, and
servers report their own corrupt replicas. One reporter is never enough, since the fault may be in
its own network or DNS. A server becomes suspect when two reporters agree, one of which may be the
leader (see :mod:`.reachability`), or when it finds repeated corruption. A suspect server is the
last choice for writes and reads, but its replicas still count. It is trusted again after a period
without reports, which doubles with each repeat.

Two rules stop a faulty reporter or network from disabling the grid: a reporter that blames more
than half of the servers is ignored, and at most half of the servers are suspect at once.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field

WINDOW_SECONDS = 60.0
"""Reports older than this are discarded."""

MIN_REPORT_INTERVAL_SECONDS = 2.0
"""The minimum interval between counted reports from one reporter, as transfers often fail
together.
"""

DAMAGED_CHUNKS = 3
DAMAGE_SECONDS = 600.0
"""This many corrupt chunks within this time indicate a failing disk or memory, not normal bit
rot.
"""

FIRST_HOLD_SECONDS = 20.0
MAX_HOLD_SECONDS = 600.0
"""How long a suspect must go unreported before it is trusted again. It doubles with each repeat."""

RESET_SECONDS = 1800.0
"""After this long without suspicion, a server's hold time returns to its initial value."""

MAX_REPORTS = 64
"""The number of reports kept per server. The newest are kept."""


@dataclass(frozen=True, slots=True)
class FailureReport:
    at: float
    reporter: str
    reason: str


@dataclass(slots=True)
class _Record:
    reports: deque[FailureReport] = field(default_factory=lambda: deque(maxlen=MAX_REPORTS))
    damaged_at: deque[float] = field(default_factory=lambda: deque(maxlen=DAMAGED_CHUNKS))
    reason: str = ""
    until: float = 0.0
    times: int = 0


class Suspicion:
    """The failure reports and corruption counts of each chunk server, kept for one leader's
    term.
    """

    def __init__(self) -> None:
        self._records: dict[str, _Record] = {}

    def reason(self, name: str) -> str:
        """Return why a server is suspect, or "" if it is trusted."""
        record = self._records.get(name)
        return record.reason if record is not None else ""

    def report(self, name: str, reporter: str, reason: str, now: float) -> None:
        """Record that server `name` failed a request from `reporter`."""
        record = self._records.setdefault(name, _Record())
        recent = (one for one in record.reports if one.reporter == reporter)
        if any(now - one.at < MIN_REPORT_INTERVAL_SECONDS for one in recent):
            return
        record.reports.append(FailureReport(now, reporter, reason))
        if record.reason:
            record.until = max(record.until, now + _hold_seconds(record.times))

    def damaged(self, name: str, count: int, now: float) -> None:
        """Record that a server found `count` of its own replicas corrupt."""
        record = self._records.setdefault(name, _Record())
        record.damaged_at.extend([now] * min(count, DAMAGED_CHUNKS))

    def joined(self, name: str) -> None:
        """Forget the evidence against a server that has rejoined."""
        self._records.pop(name, None)

    def judge(self, now: float, names: list[str]) -> tuple[list[str], list[str]]:
        """Update which servers are suspect.

        :param names: all known servers.
        :returns: the servers that have become suspect, and those that are trusted again.
        """
        reporters: dict[str, set[str]] = {}
        for name, record in self._records.items():
            while record.reports and now - record.reports[0].at > WINDOW_SECONDS:
                record.reports.popleft()
            for one in record.reports:
                reporters.setdefault(one.reporter, set()).add(name)
        credible = {who for who, blamed in reporters.items() if 2 * len(blamed) <= len(names)}
        trusted = self._trust_again(now)
        suspects = sum(bool(record.reason) for record in self._records.values())
        found = []
        for name in names:
            record = self._records.setdefault(name, _Record())
            reason = "" if record.reason else _why(record, credible, now)
            if not reason or 2 * (suspects + 1) > len(names):
                continue
            if now - record.until > RESET_SECONDS:
                record.times = 0
            record.reason = reason
            record.until = now + _hold_seconds(record.times)
            record.times += 1
            suspects += 1
            found.append(name)
        return found, trusted

    def _trust_again(self, now: float) -> list[str]:
        trusted = []
        for name, record in self._records.items():
            if record.reason and now >= record.until:
                record.reason = ""
                record.reports.clear()
                record.damaged_at.clear()
                trusted.append(name)
        return trusted


def _hold_seconds(times: int) -> float:
    return float(min(MAX_HOLD_SECONDS, FIRST_HOLD_SECONDS * 2 ** min(times, 10)))


def _why(record: _Record, credible: set[str], now: float) -> str:
    reports = [one for one in record.reports if one.reporter in credible]
    reporters = sorted({one.reporter for one in reports})
    if len(reporters) >= 2:
        return f"{' and '.join(reporters[:3])} reported failures: {reports[-1].reason}"
    damaged_at = record.damaged_at
    if len(damaged_at) == DAMAGED_CHUNKS and now - damaged_at[0] <= DAMAGE_SECONDS:
        return f"it found {DAMAGED_CHUNKS} corrupt chunks in {now - damaged_at[0]:.0f} s"
    return ""
