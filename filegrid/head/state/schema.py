"""The SQLite schema of the metadata database, and the scalar values ("registers") stored in it.

The whole database is derived from the log and can be rolled forward from it (R8). Names and unique
ids are BLOBs, so that SQLite sorts them bytewise.
"""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass, fields
from functools import cache

from filegrid.errors import UnsupportedVersion
from filegrid.formats import STATE, STATE_OF_FIRST_LEVEL
from filegrid.head.state.rows import write_rows
from filegrid.levels import Level

SCHEMA_VERSION = STATE_OF_FIRST_LEVEL
"""The database's user_version at the first feature level (:mod:`filegrid.levels`). Each later level
adds one, so a release that does not support the level rejects the database (R24).
"""

OLDEST_VERSION = 3
"""The oldest schema version that can be migrated. Older databases are rejected."""

MAX_INTEGER = 2**63 - 1
"""SQLite's largest integer. Larger numbers in requests are rejected before they are bound."""

FILE = 1
FOLDER = 2
"""The kinds of nodes, which are the values of wire.NodeKind."""

ROOT = 1
TRASH = 2
"""The ids of the two permanent nodes. Trashed nodes are children of `TRASH`."""

BACKUPS = b"\x01"
"""The name of the folder for the grid's own metadata backups. It is a sibling of the root, so no
path reaches it, and it is created with the first backup.
"""

_TABLES = (
    # Keyed by parent and name, so moving or removing a whole folder changes one row.
    """CREATE TABLE nodes (
        parent INTEGER NOT NULL,
        name BLOB NOT NULL,
        id INTEGER NOT NULL,
        kind INTEGER NOT NULL,
        mtime_ms INTEGER NOT NULL,
        version INTEGER NOT NULL,
        content_id BLOB,
        PRIMARY KEY (parent, name)
    ) WITHOUT ROWID""",
    "CREATE UNIQUE INDEX nodes_by_id ON nodes (id)",
    # The recursive totals of each folder.
    """CREATE TABLE folders (
        id INTEGER PRIMARY KEY,
        files INTEGER NOT NULL,
        bytes INTEGER NOT NULL
    )""",
    """CREATE TABLE contents (
        content_id BLOB PRIMARY KEY,
        node INTEGER NOT NULL,
        size INTEGER NOT NULL,
        digest BLOB NOT NULL,
        replication INTEGER NOT NULL,
        chunk_bytes INTEGER NOT NULL,
        chunk_count INTEGER NOT NULL,
        asked INTEGER NOT NULL  -- 1: its writer asked for the replication, policies do not count
    ) WITHOUT ROWID""",
    # An append inherits chunks, so one chunk can belong to several contents. A chunk that consists
    # of extents has no id, and its extents have rows of their own: see extents.py.
    """CREATE TABLE chunks (
        content_id BLOB NOT NULL,
        position INTEGER NOT NULL,
        chunk_id BLOB NOT NULL,
        length INTEGER NOT NULL,
        digest BLOB NOT NULL,
        PRIMARY KEY (content_id, position)
    ) WITHOUT ROWID""",
    "CREATE INDEX chunks_by_id ON chunks (chunk_id)",
    # Contents whose chunks have been staged but not yet published.
    "CREATE TABLE staged (content_id BLOB PRIMARY KEY) WITHOUT ROWID",
    # Unreferenced chunks. A garbage-collected chunk keeps its row as a tombstone while its session
    # is alive, so that the session cannot publish it again (R14).
    """CREATE TABLE released (
        chunk_id BLOB PRIMARY KEY,
        released_ms INTEGER NOT NULL,
        length INTEGER NOT NULL,
        digest BLOB NOT NULL,
        collected INTEGER NOT NULL DEFAULT 0
    ) WITHOUT ROWID""",
    """CREATE INDEX released_by_time ON released (released_ms, chunk_id, length, digest)
        WHERE collected = 0""",
    # due_ms is log time; removed_ms is wall time, for display.
    """CREATE TABLE trash (
        due_ms INTEGER NOT NULL,
        node INTEGER NOT NULL,
        path TEXT NOT NULL,
        removed_ms INTEGER NOT NULL,
        PRIMARY KEY (due_ms, node)
    ) WITHOUT ROWID""",
    "CREATE UNIQUE INDEX trash_by_node ON trash (node)",
    # See policies.py. NULL means not set.
    """CREATE TABLE policies (
        folder INTEGER PRIMARY KEY,
        replication INTEGER,
        spread INTEGER,
        trash_seconds INTEGER,
        quota_bytes INTEGER,
        quota_files INTEGER
    )""",
    """CREATE TABLE policy_work (
        folder INTEGER PRIMARY KEY,
        after BLOB NOT NULL
    )""",
    # The event log; see events.py.
    """CREATE TABLE events (
        number INTEGER PRIMARY KEY,
        node TEXT NOT NULL,
        kind INTEGER NOT NULL,
        event BLOB NOT NULL
    )""",
    """CREATE TABLE sessions (
        id INTEGER PRIMARY KEY,
        client TEXT NOT NULL,
        renewed_ms INTEGER NOT NULL,
        answered_below INTEGER NOT NULL,
        ended_below INTEGER NOT NULL DEFAULT 0
    )""",
    """CREATE TABLE results (
        session INTEGER NOT NULL,
        sequence INTEGER NOT NULL,
        outcome BLOB NOT NULL,
        PRIMARY KEY (session, sequence)
    ) WITHOUT ROWID""",
    """CREATE TABLE servers (
        name TEXT PRIMARY KEY,
        incarnation BLOB NOT NULL,
        rack TEXT NOT NULL,
        address TEXT NOT NULL,
        standing INTEGER NOT NULL DEFAULT 0
    ) WITHOUT ROWID""",
    # The heads that vote.
    """CREATE TABLE voters (
        name TEXT PRIMARY KEY,
        incarnation BLOB NOT NULL
    ) WITHOUT ROWID""",
    # The heads that operators added or removed; see membership.py.
    """CREATE TABLE heads (
        name TEXT PRIMARY KEY,
        address TEXT NOT NULL,
        wanted INTEGER NOT NULL
    ) WITHOUT ROWID""",
    "CREATE TABLE meta (key TEXT PRIMARY KEY, value) WITHOUT ROWID",
    "INSERT INTO nodes VALUES (0, x'', 1, 2, 0, 0, NULL)",
    "INSERT INTO nodes VALUES (0, x'00', 2, 2, 0, 0, NULL)",
    "INSERT INTO folders VALUES (1, 0, 0)",
)

