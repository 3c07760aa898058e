"""The time at which each replica on this server was last verified.

The times are kept in an SQLite database in the data folder so that the scrub resumes after a
restart. If the database is lost, all replicas merely become due again. Times are wall-clock
milliseconds, so that people can read them. A scrubbed replica always moves to the back of the
queue, so a clock that jumps backwards cannot cause one replica to be scrubbed repeatedly.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass

from filegrid.formats import VERIFIED
from filegrid.model import ChunkId
from filegrid.runtime import Disk

_VERSION = VERIFIED.newest

_SCHEMA = f"""
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
BEGIN;
CREATE TABLE IF NOT EXISTS replicas (
    chunk_id BLOB PRIMARY KEY,
    turn_ms INTEGER NOT NULL,      -- last verified, tried, or when it came: the oldest is next
    verified_ms INTEGER NOT NULL   -- 0: not since it came
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS by_turn ON replicas (turn_ms);
CREATE INDEX IF NOT EXISTS by_verification ON replicas (verified_ms);
PRAGMA user_version = {_VERSION};
COMMIT;
"""

_NEXT = "SELECT chunk_id, turn_ms FROM replicas ORDER BY turn_ms, chunk_id LIMIT 1"
_LAST = "SELECT verified_ms FROM replicas WHERE chunk_id = ?"
_TRIED = """UPDATE replicas SET turn_ms = max(?1, (SELECT max(turn_ms) + 1 FROM replicas))
    WHERE chunk_id = ?2"""
_VERIFIED = "UPDATE replicas SET verified_ms = ? WHERE chunk_id = ?"
_ARRIVED = "INSERT OR REPLACE INTO replicas VALUES (?, ?, 0)"
_GONE = "DELETE FROM replicas WHERE chunk_id = ?"
_NEVER = "SELECT count(*) FROM replicas WHERE verified_ms = 0"
_OLDEST = "SELECT min(verified_ms) FROM replicas WHERE verified_ms > 0"


@dataclass(frozen=True, slots=True, kw_only=True)
class DueReplica:
    """The replica that is next in the scrub queue.

    :ivar since_ms: when the replica was last verified, or when it arrived.
    """

    chunk_id: ChunkId
    since_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ScrubSummary:
    """A summary of the verification state of all replicas.

    :ivar never: the number of replicas that have not been verified since they arrived.
    :ivar oldest_ms: the oldest verification time of the others, or 0 if there are none.
    """

    never: int = 0
    oldest_ms: int = 0


class Verifications:
    """The database of verification times. Only one thread may use it at a time.

    :raises sqlite3.Error: from any method, if the disk or the database fails.
    """

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        database.executescript(_SCHEMA)
        (self._never,) = database.execute(_NEVER).fetchone()

    def begin(self, chunk_ids: Iterable[ChunkId], now_ms: int) -> None:
        """Reconcile the table of verification times with `chunk_ids`, the replicas that this server
        holds. Other rows are deleted, and new replicas start as unverified.
        """
        with self._transaction():
            self._database.execute("CREATE TEMP TABLE here (chunk_id BLOB PRIMARY KEY)")
            rows = ((chunk_id,) for chunk_id in chunk_ids)
            self._database.executemany("INSERT INTO here VALUES (?)", rows)
            self._database.execute("DELETE FROM replicas WHERE chunk_id NOT IN here")
            self._database.execute(
                "INSERT OR IGNORE INTO replicas SELECT chunk_id, ?, 0 FROM here", (now_ms,)
            )
            self._database.execute("DROP TABLE here")
        (self._never,) = self._database.execute(_NEVER).fetchone()

    def change(self, arrived: Iterable[bytes], gone: Iterable[bytes], now_ms: int) -> None:
        """Add the replicas in `arrived` to the scrub queue as unverified, and remove those in
        `gone`. No replica may be in both lists.
        """
        with self._transaction():
            for chunk_id in gone:
                self._never -= self.last(chunk_id) == 0
                self._database.execute(_GONE, (chunk_id,))
            for chunk_id in arrived:
                self._never += self.last(chunk_id) != 0
                self._database.execute(_ARRIVED, (chunk_id, now_ms))

    def verified(self, chunk_ids: Iterable[bytes], now_ms: int) -> None:
        """Record that these replicas passed verification."""
        with self._transaction():
            for chunk_id in chunk_ids:
                self._never -= self.last(chunk_id) == 0
                self._database.execute(_VERIFIED, (now_ms, chunk_id))
                self._database.execute(_TRIED, (now_ms, chunk_id))

    def tried(self, chunk_id: bytes, now_ms: int) -> None:
        """Move a replica to the back of the scrub queue without marking it verified, after a read
        failure that does not imply damage.
        """
        self._database.execute(_TRIED, (now_ms, chunk_id))

    def next(self) -> DueReplica | None:
        """Return the replica that has waited longest to be scrubbed, or None if there are no
        replicas.
        """
        row = self._database.execute(_NEXT).fetchone()
        return None if row is None else DueReplica(chunk_id=ChunkId(row[0]), since_ms=row[1])

    def last(self, chunk_id: bytes) -> int | None:
        """Return when a replica was last verified: 0 if never, or None if it is unknown."""
        row = self._database.execute(_LAST, (chunk_id,)).fetchone()
        return None if row is None else int(row[0])

    def summary(self) -> ScrubSummary:
        (oldest_ms,) = self._database.execute(_OLDEST).fetchone()
        return ScrubSummary(never=self._never, oldest_ms=oldest_ms or 0)

    def close(self) -> None:
        self._database.close()

    def _transaction(self) -> sqlite3.Connection:
        """Begin a transaction. Use the result as a context manager to commit or roll back."""
        self._database.execute("BEGIN IMMEDIATE")
        return self._database


def open_verifications(disk: Disk, path: str) -> Verifications:
    """Open the database at `path`, recreating it if it is unreadable. This call blocks.

    :raises sqlite3.Error: if the disk cannot be written.
    """
    database = disk.database(path)
    try:
        (version,) = database.execute("PRAGMA user_version").fetchone()
        if version in (0, _VERSION):
            return Verifications(database)
    except sqlite3.OperationalError:
        raise  # a disk error, not corruption
    except sqlite3.DatabaseError:
        pass
    database.close()
    for name in (path, f"{path}-wal", f"{path}-shm"):
        with suppress(FileNotFoundError):
            disk.remove(name)
    return Verifications(disk.database(path))
