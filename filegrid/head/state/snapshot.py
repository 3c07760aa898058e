"""The whole state of a head as a stream of bytes, for another whose log ends before ours begins.

The stream is a sequence of pages, each four bytes of its length, big-endian, and a protobuf
:class:`SnapshotPage`: rows of one table. It is independent of SQLite's own file format. Where the
log is above its first level, the first page says the level: a release that does not know it takes
nothing of the state.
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
LONG_ROWS_PER_PAGE = 32
"""Of the contents of short files."""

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
    """What is read inside is of one moment, also while others write.

    :param database: a connection that nobody else uses.
    """
    database.execute("BEGIN")
    try:
        yield
    finally:
        if database.in_transaction:  # SQLite ends it by itself where a read fails in it
            database.execute("COMMIT")


def most_bytes(database: sqlite3.Connection) -> int:
    """What the stream takes at most: the database has the same, and indexes."""
    size: int = database.execute(_USED_BYTES).fetchone()[0]
    return size


def pages(database: sqlite3.Connection) -> Iterator[bytes]:
    """All rows of all tables. Blocks."""
    level = read_registers(database).level
    if level > Level.FIRST:
        yield _page(SnapshotPage(level=level, release=RELEASES[Level(level)]))
    for table in tables(database):
        rows = database.execute(f"SELECT * FROM {table}")
        most = LONG_ROWS_PER_PAGE if table == "inline" else ROWS_PER_PAGE
        while found := rows.fetchmany(most):
            page = SnapshotPage(table=table)
            for row in found:
                page.rows.add(values=[_encode(value) for value in row])
            yield _page(page)


def _page(page: SnapshotPage) -> bytes:
    content = page.SerializeToString()
    return _LENGTH.pack(len(content)) + content


def load(database: sqlite3.Connection, read: Callable[[int], bytes]) -> None:
    """Put the state of a stream in place of what is there, in one transaction. Blocks.

    :param read: the next so many bytes of the stream; fewer only at its end.
    :raises IntegrityError: where it is no such stream; nothing is changed then.
    :raises UnsupportedVersion: where it is of a level that this release does not know; likewise.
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
                raise IntegrityError(f"the state of another head has a table {page.table!r}")
            rows = [[_decode(value) for value in row.values] for row in page.rows]
            places = ", ".join("?" * len(rows[0]))
            database.executemany(f"INSERT INTO {page.table} VALUES ({places})", rows)
        set_level(database, level)
    except BaseException:
        if database.in_transaction:  # SQLite has ended it where the disk is full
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
