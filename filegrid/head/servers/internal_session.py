"""The session under which a head stores chunks of its own, as a client would.

If the head crashes or loses leadership midway, the session expires and its chunks are garbage
collected (R14).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from filegrid.errors import from_fault
from filegrid.head.state.sessions import SESSION_LEASE_MS
from filegrid.model import SessionId, unique_id
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

Propose = Callable[[journal.Command], Awaitable[journal.Outcome]]


class InternalSession:
    """A head's own session, with its id and sequence counters. Changes are made one at a time.

    :param name: the name of this head.
    :param propose: commits and applies a command, and returns its outcome.
    :param log_time_ms: returns the current log time.
    """

    def __init__(self, name: str, propose: Propose, log_time_ms: Callable[[], int]) -> None:
        self._name = name
        self._propose = propose
        self._log_time_ms = log_time_ms
        self._renewed_ms = 0
        self._session = SessionId(0)
        self._ids = 0
        self._changes = 0

    async def open(self) -> None:
        self._renewed_ms = self._log_time_ms()
        opened = await self._command(journal.Command(open_session=wire.OpenSession()))
        self._session = SessionId(opened.session)

    async def renew(self) -> None:
        """Renew the session's lease if it is due. An expired session cannot publish (R14)."""
        now_ms = self._log_time_ms()
        if now_ms - self._renewed_ms > SESSION_LEASE_MS / 3:
            keep = journal.KeepSessions(sessions=[self._session])
            await self._command(journal.Command(keep_sessions=keep))
            self._renewed_ms = now_ms

    def new_id(self) -> bytes:
        """Return a new chunk id or content id."""
        self._ids += 1
        return unique_id(self._session, self._ids)

    async def change(self, command: journal.Command) -> journal.Outcome:
        """Commit `command` exactly once and return its outcome, or raise its GridError."""
        self._changes += 1
        number = self._changes
        once = wire.Once(session=self._session, sequence=number, answered_below=number)
        command.once.CopyFrom(once)
        return await self._command(command)

    async def close(self) -> None:
        await self.change(journal.Command(close_session=wire.CloseSession()))

    async def _command(self, command: journal.Command) -> journal.Outcome:
        command.client = self._name
        outcome = await self._propose(command)
        if outcome.WhichOneof("result") == "fault":
            raise from_fault(outcome.fault)
        return outcome
