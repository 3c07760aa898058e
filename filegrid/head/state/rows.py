"""Many rows in one statement.

Python lets go of its lock around every step of SQLite, and then waits for its turn to go on: beside
a busy reactor that costs far more than the row. So what a group of entries needs is read, and
written, in as few steps as can be.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import chain
from typing import Any, TypeAlias

Row: TypeAlias = tuple[Any, ...]

# As they are. Without this Python's module looks for another form of every value that is bytes, and
# makes an exception where it finds none: that takes longer than to write the value.
sqlite3.register_adapter(bytes, getattr(bytes, "__bytes__", bytes))  # Python 3.10 has only the type

MAX_ROWS = 64
"""In one statement: more save little, and a connection keeps few statements prepared."""

MAX_VARIABLES = 999
"""In one statement: SQLite before 3.32 refuses more."""

ROWS = "(ROWS)"
"""Stands in a statement for its rows: ``VALUES (ROWS)``, or ``IN (ROWS)``."""


def write_rows(database: sqlite3.Connection, statement: str, rows: Sequence[Row]) -> None:
    """Run the statement for all rows."""
    for part in _parts(rows):
        database.execute(_over(statement, len(part), len(part[0])), _flat(part))


def read_rows(database: sqlite3.Connection, statement: str, keys: Sequence[Row]) -> Iterator[Row]:
    """What the statement gives for all keys."""
    for part in _parts(keys):
        yield from database.execute(_over(statement, len(part), len(part[0])), _flat(part))


def _parts(rows: Sequence[Row]) -> Iterator[Sequence[Row]]:
    """Pieces whose lengths are powers of two, so that a few prepared statements serve them all."""
    start = 0
    while left := len(rows) - start:
        size = 1 << min(left, MAX_ROWS, MAX_VARIABLES // len(rows[0])).bit_length() - 1
        yield rows[start : start + size]
        start += size


def _flat(rows: Sequence[Row]) -> list[Any]:
    return list(chain.from_iterable(rows))


@lru_cache(maxsize=256)
def _over(statement: str, count: int, width: int) -> str:
    row = ", ".join("?" * width)
    if width > 1 or "VALUES (ROWS)" in statement:
        row = f"({row})"
    joined = ", ".join([row] * count)
    return statement.replace(ROWS, joined if "VALUES (ROWS)" in statement else f"({joined})")
