"""Invitations to join the grid, and the delegated authority that signs new certificates."""

from __future__ import annotations

import sqlite3
from typing import NamedTuple

from filegrid.errors import Busy, InvalidRequest, NotPermitted
from filegrid.head.state.schema import RegisterFile
from filegrid.protocol.wire import joining_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal

MAX_INVITATIONS = 1000
"""The most invitations stored at once. Operators normally create only a few."""

KEPT_MS = 7 * 24 * 3600 * 1000
"""How long an expired invitation is kept, so that a late join gets a specific error."""

_SET_DELEGATE = "INSERT OR REPLACE INTO delegates VALUES (1, ?)"
_DELEGATE = "SELECT delegate FROM delegates"
_FORGET = "DELETE FROM invitations WHERE ends_ms < ?"
_COUNT = "SELECT count(*) FROM invitations"
_EXPECT = "INSERT OR IGNORE INTO invitations VALUES (?, ?, ?, ?, x'', ?)"
_FIND = "SELECT role, name, ends_ms, public_key FROM invitations WHERE id = ?"
_WELCOME = "UPDATE invitations SET public_key = ? WHERE id = ?"
_REVOKE = "DELETE FROM invitations WHERE name = ?1 OR asked_by = ?1"

_ANOTHER = "ask an operator to create a new one with 'filegrid invite'"


class InvitationRow(NamedTuple):
    """A stored invitation, which lets one node or client obtain a certificate with this role and
    name.
    """

    role: str
    name: str
    ends_ms: int
    """The time at which the invitation expires, on the replicated log's clock."""
    public_key: bytes
    """The public key that redeemed the invitation; empty while it is unused."""


class InvitationCommands:
    """The handlers of the log commands that create and redeem invitations."""

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers

    def delegate(self, change: wire.Delegate, entry: journal.Entry) -> journal.Outcome:
        row = change.SerializeToString(deterministic=True)
        return journal.Outcome(count=self._database.execute(_SET_DELEGATE, (row,)).rowcount)

    def invite(self, change: wire.Expect, entry: journal.Entry) -> journal.Outcome:
        now_ms = self._registers.now.log_time_ms
        self._database.execute(_FORGET, (now_ms - KEPT_MS,))
        if self._database.execute(_COUNT).fetchone()[0] >= MAX_INVITATIONS:
            raise Busy(
                f"the limit of {MAX_INVITATIONS} invitations per week has been reached",
                retry_after_seconds=1,
            )
        who = entry.command.asked_by.name
        row = (change.invitation, change.role, change.name, now_ms + change.lasts_ms, who)
        return journal.Outcome(count=self._database.execute(_EXPECT, row).rowcount)

    def join(self, change: wire.Welcome, entry: journal.Entry) -> journal.Outcome:
        """Redeem an invitation to join the grid. Idempotent for the same public key, since a
        response can be lost.
        """
        expected = find(self._database, change.invitation)
        if expected is None:
            raise unknown_invitation()
        who = f"{expected.role} {expected.name}"
        if expected.public_key not in (b"", change.public_key):
            raise NotPermitted("this invitation has already been used", who, advice=_ANOTHER)
        late_ms = self._registers.now.log_time_ms - expected.ends_ms
        if late_ms > 0 and not expected.public_key:
            minutes = late_ms // 60_000 + 1
            raise NotPermitted(f"this invitation expired {minutes} min ago", who, advice=_ANOTHER)
        if not change.public_key:
            raise InvalidRequest("the join request has no public key", who)
        row = (change.public_key, change.invitation)
        return journal.Outcome(count=self._database.execute(_WELCOME, row).rowcount)


def unknown_invitation() -> NotPermitted:
    """Return the error for an invitation that expired long ago or was revoked."""
    return NotPermitted("the grid does not know this invitation", advice=_ANOTHER)


def find(database: sqlite3.Connection, invitation: bytes) -> InvitationRow | None:
    row = database.execute(_FIND, (invitation,)).fetchone()
    return None if row is None else InvitationRow(*row)


def revoke(database: sqlite3.Connection, name: str) -> None:
    """Delete the invitations issued to or by a client or node whose certificate was revoked."""
    database.execute(_REVOKE, (name,))


def delegate(database: sqlite3.Connection) -> wire.Delegate | None:
    """Return the intermediate certificate authority with which heads sign certificates, or None if
    there is none.
    """
    row = database.execute(_DELEGATE).fetchone()
    return None if row is None else wire.Delegate.FromString(row[0])