_LATER_TABLES: tuple[str, ...] = (
    # Serialized wire.Attributes. Most old files have none.
    """CREATE TABLE IF NOT EXISTS attributes (
        node INTEGER PRIMARY KEY,
        attributes BLOB NOT NULL
    )""",
    # See invitations.py. At most one row, a wire.Delegate.
    "CREATE TABLE IF NOT EXISTS delegates (id INTEGER PRIMARY KEY, delegate BLOB NOT NULL)",
    """CREATE TABLE IF NOT EXISTS invitations (
        id BLOB PRIMARY KEY,
        role TEXT NOT NULL,
        name TEXT NOT NULL,
        ends_ms INTEGER NOT NULL,
        public_key BLOB NOT NULL,
        asked_by TEXT NOT NULL
    ) WITHOUT ROWID""",
    # See grants.py.
    """CREATE TABLE IF NOT EXISTS grants (
        folder INTEGER NOT NULL,
        who TEXT NOT NULL,
        level INTEGER NOT NULL,
        PRIMARY KEY (folder, who)
    ) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS grants_by_who ON grants (who)",
    # The original folder of each trashed node, recorded only while the grid has grants.
    """CREATE TABLE IF NOT EXISTS thrown_from (
        node INTEGER PRIMARY KEY,
        folder INTEGER NOT NULL
    )""",
    # See revocations.py.
    """CREATE TABLE IF NOT EXISTS revoked (
        name TEXT PRIMARY KEY,
        until INTEGER NOT NULL  -- seconds since 1970
    ) WITHOUT ROWID""",
    # At most one row: wire.TicketKeys, and the log time at which their period began.
    """CREATE TABLE IF NOT EXISTS tickets (
        id INTEGER PRIMARY KEY,
        keys BLOB NOT NULL,
        begun_ms INTEGER NOT NULL
    )""",
    # The audit log; see audit_log.py.
    """CREATE TABLE IF NOT EXISTS changes (
        number INTEGER PRIMARY KEY,
        change BLOB NOT NULL
    )""",
    # See access_keys.py. used_ms is the hour of last use, or 0.
    """CREATE TABLE IF NOT EXISTS access_keys (
        name TEXT PRIMARY KEY,
        access_key TEXT NOT NULL UNIQUE,
        made_ms INTEGER NOT NULL,
        used_ms INTEGER NOT NULL
    ) WITHOUT ROWID""",
    """CREATE TABLE IF NOT EXISTS secrets (
        access_key TEXT PRIMARY KEY,
        secret_key TEXT NOT NULL
    ) WITHOUT ROWID""",
    # See shares.py.
    """CREATE TABLE IF NOT EXISTS shares (
        id TEXT PRIMARY KEY,
        token_hash BLOB NOT NULL,
        folder INTEGER NOT NULL,
        name BLOB NOT NULL,  -- of a file in it; empty: the folder itself
        level INTEGER NOT NULL,
        made_by TEXT NOT NULL,
        by_operator INTEGER NOT NULL,
        made_ms INTEGER NOT NULL,
        ends_ms INTEGER NOT NULL  -- log time
    ) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS shares_by_place ON shares (folder, name)",
    # See inline.py.
    """CREATE TABLE IF NOT EXISTS inline (
        content_id BLOB NOT NULL,
        position INTEGER NOT NULL,
        data BLOB NOT NULL,
        PRIMARY KEY (content_id, position)
    ) WITHOUT ROWID""",
)
"""The tables added by later feature levels, created if necessary whenever the database is opened.

They stay empty until the log reaches their level, so until then a head can be downgraded: the older
release neither reads nor sends them. Never add a column to a table in `_TABLES`, because older
releases write whole rows. Add a new table with the same key instead.
"""

