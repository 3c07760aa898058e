"""Tests for choosing the surviving head from which a lost grid's metadata is recovered."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.deploy.surviving_state import recency, survivors
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.journal import Journal
from filegrid.head.recovery.lineage import LOG, STATE
from filegrid.head.state.namespace import Namespace
from filegrid.levels import LATEST
from filegrid.model import digest_of, digest_over
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.storage.backup_file import HEADER_BYTES
from filegrid.storage.disk import RealDisk
from tests.head.entries import Driver, publication


class Survivors(SynchronousTestCase):
    def test_inline_data_from_intact_log(self) -> None:
        """Of two equally recent heads, inline data is recovered from the one whose log is
        intact.
        """
        driver, disk, top = Driver(), RealDisk(), Path(self.mktemp())
        self.addCleanup(driver.database.close)
        driver.does(raise_level=journal.RaiseLevel(level=LATEST))
        digest = digest_of(b"short")
        short = publication(
            "/short",
            driver.new_id(),
            [],
            size=5,
            digest=digest_over([digest]),
            data=b"short",
            data_digest=digest,
            most_replicas=3,
        )
        driver.once(publish=short)
        driver.make("/last")
        for name in ("head-1", "head-2"):
            folder = top / "nodes" / name
            folder.mkdir(parents=True)
            with closing(Journal.open(disk, str(folder / LOG))) as log:
                for entry in driver.log:
                    log.append([EncodedEntry.of(entry)])
            with closing(disk.database(str(folder / STATE))) as database:
                Namespace(database).apply(driver.log)
        damaged = max((top / "nodes" / "head-1" / LOG).iterdir())
        damaged.write_bytes(damaged.read_bytes().replace(b"short", b"shorn"))
        (top / "scratch").mkdir()
        found = survivors(top / "nodes", "g", top / "scratch")
        self.assertEqual(len({recency(header) for header, _ in found}), 1)
        _, read = max(found, key=lambda one: recency(one[0]))
        image = top / "image"
        image.write_bytes(read(1 << 30, HEADER_BYTES))
        with closing(sqlite3.connect(image)) as names:
            self.assertEqual(names.execute("SELECT data FROM inline").fetchall(), [(b"short",)])
