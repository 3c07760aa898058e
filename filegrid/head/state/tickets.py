"""The secrets and the period of the tickets of chunk servers (:mod:`filegrid.auth.tickets`)."""

from __future__ import annotations

import sqlite3

from filegrid.auth.tickets import LIFE_PERIODS
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import TicketKeys

KEPT_SECRETS = 3
"""The one before, the one in use, and the next one."""

TO_END = -1
"""Instead of the time at which a period began: all tickets are to end with it."""

_FIND = "SELECT keys, begun_ms FROM tickets WHERE id = 1"
_END = f"UPDATE tickets SET begun_ms = {TO_END}"
_SET = "INSERT OR REPLACE INTO tickets VALUES (1, ?, ?)"


def find(database: sqlite3.Connection) -> tuple[TicketKeys, int]:
    """What there is, and the log time at which its period began, or `TO_END`; without secrets at
    first."""
    row = database.execute(_FIND).fetchone()
    return (TicketKeys.FromString(row[0]), row[1]) if row is not None else (TicketKeys(), 0)


def end_all(database: sqlite3.Connection) -> None:
    """No ticket that was made so far is to serve in the next period.

    The leader begins that soon, once for all who lose a right at about the same time: everybody
    else asks for new tickets then.
    """
    database.execute(_END)


class Tickets:
    """Each method is a command; :mod:`filegrid.head.state.commands` says what holds for them
    all.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def begin_period(
        self, change: journal.BeginTicketPeriod, entry: journal.Entry
    ) -> journal.Outcome:
        keys, begun_ms = find(self._database)
        keys.period += LIFE_PERIODS if begun_ms == TO_END else 1
        if change.secret:
            keys.newest += 1
            keys.secrets.append(change.secret)
            del keys.secrets[:-KEPT_SECRETS]
        self._database.execute(_SET, (keys.SerializeToString(), entry.command.log_time_ms))
        return journal.Outcome(count=1)
