"""The certificate revocation list.

The state machine decides what may be revoked, so that even concurrent revocations cannot lock out
all operators or lose data:

- An operator cannot revoke their own name, or use a revoked certificate to revoke another. At least
  one operator therefore remains.
- A head can be revoked only after it has lost its vote, so the quorum is never affected.
- A chunk server can be revoked only after it is drained, or if the operator declares it lost.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterable

from filegrid.auth.revocations import VALID_BEFORE_SECONDS
from filegrid.errors import InvalidRequest, NotPermitted
from filegrid.head.state import invitations, shares, tickets
from filegrid.head.state.schema import RegisterFile
from filegrid.model import SessionId
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal

MAX_REVOKED = 10_000
"""The most names on the certificate revocation list, which every node fetches in one frame."""

NAME = re.compile(r"(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}")
"""The syntax of a name in a certificate (:mod:`filegrid.net.pki.certificates`)."""

_LIST = "SELECT name, until FROM revoked ORDER BY name"
_COUNT = "SELECT count(*) FROM revoked"
_UNTIL = "SELECT until FROM revoked WHERE name = ?"
_SET = "INSERT OR REPLACE INTO revoked VALUES (?, ?)"
_SESSIONS = "SELECT id FROM sessions WHERE client = ? ORDER BY id"
_REMEMBER = """INSERT INTO revoked VALUES (?, ?)
    ON CONFLICT (name) DO UPDATE SET until = max(until, excluded.until)"""
_FORGET = "DELETE FROM revoked WHERE name = ?"
_HAS_VOTE = """SELECT 1 FROM voters WHERE name = ?1
    UNION SELECT 1 FROM heads WHERE name = ?1 AND wanted"""
_HOLDS = "SELECT 1 FROM servers WHERE name = ? AND standing <> ?"
_WAS_SEEN = """SELECT 1 FROM sessions WHERE client = ?1
    UNION SELECT 1 FROM servers WHERE name = ?1 UNION SELECT 1 FROM heads WHERE name = ?1
    UNION SELECT 1 FROM invitations WHERE name = ?1"""


def revocations(database: sqlite3.Connection) -> list[wire.Revocation]:
    """Return all revocations, sorted by name."""
    rows = database.execute(_LIST)
    return [wire.Revocation(name=name, until=until) for name, until in rows]


def is_known(database: sqlite3.Connection, name: str) -> bool:
    """Return whether a name belongs to a known session, server, head or invitation."""
    return database.execute(_WAS_SEEN, (name,)).fetchone() is not None


def merge_revocations(
    database: sqlite3.Connection, found: Iterable[wire.Revocation], nodes: Iterable[str]
) -> None:
    """Add the revocations found on chunk servers to a restored database, which may predate them.

    :param nodes: the nodes of the new grid, whose revocations are cleared. They keep their
        certificates, even if the old grid had removed them or declared them lost.
    """
    for one in found:
        known = database.execute(_UNTIL, (one.name,)).fetchone()
        # revoked after the backup, and so after its links
        if known is None or known[0] < one.until:
            shares.revoke(database, one.name)
        database.execute(_REMEMBER, (one.name, one.until))
    database.executemany(_FORGET, [(name,) for name in nodes])


class RevocationCommands:
    """The handler of the log command that revokes certificates."""

    def __init__(
        self,
        database: sqlite3.Connection,
        registers: RegisterFile,
        end_session: Callable[[SessionId], None],
    ) -> None:
        self._database = database
        self._registers = registers
        self._end_session = end_session

    def revoke(self, change: wire.Revoke, entry: journal.Entry) -> journal.Outcome:
        self._check_allowed(change, entry.command.asked_by)
        issued_now = entry.command.wall_ms // 1000 - VALID_BEFORE_SECONDS
        invitations.revoke(self._database, change.name)
        shares.revoke(self._database, change.name)
        before = self._until(change.name)
        until = max(change.until, issued_now, before or 0)
        if until == before:
            return journal.Outcome(count=0)
        self._database.execute(_SET, (change.name, until))
        self._registers.now.revocations += 1
        tickets.invalidate_all(self._database)  # including gateways' tickets for this name
        # Ending the sessions also rejects the commands that this name has already sent.
        for (session,) in self._database.execute(_SESSIONS, (change.name,)).fetchall():
            self._end_session(SessionId(session))
        return journal.Outcome(count=1)

    def _check_allowed(self, change: wire.Revoke, asker: journal.Asker) -> None:
        name = change.name
        if not NAME.fullmatch(name):
            raise InvalidRequest("this is not a valid certificate name", repr(name[:64]))
        if name == asker.name:
            raise InvalidRequest(
                "you cannot revoke your own certificate",
                name,
                advice="issue another operator certificate, and use it to revoke this one",
            )
        until = self._until(asker.name)
        if until is not None and change.asked_from <= until:
            raise NotPermitted(f"the certificate of {asker.name} was revoked")
        if self._is(_HAS_VOTE, name):
            raise InvalidRequest(
                "cannot revoke a head that still has a vote",
                name,
                advice=f"remove it first with: filegrid heads remove {name}",
            )
        if not change.lose_server and self._is(_HOLDS, name, journal.STANDING_DRAINED):
            raise InvalidRequest(
                "this chunk server may hold the only replica of some chunks",
                name,
                advice=f"drain it first with 'filegrid drain {name}', or declare it lost with "
                "--lose-server (see 'filegrid whatif')",
            )
        if self._until(name) is None and self._count() >= MAX_REVOKED:
            raise InvalidRequest(
                f"the limit of {MAX_REVOKED} revoked names has been reached",
                name,
                advice="create a new certificate authority and reissue all certificates",
            )

    def _until(self, name: str) -> int | None:
        row = self._database.execute(_UNTIL, (name,)).fetchone()
        return row[0] if row else None

    def _is(self, question: str, *values: object) -> bool:
        return self._database.execute(question, values).fetchone() is not None

    def _count(self) -> int:
        count: int = self._database.execute(_COUNT).fetchone()[0]
        return count
