"""The namespace: a deterministic state machine on SQLite, fed by the log."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

from filegrid.errors import Unavailable
from filegrid.head.state import shares, snapshot
from filegrid.head.state.authorized_view import AuthorizedView
from filegrid.head.state.commands import CommandDispatcher
from filegrid.head.state.schema import RegisterFile, open_schema
from filegrid.head.state.share_view import ShareView
from filegrid.head.state.view import NamespaceView
from filegrid.model import Right
from filegrid.protocol.wire import journal_pb2 as journal

T = TypeVar("T")

BUSY_MS = 5000
"""The SQLite busy timeout: how long the writer waits for a reader when it must."""


WRITE_BACK_ROWS = 8000
"""The number of changed rows between WAL checkpoints. Each row can add a 4 KiB page to the WAL, and
a much longer WAL slows reads.
"""


MAX_KNOWN_NAMES = 256
MAX_KNOWN_NODES = 1024
"""The most files and folders per client in the permission cache, which limits it to about 25
MiB.
"""

PERMISSION_CHANGING = frozenset({"set_grant", "rename", "remove", "restore_trash", "purge_trash"})
"""The commands that can change permissions on existing folders, and so clear the permission
cache.
"""


class Namespace(NamespaceView):
    """The metadata database: the files, manifests, sessions and servers of a grid.

    The same entries produce the same state on every head, whenever and however often they are
    applied. All times are log time (R9).

    :ivar is_held: whether a transaction has been left open.
    :param database: the connection that applies entries, used by one thread at a time.
    :param readers: a second connection, for a thread that reads while another applies. Without it,
        one thread does both.
    :raises UnsupportedVersion: if this release cannot read the database (R24).
    """

    def __init__(
        self, database: sqlite3.Connection, readers: sqlite3.Connection | None = None
    ) -> None:
        open_schema(database)
        super().__init__(readers or database)
        self._database = database
        self.lost: Callable[[BaseException], None] = lambda error: None
        """The callback for a failure to write applied entries, after which this head must stop."""
        self.is_held = False
        self._registers = RegisterFile(database)
        self._dispatcher = CommandDispatcher(database, self._registers)
        self._inline = self._dispatcher.inline.readable
        self.copies = 0
        """The number of database copies in progress. During a copy, inline data is written to the
        database as well.
        """
        self._written_back_rows = 0
        self._is_open = self._dispatcher.is_open
        self._rights: dict[str, dict[int, Right]] = {}

    @property
    def reads(self) -> sqlite3.Connection:
        """The read connection. Commits any open transaction, which a failed read would abort.

        :raises Unavailable: if the commit fails, which stops this head.
        """
        if self.is_held:
            self.commit()
        return self._readers

    @property
    def applied_index(self) -> int:
        """The index of the last applied log entry. Only the thread that applies entries may read
        it; other threads use :meth:`registers`.
        """
        return self._registers.now.applied_index

    @property
    def log_time_ms(self) -> int:
        """The replicated clock's time in the last applied log entry. Only the thread that applies
        entries may read it.
        """
        return self._registers.now.log_time_ms

    @property
    def is_open(self) -> bool:
        """Whether the grid has no access grants, so that every client has full access. Cached,
        because every read checks it.
        """
        return self._is_open

    def seen_by(self, asker: journal.Asker) -> AuthorizedView:
        """Return the namespace filtered by a caller's permissions, valid for one request."""
        known, share = self._known_rights(asker.name), shares.held_by(self.reads, asker)
        if share is not None:
            return ShareView(self, asker, known, share)
        return AuthorizedView(self, asker, known)

    def _known_rights(self, name: str) -> dict[int, Right]:
        """Return a client's mutable permission cache, which may be momentarily stale."""
        # A request that still holds an invalidated cache adds only to that discarded copy.
        rights = self._rights
        if len(rights) >= MAX_KNOWN_NAMES:
            rights.clear()
        known = rights.setdefault(name, {})
        if len(known) >= MAX_KNOWN_NODES:
            known.clear()
        return known

    def apply(
        self, entries: Sequence[journal.Entry], *, hold: bool = False
    ) -> list[journal.Outcome]:
        """Apply log entries to the database and update the applied index in one transaction (R8).

        :param hold: leave the transaction open for later entries and defer the writes, which cost
            more than computing the outcomes. Until :meth:`commit`, only this thread may read or
            apply.
        :returns: the outcome of each entry; an empty one if the entry was already applied.
        """
        applied = self._registers.now.applied_index
        outcomes: list[journal.Outcome] = []
        if not self.is_held:
            self._database.execute("BEGIN IMMEDIATE")
        with self._rollback_on_error():
            self._dispatcher.fetch(entries)
            for entry in entries:
                if entry.index <= applied:
                    outcomes.append(journal.Outcome())
                    continue
                assert entry.index == self._registers.now.applied_index + 1, entry.index
                outcomes.append(self._dispatcher.apply(entry))
            if self.copies:
                self._dispatcher.inline.write()
            if not hold:
                self._finish()
        self.is_held = hold
        self._is_open = self._dispatcher.is_open
        if not PERMISSION_CHANGING.isdisjoint(
            entry.command.WhichOneof("change") or "" for entry in entries
        ):
            self._rights = {}
        return outcomes

    def commit(self) -> None:
        """Commit the transaction that was left open, if any."""
        if self.is_held:
            with self._rollback_on_error():
                self._finish()
            self.is_held = False

    def _finish(self) -> None:
        self._dispatcher.finish()
        self._database.execute("COMMIT")
        self._dispatcher.inline.end()

    @contextmanager
    def _rollback_on_error(self) -> Iterator[None]:
        """Roll the metadata database back to the last commit if the block fails.

        :raises Unavailable: if that undoes outcomes already reported, which stops this head.
        """
        try:
            yield
        except BaseException as error:
            had_more, self.is_held = self.is_held, False
            if had_more:
                self.lost(error)
            if self._database.in_transaction:
                self._database.execute("ROLLBACK")
            self._dispatcher.forget()
            if had_more:
                raise Unavailable(
                    "this head is stopping because it could not write its metadata database"
                ) from error
            raise

    def persist_inline(self) -> None:
        """Write all in-memory inline data to the database, so that it no longer needs the log."""
        self._write(self._dispatcher.inline.write)

    def replay_inline(self, entries: Sequence[journal.Entry]) -> int:
        """Restore missing inline data from applied entries (:mod:`filegrid.head.inline.replay`).

        :returns: the number of contents restored.
        """
        return self._dispatcher.inline.replay(entries)

    def add_inline_placeholders(self) -> None:
        """Insert empty placeholders for inline data that is missing from both the database and the
        log.

        Apply the remaining entries next, then call :meth:`mark_inline_lost`.
        """
        self._write(self._dispatcher.inline.add_placeholders)

    def mark_inline_lost(self) -> int:
        """Mark unrecoverable inline data as lost. Its files remain and report missing chunks.

        :returns: the number of lost chunks.
        """
        return self._write(self._dispatcher.inline.mark_lost)

    def _write(self, change: Callable[[], T]) -> T:
        """Run a change that does not come from a log entry, in its own transaction."""
        self._database.execute("BEGIN IMMEDIATE")
        with self._rollback_on_error():
            done = change()
            self._finish()
        return done

    def count_missing(self) -> int:
        """Return the number of inline chunks that must be replayed from the log."""
        return self._dispatcher.inline.count_missing()

    @property
    def needs_write_back(self) -> bool:
        """Whether SQLite's WAL has grown enough to call :meth:`write_back`."""
        return self._database.total_changes - self._written_back_rows >= WRITE_BACK_ROWS

    def write_back(self) -> None:
        """Checkpoint SQLite's WAL into the database file. This waits for the disk.

        Changes are blocked meanwhile; checkpointing on a separate connection does not improve tail
        latency. If a sync fails here, this head stops before the database file receives any WAL
        data that is not on disk (R16).
        """
        self._written_back_rows = self._database.total_changes
        self._database.execute("PRAGMA wal_checkpoint(PASSIVE)")

    def replace(self, read: Callable[[int], bytes]) -> None:
        """Durably replace the database with another head's snapshot. Call :meth:`checkpoint` next.

        :param read: returns the next n bytes of the stream from :func:`.snapshot.pages`.
        :raises IntegrityError: if the stream is invalid; the state is then unchanged.
        """
        # Sync on commit, because a running backup can block the checkpoint that follows.
        self._database.execute("PRAGMA synchronous = FULL")
        try:
            snapshot.load(self._database, read)
        finally:
            self._database.execute("PRAGMA synchronous = NORMAL")
        self._dispatcher.forget()
        self._dispatcher.inline.in_memory.clear()
        self._is_open, self._rights = self._dispatcher.is_open, {}

    def checkpoint(self) -> int:
        """Make the applied entries durable in the database file itself.

        :returns: the index up to which the log may be truncated, or 0 if a reader blocked the
            checkpoint (R8).
        """
        # Do not wait for readers: a running backup reads for a long time.
        self._database.execute("PRAGMA busy_timeout = 0")
        try:
            row = self._database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        finally:
            self._database.execute(f"PRAGMA busy_timeout = {BUSY_MS}")
        if row[0]:
            return 0
        still_needed = (one.log_index - 1 for one in self._dispatcher.inline.in_memory.values())
        return min(still_needed, default=self._registers.now.applied_index)
