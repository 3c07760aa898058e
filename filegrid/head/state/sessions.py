"""Client sessions: leases in log time, and the recorded results that make retries idempotent."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass

from filegrid.errors import InvalidRequest, NotPermitted, OutcomeUnknown, Unavailable
from filegrid.head.state.rows import Row, write_rows
from filegrid.head.state.schema import MAX_INTEGER, RegisterFile, Registers
from filegrid.model import SessionId, session_of, unique_id
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

SESSION_LEASE_MS = 10 * 60 * 1000
"""The log time for which a session survives without renewal. A shorter lease would abort the
uploads of briefly disconnected clients; a longer one would let abandoned uploads fill disks.
"""

MAX_LINEAGE = 2**15 - 1
"""The highest lineage for which a session id, lineage << 48 | counter, is positive in SQLite."""

MAX_KNOWN = 10_000
"""The most sessions cached in memory, about 3 MiB. Above this the cache is cleared."""

MAX_UNANSWERED = 16_384
"""The most results kept per session, even if the client has not acknowledged them."""

_COUNTER_BITS = 48

_GET = "SELECT client, renewed_ms, answered_below, ended_below FROM sessions WHERE id = ?"
_OPEN = "INSERT INTO sessions VALUES (?, ?, ?, 0, 0)"
_RENEW = """UPDATE sessions SET renewed_ms = ?2, ended_below = max(ended_below, ?3)
    WHERE id = ?1"""
_ANSWERED = "UPDATE sessions SET answered_below = ? WHERE id = ?"
_DROP = "DELETE FROM sessions WHERE id = ?"
_RESULT = "SELECT outcome FROM results WHERE session = ? AND sequence = ?"
_LAST_RESULT = "SELECT max(sequence) FROM results WHERE session = ?"
_RECORD = "INSERT INTO results VALUES (ROWS)"
_DROP_ANSWERED = "DELETE FROM results WHERE session = ? AND sequence < ?"
_DROP_RESULTS = "DELETE FROM results WHERE session = ?"


@dataclass(frozen=True, slots=True, kw_only=True)
class Session:
    """A live client session.

    :ivar ended_below: the session numbers its chunk and file version ids consecutively. Those with
        lower numbers belong to ended uploads and can no longer be committed.
    """

    id: SessionId
    client: str
    renewed_ms: int
    answered_below: int
    ended_below: int

    def may_publish(self, unique: bytes) -> bool:
        """Return whether this session can still commit a chunk or file version id, because the
        upload that allocated it has not ended (R14).
        """
        return unique >= unique_id(self.id, self.ended_below)

    def is_due(self, log_time_ms: int) -> bool:
        """Return whether the lease has expired. The session lives until a log entry ends it."""
        return log_time_ms - self.renewed_ms > SESSION_LEASE_MS


def all_sessions(database: sqlite3.Connection) -> list[SessionId]:
    """Return the ids of all live sessions."""
    return [SessionId(session) for (session,) in database.execute("SELECT id FROM sessions")]


def get_session(database: sqlite3.Connection, session: int) -> Session | None:
    if session > MAX_INTEGER:
        return None
    row = database.execute(_GET, (session,)).fetchone()
    if row is None:
        return None
    client, renewed_ms, answered_below, ended_below = row
    return Session(
        id=SessionId(session),
        client=client,
        renewed_ms=renewed_ms,
        answered_below=answered_below,
        ended_below=ended_below,
    )


def is_answered(database: sqlite3.Connection, once: wire.Once) -> bool:
    """Return whether a client request has already been applied and its result is recorded (R10)."""
    return database.execute(_RESULT, (once.session, once.sequence)).fetchone() is not None


def was_opened(registers: Registers, session: SessionId) -> bool:
    """Return whether a client session, live or ended, was opened since the grid was last restored
    from a backup (R12, R14).

    Earlier sessions count too, once an operator has allowed the garbage collection of their chunks
    that the restored metadata does not list.
    """
    lineage, counter = lineage_of(session), session & ((1 << _COUNTER_BITS) - 1)
    if lineage != registers.lineage:
        return 0 < lineage <= registers.forgotten_lineage
    return 0 < counter <= registers.last_session


def lineage_of(session: SessionId) -> int:
    """Return the lineage, or restore generation of the grid, that opened a session (R12)."""
    return session >> _COUNTER_BITS


@dataclass(slots=True)
class _CachedSession:
    """A cached live session.

    :ivar last: the highest sequence number with a recorded result.
    """

    client: str
    answered_below: int
    ended_below: int
    last: int


class Sessions:
    """The state machine's table of client sessions and the results of their requests.

    Results and acknowledgements are buffered and written once per batch of log entries by
    :meth:`write`, because a busy client sends an acknowledgement with every change.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        self._known: dict[
            int, _CachedSession
        ] = {}  # outlives transactions: this is the only writer
        self._answered: set[int] = set()
        self._results: dict[tuple[int, int], journal.Outcome] = {}  # immutable once recorded

    def open(self, client: str) -> SessionId:
        now = self._registers.now
        if not now.lineage:
            raise Unavailable("the grid has not been created yet")
        now.last_session += 1
        session = SessionId(now.lineage << _COUNTER_BITS | now.last_session)
        self._database.execute(_OPEN, (session, client, now.log_time_ms))
        return session

    def renew(self, session: int, ended_below: int) -> int:
        if session > MAX_INTEGER:
            return 0
        ended_below = min(ended_below, MAX_INTEGER)
        known = self._known.get(session)
        if known is not None:
            known.ended_below = max(known.ended_below, ended_below)
        values = session, self._registers.now.log_time_ms, ended_below
        return self._database.execute(_RENEW, values).rowcount

    def first_open(self, session: SessionId) -> bytes:
        """Return the lowest chunk or file version id that a live session can still commit. Lower
        ids belong to uploads that have ended (R14).
        """
        return unique_id(session, self._known[session].ended_below)

    def is_due(self, session: int) -> bool:
        found = get_session(self._database, session)
        return found is not None and found.is_due(self._registers.now.log_time_ms)

    def may_publish(self, unique: bytes) -> bool:
        """Return whether a chunk or file version id can still be committed: the session that
        allocated it is alive and has not ended the upload (R14).
        """
        found = get_session(self._database, session_of(unique))
        return found is not None and found.may_publish(unique)

    def end(self, session: SessionId) -> None:
        self.write()
        self._known.pop(session, None)
        self._database.execute(_DROP_RESULTS, (session,))
        self._database.execute(_DROP, (session,))

    def admit(self, once: wire.Once, client: str) -> journal.Outcome | None:
        """Return the recorded outcome of a retried change, or None if the change is new (R10).

        :raises OutcomeUnknown: if the session has ended, or the client already acknowledged the
            result.
        :raises NotPermitted: if the session belongs to another client.
        """
        session, sequence, answered_below = once.session, once.sequence, once.answered_below
        known = self._known.get(session) or self._load(session)
        if known is None:
            raise OutcomeUnknown(
                "the session has ended, and the change may or may not have been applied",
                advice="check the path, then open a new session",
            )
        if known.client != client:
            raise NotPermitted("this session belongs to another client")
        if sequence < known.answered_below:
            raise OutcomeUnknown("the result of this change is no longer recorded")
        if sequence > MAX_INTEGER:
            raise InvalidRequest("the request's sequence number is out of range")
        if sequence - max(answered_below, known.answered_below) > MAX_UNANSWERED:
            raise InvalidRequest("the session has too many unacknowledged changes")
        if min(answered_below, sequence) > known.answered_below:
            known.answered_below = min(answered_below, sequence)
            self._answered.add(session)
        if sequence > known.last:
            return None
        if (outcome := self._results.get((session, sequence))) is not None:
            return journal.Outcome.FromString(_serialize(outcome))
        row = self._database.execute(_RESULT, (session, sequence)).fetchone()
        return None if row is None else journal.Outcome.FromString(row[0])

    def record(self, once: wire.Once, outcome: journal.Outcome) -> None:
        """Record a change's outcome, unless the change ended its own session."""
        session, sequence = once.session, once.sequence
        known = self._known.get(session)
        if known is not None:
            known.last = max(known.last, sequence)
            self._results[session, sequence] = outcome

    def write(self) -> None:
        """Write the buffered request results, and delete those that clients have acknowledged."""
        results: list[Row] = [
            (session, sequence, _serialize(outcome))
            for (session, sequence), outcome in self._results.items()
            if sequence >= self._known[session].answered_below
        ]
        write_rows(self._database, _RECORD, results)
        for session in self._answered:
            answered_below = self._known[session].answered_below
            self._database.execute(_DROP_ANSWERED, (session, answered_below))
            self._database.execute(_ANSWERED, (answered_below, session))
        self._results.clear()
        self._answered.clear()

    def finish(self) -> None:
        """Flush the buffered session changes at the end of a transaction, and trim the session
        cache.
        """
        self.write()
        if len(self._known) > MAX_KNOWN:
            self._known.clear()

    def forget(self) -> None:
        """Discard the buffered results and the session cache after a transaction rollback."""
        self._known.clear()
        self._answered.clear()
        self._results.clear()

    def _load(self, session: int) -> _CachedSession | None:
        found = get_session(self._database, session)
        if found is None:
            return None
        last = self._database.execute(_LAST_RESULT, (session,)).fetchone()[0]
        known = _CachedSession(found.client, found.answered_below, found.ended_below, last or 0)
        self._known[session] = known
        return known


def _serialize(outcome: journal.Outcome) -> bytes:
    """Serialize an outcome for storage, without the chunk lists that clients never receive."""
    if outcome.released or outcome.published or outcome.wants_more:
        answer = journal.Outcome()
        answer.CopyFrom(outcome)
        for field in ("released", "published", "wants_more"):
            answer.ClearField(field)
        outcome = answer
    return outcome.SerializeToString(deterministic=True)
