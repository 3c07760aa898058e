"""Serialize the metadata database as a snapshot, for a head that is too far behind to use the log.

The stream is a sequence of pages. Each is a four-byte big-endian length followed by a protobuf
:class:`SnapshotPage` with rows of one table, so the format is independent of SQLite's. Above the
first feature level, the first page states the level, and a release that does not support it rejects
the whole snapshot.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from filegrid.errors import IntegrityError
from filegrid.head.state.schema import read_registers, set_level
from filegrid.levels import RELEASES, Level, check_level_supported
from filegrid.protocol.wire.replication_pb2 import SnapshotPage, SnapshotValue

ROWS_PER_PAGE = 512
INLINE_ROWS_PER_PAGE = 32
"""The number of rows per page for inline data, whose rows are large."""

_LENGTH = struct.Struct(">I")

_USED_BYTES = """SELECT (page_count - freelist_count) * page_size
    FROM pragma_page_count, pragma_freelist_count, pragma_page_size"""

_TABLES = (
    "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%' ORDER BY name"
)


def tables(database: sqlite3.Connection) -> list[str]:
    return [name for (name,) in database.execute(_TABLES)]


@contextmanager
def moment(database: sqlite3.Connection) -> Iterator[None]:
    """Run a block in a read transaction, which sees one consistent state while others write.

    :param database: a connection that no other thread is using.
    """
    database.execute("BEGIN")
    try:
        yield
    finally:
        if database.in_transaction:  # a failed read can end the transaction
            database.execute("COMMIT")


def max_snapshot_bytes(database: sqlite3.Connection) -> int:
    """Return an upper bound on the snapshot's size: the database's size, including indexes."""
    size: int = database.execute(_USED_BYTES).fetchone()[0]
    return size


def pages(database: sqlite3.Connection) -> Iterator[bytes]:
    """Yield the pages of a snapshot of all tables. This blocks."""
    level = read_registers(database).level
    if level > Level.FIRST:
        yield _page(SnapshotPage(level=level, release=RELEASES[Level(level)]))
    for table in tables(database):
        rows = database.execute(f"SELECT * FROM {table}")
        page_rows = INLINE_ROWS_PER_PAGE if table == "inline" else ROWS_PER_PAGE
        while found := rows.fetchmany(page_rows):
            page = SnapshotPage(table=table)
            for row in found:
                page.rows.add(values=[_encode(value) for value in row])
            yield _page(page)


def _page(page: SnapshotPage) -> bytes:
    content = page.SerializeToString()
    return _LENGTH.pack(len(content)) + content


def load(database: sqlite3.Connection, read: Callable[[int], bytes]) -> None:
    """Replace the metadata database with a snapshot in one transaction. This blocks.

    On any error the database is unchanged.

    :param read: returns the next n bytes of the stream, and fewer only at its end.
    :raises IntegrityError: if the stream is not a valid snapshot.
    :raises UnsupportedVersion: if this release does not support the snapshot's feature level.
    """
    known, level = set(tables(database)), int(Level.FIRST)
    database.execute("BEGIN IMMEDIATE")
    try:
        for table in known:
            database.execute(f"DELETE FROM {table}")
        while start := read(_LENGTH.size):
            page = SnapshotPage.FromString(read(_LENGTH.unpack(start)[0]))
            if page.level:
                check_level_supported(page.level, page.release)
                level = page.level
                continue
            if page.table not in known:
                raise IntegrityError(
                    f"the snapshot from another head contains the unknown table {page.table!r}"
                )
            rows = [[_decode(value) for value in row.values] for row in page.rows]
            places = ", ".join("?" * len(rows[0]))
            database.executemany(f"INSERT INTO {page.table} VALUES ({places})", rows)
        set_level(database, level)
    except BaseException:
        if database.in_transaction:  # SQLite has already rolled back if the disk is full
            database.execute("ROLLBACK")
        raise
    database.execute("COMMIT")


def _encode(value: object) -> SnapshotValue:
    if isinstance(value, int):
        return SnapshotValue(integer=value)
    if isinstance(value, bytes):
        return SnapshotValue(blob=value)
    if isinstance(value, str):
        return SnapshotValue(text=value)
    assert value is None, type(value)
    return SnapshotValue()


def _decode(value: SnapshotValue) -> object:
    kind = value.WhichOneof("value")
    return None if kind is None else getattr(value, kind)
