"""The audit log of recent changes, which `filegrid watch` and `filegrid events --who` read.

Each change is recorded in the transaction that makes it, so every leader has the same gapless
sequence. Change numbers increase by one. After a restore from backup they jump to a number that the
earlier history cannot reach, so a watcher that saw changes undone by the restore always detects the
gap.
"""

from __future__ import annotations

import sqlite3
from typing import Any

from filegrid.errors import HistoryGone
from filegrid.head.state.nodes import NodeRow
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
"""The kinds of audit records that concern files and folders."""

MAX_CHANGES = 100_000
"""The number of audit records kept. The table may exceed it by up to `TRIM_BATCH`."""

MAX_BYTES = 32 * 1024 * 1024
"""The size limit of the audit log. With typical paths it uses less than half of this."""

TRIM_BATCH = 1000
"""The number of old audit records deleted at a time."""

_LINEAGE_BITS = 44
"""The bits for change numbers within a lineage: 50 years at 10,000 changes per second. With fewer
than 500 lineages, every JSON parser represents the numbers exactly.
"""

_SUMS = "SELECT ifnull(max(number), 0), count(*), ifnull(sum(length(change)), 0) FROM changes"
_ADD = "INSERT INTO changes VALUES (ROWS)"
_OLDEST = """SELECT max(number), sum(length(change)) FROM
    (SELECT number, change FROM changes ORDER BY number LIMIT ?)"""
_TRIM = "DELETE FROM changes WHERE number <= ?"
_ENDS = """SELECT ifnull((SELECT min(number) FROM changes), 0),
    ifnull((SELECT max(number) FROM changes), 0)"""  # min and max together cause a full scan
_KNOWN = "SELECT 1 FROM changes WHERE number IN (?1, ?1 + 1)"
_AFTER = "SELECT number, change FROM changes WHERE number > ? ORDER BY number LIMIT ?"


class AuditLog:
    """The writer of the audit log.

    :ivar recorded_index: the index of the last log entry that produced an audit record.
    """

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers
        self.recorded_index = 0
        self._pending: list[Change] = []  # not written yet
        self._sums: tuple[int, int, int] | None = None  # the table's last number, rows and bytes

    def record(self, entry: journal.Entry, kind: str, path: str, **more: Any) -> None:
        """Record a change made by a log entry, provided that all heads support the audit log.

        :param more: other fields of wire.Change.
        """
        self._append(entry, Change(kind=kind, path=path, **more))

    def record_node(
        self,
        entry: journal.Entry,
        kind: str,
        path: str,
        node: NodeRow,
        folder: int = 0,
        **more: Any,
    ) -> None:
        """Add an audit record for a change to a file or folder.

        :param folder: the node's new parent, if it has moved.
        """
        change = Change(**more)  # assigning a field is twice as fast as passing it
        change.kind, change.path = kind, path
        change.version, change.folder = node.version, folder or node.parent
        if node.is_folder:
            change.is_folder, change.node = True, node.id
        self._append(entry, change)

    def _append(self, entry: journal.Entry, change: Change) -> None:
        if self._registers.now.level >= Level.RIGHTS:
            command = entry.command
            asker = command.asked_by
            change.at_ms = command.wall_ms
            change.who, change.host = asker.name or command.client, asker.host
            self.recorded_index = entry.index
            self._pending.append(change)

    def write(self) -> None:
        """Insert the buffered audit records in one batch, which is twice as fast as one by one."""
        pending, self._pending = self._pending, []
        if not pending:
            return
        last, count, size = self._sums or self._database.execute(_SUMS).fetchone()
        last = max(last, self._registers.now.lineage - 1 << _LINEAGE_BITS)
        rows: list[Row] = []
        for change in pending:
            stored = change.SerializeToString(deterministic=True)
            last, count, size = last + 1, count + 1, size + len(stored)
            rows.append((last, stored))
            if count > MAX_CHANGES + TRIM_BATCH or size >= MAX_BYTES:
                # Trim at the same record on every head, regardless of its batch size.
                write_rows(self._database, _ADD, rows)
                rows.clear()
                until, trimmed = self._database.execute(_OLDEST, (TRIM_BATCH,)).fetchone()
                count -= self._database.execute(_TRIM, (until,)).rowcount
                size -= trimmed
        write_rows(self._database, _ADD, rows)
        self._sums = last, count, size

    def forget(self) -> None:
        """Discard buffered records and cached totals after a rollback."""
        self._pending.clear()
        self._sums = None


def ends(database: sqlite3.Connection) -> tuple[int, int]:
    """Return the numbers of the first and last retained changes, or zeros if there are none."""
    found: tuple[int, int] = database.execute(_ENDS).fetchone()
    return found


def check_retained(database: sqlite3.Connection, number: int) -> None:
    """Check that every change after `number` is still in the audit log.

    :raises HistoryGone: if some were trimmed, or `number` is not part of this grid's history.
    """
    if database.execute(_KNOWN, (min(number, MAX_INTEGER - 1),)).fetchone() is None:
        first, last = ends(database)
        if number or last:
            old = f"changes before {first} are no longer in the audit log"
            raise HistoryGone(
                old if number < first else "the audit log has no change with this number",
                str(number),
                advice=f"list the files again, then watch from {last}",
                latest=last,
            )


def changes_after(database: sqlite3.Connection, number: int, limit: int) -> list[Change]:
    """Return up to `limit` changes after `number`, in order."""
    found = []
    for key, stored in database.execute(_AFTER, (number, limit)):
        change = Change.FromString(stored)
        change.number = key
        found.append(change)
    return found


def concerns(change: Change, path: str) -> bool:
    """Return whether a change affects a path or anything below it.

    :param path: normalized by :func:`filegrid.model.join_path`; empty matches every change.
    """
    return (
        not path
        or any(is_within(one, path) for one in (change.path, change.source))
        or any(is_within(path, one) for one in affected_subtrees(change))
    )


def affected_subtrees(change: Change) -> list[str]:
    """Return the folders whose whole subtree a change moved, removed or restored."""
    if not change.is_folder or change.kind not in (MOVED, REMOVED, RESTORED):
        return []
    return [one for one in (change.path, change.source) if one]


def is_within(path: str, folder: str) -> bool:
    """Return whether a path is `folder` or is below it."""
    return path == folder or (bool(path) and path.startswith(folder.rstrip("/") + "/"))
