"""The event log: the recent cluster events that `filegrid events` lists."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence

from filegrid.protocol.wire.health_pb2 import Event

MAX_EVENTS = 10_000
"""The number of events kept: a few MiB, and several years for a quiet grid."""

MAX_ELECTIONS = 64

_LAST_NUMBER = "SELECT ifnull(max(number), 0) FROM events"
_ADD = "INSERT INTO events VALUES (?, ?, ?, ?)"
_TRIM = "DELETE FROM events WHERE number <= ?"
_LIST = "SELECT event FROM events ORDER BY number DESC LIMIT ?"
_LIST_OF = "SELECT event FROM events WHERE kind = ? ORDER BY number DESC LIMIT ?"
_LAST_OF = """SELECT event FROM events WHERE node = ? AND kind IN ({})
    ORDER BY number DESC LIMIT 1"""


def note(database: sqlite3.Connection, events: Iterable[Event]) -> int:
    """Append events to the event log and return their number."""
    first: int = database.execute(_LAST_NUMBER).fetchone()[0] + 1
    rows = [
        (number, event.node, event.kind, event.SerializeToString(deterministic=True))
        for number, event in enumerate(events, first)
    ]
    database.executemany(_ADD, rows)
    database.execute(_TRIM, (first + len(rows) - 1 - MAX_EVENTS,))
    return len(rows)


def last_events(database: sqlite3.Connection, limit: int) -> list[Event]:
    """Return the most recent events, oldest first."""
    rows = database.execute(_LIST, (limit,)).fetchall()
    return [Event.FromString(event) for (event,) in reversed(rows)]


def elections(database: sqlite3.Connection) -> list[tuple[str, float]]:
    """Return recent elections as (leader, Unix time), oldest first."""
    rows = database.execute(_LIST_OF, (Event.KIND_ELECTION, MAX_ELECTIONS)).fetchall()
    events = [Event.FromString(event) for (event,) in reversed(rows)]
    return [(event.node, event.at_ms / 1000) for event in events]


def last_event(
    database: sqlite3.Connection, node: str, kinds: Sequence[Event.Kind.ValueType]
) -> Event | None:
    """Return the most recent event of one of these kinds about the server named `node`."""
    marks = ",".join("?" * len(kinds))
    row = database.execute(_LAST_OF.format(marks), (node, *kinds)).fetchone()
    return None if row is None else Event.FromString(row[0])
