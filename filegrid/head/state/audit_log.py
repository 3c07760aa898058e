"""Who changed what, the last of it: `filegrid watch` follows it, `filegrid events --who` lists it.

A change is noted in the transaction that makes it, so that every head that leads knows all of them,
in one order and without a gap. Numbers rise by one. Each lineage begins at a number of its own that
no earlier one comes to: who saw changes that a restore undid is never told that it missed nothing.
"""

from __future__ import annotations

import sqlite3
from typing import Any

from filegrid.errors import HistoryGone
from filegrid.head.state.nodes import Stored
from filegrid.head.state.rows import Row, write_rows
from filegrid.head.state.schema import MAX_INTEGER, RegisterFile
from filegrid.levels import Level
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.history_pb2 import Change

MADE = "made"
REPLACED = "replaced"
APPENDED = "appended"
REMOVED = "removed"
MOVED = "moved"
ATTRIBUTES = "attributes"
RESTORED = "restored"

FILE_KINDS = frozenset({MADE, REPLACED, APPENDED, REMOVED, MOVED, ATTRIBUTES, RESTORED})
"""What happens to files and folders."""

MAX_CHANGES = 100_000
"""Kept, and `TRIMMED` more at times."""

MAX_BYTES = 32 * 1024 * 1024
"""Likewise; of ordinary paths it is less than half of that."""

TRIMMED = 1000
"""The oldest go so many at a time."""

_LINEAGE_BITS = 44
"""For the numbers of one lineage: 50 years of 10,000 changes a second. With fewer than 500 lineages
they are exact in JSON for every reader."""

_SUMS = "SELECT ifnull(max(number), 0), count(*), ifnull(sum(length(change)), 0) FROM changes"
_ADD = "INSERT INTO changes VALUES (ROWS)"
_OLDEST = """SELECT max(number), sum(length(change)) FROM
    (SELECT number, change FROM changes ORDER BY number LIMIT ?)"""
_TRIM = "DELETE FROM changes WHERE number <= ?"
_ENDS = """SELECT ifnull((SELECT min(number) FROM changes), 0),
    ifnull((SELECT max(number) FROM changes), 0)"""  # asked for both at once SQLite reads them all
_KNOWN = "SELECT 1 FROM changes WHERE number IN (?1, ?1 + 1)"
_AFTER = "SELECT number, change FROM changes WHERE number > ? ORDER BY number LIMIT ?"


class History:
    """The changes, for those who make them.

    :ivar noted_index: of the last entry of which something was noted.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        self.noted_index = 0
        self._noted: list[Change] = []  # not written yet
        self._sums: tuple[int, int, int] | None = None  # last number, count and bytes of the table

    def note(self, entry: journal.Entry, kind: str, path: str, **more: Any) -> None:
        """Something was done by this entry; nothing is noted before all heads know how.

        :param more: other fields of wire.Change.
        """
        self._note(entry, Change(kind=kind, path=path, **more))

    def touched(
        self, entry: journal.Entry, kind: str, path: str, node: Stored, folder: int = 0, **more: Any
    ) -> None:
        """As :meth:`note`, of a file or folder.

        :param folder: in which it is now, if that is another one.
        """
        change = Change(**more)  # to set a field takes half as long as to pass it
        change.kind, change.path = kind, path
        change.version, change.folder = node.version, folder or node.parent
        if node.is_folder:
            change.is_folder, change.node = True, node.id
        self._note(entry, change)

    def _note(self, entry: journal.Entry, change: Change) -> None:
        if self._registers.now.level >= Level.RIGHTS:
            command = entry.command
            asker = command.asked_by
            change.at_ms = command.wall_ms
            change.who, change.host = asker.name or command.client, asker.host
            self.noted_index = entry.index
            self._noted.append(change)

    def write(self) -> None:
        """Bring the table up to all changes so far: together they take half the time."""
        noted, self._noted = self._noted, []
        if not noted:
            return
        last, count, size = self._sums or self._database.execute(_SUMS).fetchone()
        last = max(last, self._registers.now.lineage - 1 << _LINEAGE_BITS)
        rows: list[Row] = []
        for change in noted:
            stored = change.SerializeToString(deterministic=True)
            last, count, size = last + 1, count + 1, size + len(stored)
            rows.append((last, stored))
            if count > MAX_CHANGES + TRIMMED or size >= MAX_BYTES:
                # At the same change at every head, however many each applies at once.
                write_rows(self._database, _ADD, rows)
                rows.clear()
                until, trimmed = self._database.execute(_OLDEST, (TRIMMED,)).fetchone()
                count -= self._database.execute(_TRIM, (until,)).rowcount
                size -= trimmed
        write_rows(self._database, _ADD, rows)
        self._sums = last, count, size

    def forget(self) -> None:
        """After a rollback: drop what was noted, and what may not be so any more."""
        self._noted.clear()
        self._sums = None


def ends(database: sqlite3.Connection) -> tuple[int, int]:
    """The numbers of the first and the last change that are kept; zeros where there is none yet."""
    found: tuple[int, int] = database.execute(_ENDS).fetchone()
    return found


def need_all_after(database: sqlite3.Connection, number: int) -> None:
    """See that all that came after this change is kept.

    :raises HistoryGone: where it is not, or where this change is no part of the history any more.
    """
    if database.execute(_KNOWN, (min(number, MAX_INTEGER - 1),)).fetchone() is None:
        first, last = ends(database)
        if number or last:
            old = f"changes before {first} are not kept any more"
            raise HistoryGone(
                old if number < first else "no change that this grid knows has this number",
                str(number),
                advice=f"list anew, then watch from {last}",
                latest=last,
            )


def changes_after(database: sqlite3.Connection, number: int, limit: int) -> list[Change]:
    """The next ones, in order."""
    found = []
    for key, stored in database.execute(_AFTER, (number, limit)):
        change = Change.FromString(stored)
        change.number = key
        found.append(change)
    return found


def concerns(change: Change, path: str) -> bool:
    """Whether something happened to what is at this path, or below it.

    :param path: as :func:`filegrid.model.join_path` writes it; nothing: everything counts.
    """
    return (
        not path
        or any(is_within(one, path) for one in (change.path, change.source))
        or any(is_within(path, one) for one in carried(change))
    )


def carried(change: Change) -> list[str]:
    """Folders that came or went with all that was in them: that tells of everything below."""
    if not change.is_folder or change.kind not in (MOVED, REMOVED, RESTORED):
        return []
    return [one for one in (change.path, change.source) if one]


def is_within(path: str, folder: str) -> bool:
    """Whether a path, where it is one, is this folder or lies below it."""
    return path == folder or (bool(path) and path.startswith(folder.rstrip("/") + "/"))
