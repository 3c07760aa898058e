"""Read and write many SQLite rows per statement.

Python releases the GIL around every SQLite step, and with a busy reactor, reacquiring it costs far
more than the row does. The rows for a group of entries are therefore read and written in as few
steps as possible.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import chain
from typing import Any, TypeAlias

Row: TypeAlias = tuple[Any, ...]

# Bind bytes unchanged. Otherwise sqlite3 searches for an adapter for every bytes value and raises
# an exception internally, which takes longer than writing the value.
sqlite3.register_adapter(bytes, getattr(bytes, "__bytes__", bytes))  # no __bytes__ in Python 3.10

MAX_ROWS = 64
"""The most rows per statement. More saves little, and the prepared statement cache is small."""

MAX_VARIABLES = 999
"""The most variables per statement, which is the limit of SQLite before 3.32."""

ROWS = "(ROWS)"
"""The placeholder for a statement's rows: ``VALUES (ROWS)`` or ``IN (ROWS)``."""


def write_rows(database: sqlite3.Connection, statement: str, rows: Sequence[Row]) -> None:
    """Execute an SQL statement in batches, binding many rows at a time to its ``(ROWS)``
    placeholder.
    """
    for batch in _batches(rows):
        database.execute(_expand(statement, len(batch), len(batch[0])), _flat(batch))


def read_rows(database: sqlite3.Connection, statement: str, keys: Sequence[Row]) -> Iterator[Row]:
    """Yield the results of an SQL query, binding many keys at a time to its ``(ROWS)``
    placeholder.
    """
    for batch in _batches(keys):
        yield from database.execute(_expand(statement, len(batch), len(batch[0])), _flat(batch))


def _batches(rows: Sequence[Row]) -> Iterator[Sequence[Row]]:
    """Split rows into batches sized in powers of two, so that few prepared statements suffice."""
    start = 0
    while left := len(rows) - start:
        size = 1 << min(left, MAX_ROWS, MAX_VARIABLES // len(rows[0])).bit_length() - 1
        yield rows[start : start + size]
        start += size


def _flat(rows: Sequence[Row]) -> list[Any]:
    return list(chain.from_iterable(rows))


@lru_cache(maxsize=256)
def _expand(statement: str, count: int, width: int) -> str:
    row = ", ".join("?" * width)
    if width > 1 or "VALUES (ROWS)" in statement:
        row = f"({row})"
    joined = ", ".join([row] * count)
    return statement.replace(ROWS, joined if "VALUES (ROWS)" in statement else f"({joined})")
