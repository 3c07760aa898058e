"""Certificates that open nothing any more, as the log has them.

What may be revoked is decided here, so that no two revocations, however close, together leave a
grid that nobody can operate or that has lost what it holds:

- Whoever revokes stays: nobody revokes a certificate of the own name, or with one that was revoked.
  So there is always an operator left.
- A head is revoked once it has no vote, and never takes a majority with it.
- A chunk server is revoked once it was drained, or where the operator says that it is lost.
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
"""Every node has the list, and asks for it as one frame."""

NAME = re.compile(r"(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}")
"""As certificates have them (:mod:`filegrid.net.pki.certificates`)."""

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
    """All of them, in the order of the names."""
    rows = database.execute(_LIST)
    return [wire.Revocation(name=name, until=until) for name, until in rows]


def is_known(database: sqlite3.Connection, name: str) -> bool:
    """Whether a node or a client of this name has left something here, or is invited."""
    return database.execute(_WAS_SEEN, (name,)).fetchone() is not None


def remember(
    database: sqlite3.Connection, found: Iterable[wire.Revocation], nodes: Iterable[str]
) -> None:
    """Add what the chunk servers of an earlier lineage still know to a state that is restored: it
    may be from before.

    :param nodes: of the new grid. They have the certificates that they had, and one that was taken
        out of the old grid, or given up for lost, belongs to this one.
    """
    for one in found:
        known = database.execute(_UNTIL, (one.name,)).fetchone()
        if known is None or known[0] < one.until:  # after the state, and so after all links in it
            shares.revoke(database, one.name)
        database.execute(_REMEMBER, (one.name, one.until))
    database.executemany(_FORGET, [(name,) for name in nodes])


class Revoking:
    """The command; :mod:`filegrid.head.state.commands` says what holds for them all."""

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
        self._need_allowed(change, entry.command.asked_by)
        issued_now = entry.command.wall_ms // 1000 - VALID_BEFORE_SECONDS
        invitations.revoke(self._database, change.name)
        shares.revoke(self._database, change.name)
        before = self._until(change.name)
        until = max(change.until, issued_now, before or 0)
        if until == before:
            return journal.Outcome(count=0)
        self._database.execute(_SET, (change.name, until))
        self._registers.now.revocations += 1
        tickets.end_all(self._database)  # also what gateways have for him, or for his links
        # From here on the log takes nothing of theirs, also what they sent before.
        for (session,) in self._database.execute(_SESSIONS, (change.name,)).fetchall():
            self._end_session(SessionId(session))
        return journal.Outcome(count=1)

    def _need_allowed(self, change: wire.Revoke, asker: journal.Asker) -> None:
        name = change.name
        if not NAME.fullmatch(name):
            raise InvalidRequest("no certificate has such a name", repr(name[:64]))
        if name == asker.name:
            raise InvalidRequest(
                "this is the name of your own certificate, and somebody has to be left",
                name,
                advice="issue another operator's, and revoke this one with that",
            )
        until = self._until(asker.name)
        if until is not None and change.asked_from <= until:
            raise NotPermitted(f"the certificate of {asker.name} was revoked")
        if self._is(_HAS_VOTE, name):
            raise InvalidRequest(
                "this head has a vote",
                name,
                advice=f"take it away first: filegrid heads remove {name}",
            )
        if not change.lose_server and self._is(_HOLDS, name, journal.STANDING_DRAINED):
            raise InvalidRequest(
                "this chunk server may hold what no other has",
                name,
                advice=f"empty it first with 'filegrid drain {name}', or give it up with"
                " --lose-server: see 'filegrid whatif'",
            )
        if self._until(name) is None and self._count() >= MAX_REVOKED:
            raise InvalidRequest(
                f"{MAX_REVOKED} names are revoked, and no more can be",
                name,
                advice="give the grid a new authority, and everybody a certificate of it",
            )

    def _until(self, name: str) -> int | None:
        row = self._database.execute(_UNTIL, (name,)).fetchone()
        return row[0] if row else None

    def _is(self, question: str, *values: object) -> bool:
        return self._database.execute(question, values).fetchone() is not None

    def _count(self) -> int:
        count: int = self._database.execute(_COUNT).fetchone()[0]
        return count
