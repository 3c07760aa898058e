"""The secrets that sign chunk tickets, the tokens with which clients access chunks, and the current
rotation period (:mod:`filegrid.auth.tickets`).
"""

from __future__ import annotations

import sqlite3

from filegrid.auth.tickets import LIFE_PERIODS
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import TicketKeys

KEPT_SECRETS = 3
"""The number of ticket secrets kept: the previous, the current and the next."""

EXPIRE_ALL = -1
"""A value stored instead of a ticket period's start time. It means that access was revoked, so all
chunk tickets must expire when the current period ends.
"""

_FIND = "SELECT keys, begun_ms FROM tickets WHERE id = 1"
_END = f"UPDATE tickets SET begun_ms = {EXPIRE_ALL}"
_SET = "INSERT OR REPLACE INTO tickets VALUES (1, ?, ?)"


def find(database: sqlite3.Connection) -> tuple[TicketKeys, int]:
    """Return the keys that sign chunk tickets, and the log time at which their period began.

    The keys are initially empty. The time is `EXPIRE_ALL` if all tickets are to be invalidated.
    """
    row = database.execute(_FIND).fetchone()
    return (TicketKeys.FromString(row[0]), row[1]) if row is not None else (TicketKeys(), 0)


def invalidate_all(database: sqlite3.Connection) -> None:
    """Make all existing chunk tickets (clients' access tokens) expire when their signing secret is
    next rotated.

    The leader rotates it soon, once for all permissions revoked at about the same time. Clients
    that still have access then request new tickets.
    """
    database.execute(_END)


class TicketCommands:
    """The handler of the log command that starts a new period by rotating the chunk ticket
    secret.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def begin_period(
        self, change: journal.BeginTicketPeriod, entry: journal.Entry
    ) -> journal.Outcome:
        keys, begun_ms = find(self._database)
        keys.period += LIFE_PERIODS if begun_ms == EXPIRE_ALL else 1
        if change.secret:
            keys.newest += 1
            keys.secrets.append(change.secret)
            del keys.secrets[:-KEPT_SECRETS]
        self._database.execute(_SET, (keys.SerializeToString(), entry.command.log_time_ms))
        return journal.Outcome(count=1)
