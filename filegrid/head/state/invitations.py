"""Who may come to the grid, and by which authority the heads let them in."""

from __future__ import annotations

import sqlite3
from typing import NamedTuple

from filegrid.errors import Busy, InvalidRequest, NotPermitted
from filegrid.head.state.schema import RegisterFile
from filegrid.protocol.wire import joining_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal

MAX_EXPECTED = 1000
"""Invitations that are kept at once; a person makes a few of them."""

KEPT_MS = 7 * 24 * 3600 * 1000
"""An invitation that has ended is remembered so long: who comes late is told so."""

_SET_DELEGATE = "INSERT OR REPLACE INTO delegates VALUES (1, ?)"
_DELEGATE = "SELECT delegate FROM delegates"
_FORGET = "DELETE FROM invitations WHERE ends_ms < ?"
_COUNT = "SELECT count(*) FROM invitations"
_EXPECT = "INSERT OR IGNORE INTO invitations VALUES (?, ?, ?, ?, x'', ?)"
_FIND = "SELECT role, name, ends_ms, public_key FROM invitations WHERE id = ?"
_WELCOME = "UPDATE invitations SET public_key = ? WHERE id = ?"
_REVOKE = "DELETE FROM invitations WHERE name = ?1 OR asked_by = ?1"

_ANOTHER = "ask an operator for another one: filegrid invite"


class Expected(NamedTuple):
    """For whom an invitation is."""

    role: str
    name: str
    ends_ms: int
    """In log time."""
    public_key: bytes
    """Of who came with it; empty before."""


class Joining:
    """What the commands of the log do to invitations."""

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers

    def delegate(self, change: wire.Delegate, entry: journal.Entry) -> journal.Outcome:
        row = change.SerializeToString(deterministic=True)
        return journal.Outcome(count=self._database.execute(_SET_DELEGATE, (row,)).rowcount)

    def invite(self, change: wire.Expect, entry: journal.Entry) -> journal.Outcome:
        now_ms = self._registers.now.log_time_ms
        self._database.execute(_FORGET, (now_ms - KEPT_MS,))
        if self._database.execute(_COUNT).fetchone()[0] >= MAX_EXPECTED:
            raise Busy(f"{MAX_EXPECTED} invitations were made within a week", retry_after_seconds=1)
        who = entry.command.asked_by.name
        row = (change.invitation, change.role, change.name, now_ms + change.lasts_ms, who)
        return journal.Outcome(count=self._database.execute(_EXPECT, row).rowcount)

    def join(self, change: wire.Welcome, entry: journal.Entry) -> journal.Outcome:
        """The same key may come again: the answer may have been lost."""
        expected = find(self._database, change.invitation)
        if expected is None:
            raise unknown()
        who = f"{expected.role} {expected.name}"
        if expected.public_key not in (b"", change.public_key):
            raise NotPermitted("this invitation was used already", who, advice=_ANOTHER)
        late_ms = self._registers.now.log_time_ms - expected.ends_ms
        if late_ms > 0 and not expected.public_key:
            minutes = late_ms // 60_000 + 1
            raise NotPermitted(f"this invitation ended {minutes} min ago", who, advice=_ANOTHER)
        if not change.public_key:
            raise InvalidRequest("nobody comes without a key", who)
        row = (change.public_key, change.invitation)
        return journal.Outcome(count=self._database.execute(_WELCOME, row).rowcount)


def unknown() -> NotPermitted:
    """Of an invitation that ended long ago, or ended with who was revoked."""
    return NotPermitted("the grid does not know this invitation", advice=_ANOTHER)


def find(database: sqlite3.Connection, invitation: bytes) -> Expected | None:
    row = database.execute(_FIND, (invitation,)).fetchone()
    return None if row is None else Expected(*row)


def revoke(database: sqlite3.Connection, name: str) -> None:
    """Nobody comes any more by an invitation for somebody who is revoked, or from him."""
    database.execute(_REVOKE, (name,))


def delegate(database: sqlite3.Connection) -> wire.Delegate | None:
    """What heads sign with."""
    row = database.execute(_DELEGATE).fetchone()
    return None if row is None else wire.Delegate.FromString(row[0])
