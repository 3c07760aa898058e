"""The namespace: a deterministic state machine on SQLite, fed by the log."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar

from filegrid.errors import Unavailable
from filegrid.head.state import shares, snapshot
from filegrid.head.state.authorized_view import Sight
from filegrid.head.state.commands import Changes
from filegrid.head.state.schema import RegisterFile, open_schema
from filegrid.head.state.share_view import SharedSight
from filegrid.head.state.view import View
from filegrid.model import Right
from filegrid.protocol.wire import journal_pb2 as journal

T = TypeVar("T")

BUSY_MS = 5000
"""How long the state waits for a reader where it has to: until the next start nothing else does."""


WRITE_BACK_ROWS = 8000
"""Changed rows between two moves of SQLite's own log into its database. Each may take a page of
4 KiB there: much more, and the log takes long to read."""


MAX_KNOWN_NAMES = 256
MAX_KNOWN_NODES = 1024
"""Of each name it is remembered what it may do with so many; some 25 MiB, if ever."""

MOVING = frozenset({"set_grant", "rename", "remove", "restore_trash", "purge_trash"})
"""Commands after which somebody may have another right in a folder that is there."""


class Namespace(View):
    """Names, manifests, sessions and servers of a grid.

    The same entries make the same state at every head, whenever and however often they are
    applied. Time is the log's (R9).

    :ivar is_held: whether a transaction was left open.
    :param database: where entries are applied, by one thread at a time.
    :param readers: a second connection to the same database, for the thread that reads while
        another applies; without it one thread does both.
    :raises UnsupportedVersion: for a database that another release made (R24).
    """

    def __init__(
        self, database: sqlite3.Connection, readers: sqlite3.Connection | None = None
    ) -> None:
        open_schema(database)
        super().__init__(readers or database)
        self._database = database
        self.lost: Callable[[BaseException], None] = lambda error: None
        """Told why, where what was applied could not be written: this head must end."""
        self.is_held = False
        self._registers = RegisterFile(database)
        self._changes = Changes(database, self._registers)
        self._fresh = self._changes.inline.readable
        self.copies = 0
        """That are being made of the database. While there are any, all is written there."""
        self._written_back_rows = 0
        self._is_open = self._changes.is_open
        self._rights: dict[str, dict[int, Right]] = {}

    @property
    def reads(self) -> sqlite3.Connection:
        """Commits first what was left open: a read that fails would take all of that back.

        :raises Unavailable: where it cannot be committed, and this head ends.
        """
        if self.is_held:
            self.commit()
        return self._readers

    @property
    def applied_index(self) -> int:
        """For the thread that applies; others ask :meth:`registers`."""
        return self._registers.now.applied_index

    @property
    def log_time_ms(self) -> int:
        """Of the last applied entry; for the thread that applies."""
        return self._registers.now.log_time_ms

    @property
    def is_open(self) -> bool:
        """From memory: it is asked with every read."""
        return self._is_open

    def seen_by(self, asker: journal.Asker) -> Sight:
        """The same names as one asker may see them, for the time of one request."""
        known, share = self._known_rights(asker.name), shares.held_by(self.reads, asker)
        if share is not None:
            return SharedSight(self, asker, known, share)
        return Sight(self, asker, known)

    def _known_rights(self, name: str) -> dict[int, Right]:
        """What somebody may do with some nodes, as of now or a moment ago; it may be added to."""
        # Whoever has the old ones while they are dropped adds to those, and nobody sees it.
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
        """Apply entries, in one transaction with the index up to which they were applied (R8).

        :param hold: leave it open, for what is applied next, and write as little as can be: that
            costs more than to know what becomes of the entries. Until :meth:`commit` this thread
            alone reads and applies.
        :returns: for each entry its outcome; an empty one where the entry was applied before.
        """
        applied = self._registers.now.applied_index
        outcomes: list[journal.Outcome] = []
        if not self.is_held:
            self._database.execute("BEGIN IMMEDIATE")
        with self._or_nothing():
            self._changes.fetch(entries)
            for entry in entries:
                if entry.index <= applied:
                    outcomes.append(journal.Outcome())
                    continue
                assert entry.index == self._registers.now.applied_index + 1, entry.index
                outcomes.append(self._changes.apply(entry))
            if self.copies:
                self._changes.inline.write()
            if not hold:
                self._finish()
        self.is_held = hold
        self._is_open = self._changes.is_open
        if not MOVING.isdisjoint(entry.command.WhichOneof("change") or "" for entry in entries):
            self._rights = {}
        return outcomes

    def commit(self) -> None:
        """End the transaction that was left open, if one was."""
        if self.is_held:
            with self._or_nothing():
                self._finish()
            self.is_held = False

    def _finish(self) -> None:
        self._changes.finish()
        self._database.execute("COMMIT")
        self._changes.inline.end()

    @contextmanager
    def _or_nothing(self) -> Iterator[None]:
        """Where this fails the state is as it was at the last commit.

        :raises Unavailable: where others were told of more than that, and this head ends.
        """
        try:
            yield
        except BaseException as error:
            had_more, self.is_held = self.is_held, False
            if had_more:
                self.lost(error)
            if self._database.in_transaction:
                self._database.execute("ROLLBACK")
            self._changes.forget()
            if had_more:
                raise Unavailable("this head ends: it could not write its state") from error
            raise

    def complete(self) -> None:
        """Write what only the log has so far, which others may need."""
        self._write(self._changes.inline.write)

    def recall(self, entries: Sequence[journal.Entry]) -> int:
        """Take from entries that were applied what is lacking here: see :mod:`.recalling`.

        :returns: how many contents these had.
        """
        return self._changes.inline.recall(entries)

    def go_on_lacking(self) -> None:
        """The log has lost them as well: apply what follows, then :meth:`give_up_lacking`."""
        self._write(self._changes.inline.stand_in)

    def give_up_lacking(self) -> int:
        """Those that did not get to chunk servers: their files are there, and say that chunks are
        missing.

        :returns: how many these are.
        """
        return self._write(self._changes.inline.give_up)

    def _write(self, change: Callable[[], T]) -> T:
        """Make a change that no entry asks for."""
        self._database.execute("BEGIN IMMEDIATE")
        with self._or_nothing():
            done = change()
            self._finish()
        return done

    def count_lacking(self) -> int:
        """How many contents only the log has, and are to be recalled."""
        return self._changes.inline.count_lacking()

    @property
    def is_long(self) -> bool:
        """Whether SQLite's own log has got long: it is time to :meth:`write_back`."""
        return self._database.total_changes - self._written_back_rows >= WRITE_BACK_ROWS

    def write_back(self) -> None:
        """Move SQLite's own log into the database, which waits for the disk.

        Changes wait for it. With most of it done beside them, by a connection of its own, clients
        waited as long for the slowest ones.

        Where a sync fails in here this head ends, before the database has anything of a log that
        is not on disk (R16).
        """
        self._written_back_rows = self._database.total_changes
        self._database.execute("PRAGMA wal_checkpoint(PASSIVE)")

    def replace(self, read: Callable[[int], bytes]) -> None:
        """Put the state of another head in place of this one, durably; a :meth:`checkpoint` is due.

        :param read: the next so many bytes of what :func:`filegrid.head.state.snapshot.pages` made.
        :raises IntegrityError: where it is no such state; nothing is changed then.
        """
        # By its own sync: a backup that reads may keep what comes then from writing it back.
        self._database.execute("PRAGMA synchronous = FULL")
        try:
            snapshot.load(self._database, read)
        finally:
            self._database.execute("PRAGMA synchronous = NORMAL")
        self._changes.forget()
        self._changes.inline.fresh.clear()
        self._is_open, self._rights = self._changes.is_open, {}

    def checkpoint(self) -> int:
        """Make what was applied durable in the database file itself.

        :returns: the index up to which the log is not needed any more to rebuild this state; 0
            where a reader was in the way, and nothing may be cut (R8).
        """
        # A backup that is being made reads for long, and changes do not wait for it.
        self._database.execute("PRAGMA busy_timeout = 0")
        try:
            row = self._database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        finally:
            self._database.execute(f"PRAGMA busy_timeout = {BUSY_MS}")
        if row[0]:
            return 0
        only_there = (one.came_at - 1 for one in self._changes.inline.fresh.values())
        return min(only_there, default=self._registers.now.applied_index)
