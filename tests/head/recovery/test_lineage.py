"""Tests for :mod:`filegrid.head.recovery.lineage`."""

from __future__ import annotations

import random
import sqlite3

from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import NoSpace
from filegrid.head.recovery.lineage import NewLineage, begin_lineage
from filegrid.head.state.schema import open_schema
from filegrid.protocol.wire.access_pb2 import Revocation
from filegrid.simulation.machine.disk import SimulatedDisk


class Beginning(SynchronousTestCase):
    def test_full(self) -> None:
        """Restoring a grid onto a full disk raises NoSpace, which names the data directory."""
        disk = SimulatedDisk(random.Random(1))
        birth = NewLineage(grid_id="g", name="head-1", lineage=2, rng=random.Random(1))

        def fill(path: str) -> sqlite3.Connection:
            database = disk.database(path)
            open_schema(database)
            (count,) = database.execute("PRAGMA page_count").fetchone()
            database.execute(f"PRAGMA max_page_count = {count}")
            return database

        revoked = [Revocation(name=f"somebody-{number}") for number in range(1000)]
        error = self.assertRaises(
            NoSpace, begin_lineage, disk, "/head-1", birth, fill, revoked=revoked
        )
        self.assertIn("/head-1", str(error))
