"""Tests that services reject a platform that lacks a required feature, and work without optional
ones.
"""

from __future__ import annotations

import ast
import os
import re
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

import filegrid
from filegrid import start
from filegrid.storage import disk

NEWER_SQL = re.compile(
    r"\b(RETURNING|STRICT|MATERIALIZED|DROP COLUMN|NULLS (FIRST|LAST)|(RIGHT|FULL) (OUTER )?JOIN"
    r"|DISTINCT FROM|GENERATED ALWAYS|VACUUM INTO|FILTER \(WHERE|sqlite_schema)\b"
    r"|\b(?i:iif|unixepoch|octet_length|unhex|string_agg)\("
)


class RequiredTests(SynchronousTestCase):
    def refusal(self) -> str:
        make = start.maker("filegrid.head.plugin", "filegrid-head")
        return str(self.assertRaises(SystemExit, make, None))

    def test_old_sqlite(self) -> None:
        self.patch(sqlite3, "sqlite_version_info", (3, 22, 0))
        self.assertIn("SQLite 3.26", self.refusal())

    def test_other_system(self) -> None:
        self.patch(sys, "platform", "darwin")
        self.assertIn("darwin", self.refusal())

    def test_missing_call(self) -> None:
        with mock.patch.dict(vars(os)):
            del os.pwritev
            self.assertIn("os.pwritev", self.refusal())

    def test_no_newer_sql(self) -> None:
        """No statement uses syntax that the oldest supported SQLite lacks."""
        for file in (Path(filegrid.__file__).parent / "head").rglob("*.py"):
            for node in ast.walk(ast.parse(file.read_text())):
                if isinstance(node, ast.Constant) and isinstance(node.value, str):
                    self.assertIsNone(NEWER_SQL.search(node.value), f"{file}:{node.lineno}")


class OptionalTests(SynchronousTestCase):
    def test_no_rwf_flags(self) -> None:
        """Without the flags a synced write calls fdatasync, and no read counts as cached."""
        self.patch(disk, "_RWF_DSYNC", None)
        self.patch(disk, "_RWF_NOWAIT", None)
        with (
            closing(disk.RealDisk().create(self.mktemp())) as file,
            mock.patch.object(os, "fdatasync") as sync,
        ):
            file.pwrite_synced([b"abc"], 0)
            sync.assert_called_once()
            self.assertEqual((file.pread_cached(3, 0), file.pread(3, 0)), (None, b"abc"))