SECRET_TABLES = ("delegates", "tickets", "secrets")
"""The tables omitted from backups, which are stored on chunk servers and in users' files. Their
contents are created again after a restore.
"""

_MIGRATIONS = {
    4: next(table for table in _TABLES if table.startswith("CREATE TABLE heads")),
    5: "ALTER TABLE sessions ADD COLUMN ended_below INTEGER NOT NULL DEFAULT 0",
}
"""The migration that upgrades the previous schema version to each version."""

_READ_META = "SELECT key, value FROM meta"
_WRITE_META = "INSERT OR REPLACE INTO meta VALUES (ROWS)"


def open_schema(database: sqlite3.Connection, *, writable: bool = True) -> None:
    """Configure the connection, and create or migrate the tables if necessary.

    :raises UnsupportedVersion: if this release cannot read the schema version.
    """
    database.isolation_level = None  # begin transactions explicitly
    if writable:
        # On power failure NORMAL can lose the last commits, which the log still has, but never
        # corrupts the database (R8).
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = NORMAL")
        # An automatic checkpoint would ignore a failed sync; see Namespace.write_back.
        database.execute("PRAGMA wal_autocheckpoint = 0")
        # Deleted secrets must not remain in free pages, which backups also copy.
        database.execute("PRAGMA secure_delete = FAST")
    database.execute("PRAGMA cache_size = -32768")  # 32 MiB for each of two connections
    (version,) = database.execute("PRAGMA user_version").fetchone()
    if version == 0 and writable:
        if database.execute("SELECT 1 FROM sqlite_master").fetchone():
            raise sqlite3.DatabaseError("the database has tables but no schema version")
        _template().backup(database)  # overwrites the whole database
        version = SCHEMA_VERSION
    elif OLDEST_VERSION <= version < SCHEMA_VERSION and writable:
        database.execute("BEGIN IMMEDIATE")
        with database:
            for later in range(version + 1, SCHEMA_VERSION + 1):
                database.execute(_MIGRATIONS[later])
            database.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
        version = SCHEMA_VERSION
    if not SCHEMA_VERSION <= version <= STATE.newest:
        raise UnsupportedVersion(
            f"the namespace has schema version {version}, but this release reads version "
            f"{STATE.newest}",
            advice="run the release that wrote it, or a later one",
        )
    if writable:
        for statement in _LATER_TABLES:
            database.execute(statement)


@cache
def _template() -> sqlite3.Connection:
    """Return an empty template database. Copying it is ten times faster than creating the tables,
    which matters in simulations.
    """
    database = sqlite3.connect(":memory:", check_same_thread=False)
    for statement in (*_TABLES, *_LATER_TABLES):
        database.execute(statement)
    database.commit()
    database.execute(f"PRAGMA user_version = {SCHEMA_VERSION}")
    return database


def set_level(database: sqlite3.Connection, level: int) -> None:
    """Store the feature level as the schema version, so that older releases reject the database.

    This runs in the caller's transaction.
    """
    database.execute(f"PRAGMA user_version = {SCHEMA_VERSION + level - Level.FIRST}")


@dataclass(slots=True, kw_only=True)
class Registers:
    """The grid-wide counters and identifiers stored in the metadata database's `meta` table."""

    grid_id: str = ""
    founding: str = ""
    """A random hexadecimal id that distinguishes this creation of the grid from others (R1)."""
    lineage: int = 0
    applied_epoch: int = 0
    applied_index: int = 0
    log_time_ms: int = 0
    last_node: int = TRASH
    last_session: int = 0
    forgotten_lineage: int = 0
    """The last lineage (the grid's history between two restores) whose chunks may be
    garbage-collected even if the metadata does not list them. An operator sets it.
    """
    chunks: int = 0
    """The number of distinct chunks in published contents, including the trash."""
    level: int = Level.FIRST
    """The log's feature level as of the last applied entry."""
    revocations: int = 0
    """The number of changes to the certificate revocation list."""
    inline_contents: int = 0
    inline_bytes: int = 0
    """The number and total size of unflushed inline chunks."""


_REGISTERS = tuple(field.name for field in fields(Registers))


class RegisterFile:
    """The current :class:`Registers`, saved in the same transaction that changes them."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database
        self.now = Registers()
        self._saved: dict[str, object] = {}
        self.load()

    def load(self) -> None:
        """Reload the grid-wide counters and identifiers from the last committed transaction."""
        self.now = read_registers(self._database)
        self._saved = dict(self._database.execute(_READ_META))

    def save(self) -> None:
        changed = {}
        for field in _REGISTERS:
            value = getattr(self.now, field)
            if self._saved.get(field) != value:
                changed[field] = value
        write_rows(self._database, _WRITE_META, list(changed.items()))
        self._saved.update(changed)


def read_registers(database: sqlite3.Connection) -> Registers:
    rows = database.execute(_READ_META)
    return Registers(**{key: value for key, value in rows if key in _REGISTERS})
