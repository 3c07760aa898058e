"""Tests for reading and writing many rows in one SQL statement."""

from __future__ import annotations

import sqlite3

from twisted.trial import unittest

from filegrid.head.state.rows import MAX_ROWS, read_rows, write_rows


class Rows(unittest.SynchronousTestCase):
    def test_any_number(self) -> None:
        """For any number of rows, each is written once and can be found by its key."""
        for count in (0, 1, 2, 3, MAX_ROWS - 1, MAX_ROWS, MAX_ROWS + 1, 3 * MAX_ROWS + 37):
            database = sqlite3.connect(":memory:")
            database.execute("CREATE TABLE pairs (key INTEGER PRIMARY KEY, value TEXT)")
            rows = [(number, f"v{number}") for number in range(count)]
            write_rows(database, "INSERT INTO pairs VALUES (ROWS)", rows)
            find = "SELECT key, value FROM pairs WHERE key IN (ROWS)"
            wanted = [(number,) for number in range(0, count + 5, 2)]
            self.assertEqual(sorted(read_rows(database, find, wanted)), rows[::2])
            write_rows(database, "DELETE FROM pairs WHERE key IN (ROWS)", wanted)
            self.assertEqual(database.execute("SELECT * FROM pairs").fetchall(), rows[1::2])
            database.close()
