"""Tests that :mod:`filegrid.head.state.audit_log` is bounded and identical on every head."""

from __future__ import annotations

import sqlite3
from io import BytesIO

from filegrid.errors import HistoryGone
from filegrid.head.state import audit_log, snapshot
from filegrid.head.state.namespace import Namespace
from filegrid.levels import LATEST
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from tests.head.entries import Driver, NamespaceTestCase

OPERATOR = journal.Asker(name="root", host="10.0.0.9", is_operator=True)


class AuditRecords(NamespaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.make("/before")
        self.assertEqual(self.grid.namespace.last_change(), 0)  # older heads have no audit log
        self.raise_level(self.grid)

    def raise_level(self, grid: Driver) -> None:
        grid.does(raise_level=journal.RaiseLevel(level=LATEST, release="1.0"))

    def kinds(self, after: int = 1) -> list[str]:
        return [one.kind for one in self.grid.namespace.changes_after(after, 1000)]

    def test_nothing_happened(self) -> None:
        """Rejected, repeated and no-op commands are not recorded."""
        self.grid.make("/a")
        self.grid.make("/a")
        self.grid.make("/a", parents=True)
        self.grid.rename("/a", "/a")
        self.grid.remove("/b")
        policy = wire.SetPolicy(path="/a", replication=2)
        for _ in range(2):
            self.grid.once(set_policy=policy, asked_by=OPERATOR, sequence=5000)
        self.assertEqual(self.kinds(), ["made", "set_policy"])

    def test_no_secrets(self) -> None:
        """An operator's action is recorded with the operator's name and host, but without
        secrets.
        """
        secret = journal.BeginTicketPeriod(secret=b"open sesame")
        self.grid.does(begin_ticket_period=secret, asked_by=OPERATOR)
        standing = journal.SetStanding(servers=["c1", "c2"], standing=journal.STANDING_DRAINING)
        self.grid.does(set_standing=standing, asked_by=OPERATOR)
        self.grid.does(set_standing=standing)  # issued by the head itself
        found = self.grid.namespace.changes_after(1, 10)
        self.assertEqual(
            [(one.who, one.host, one.kind, one.text) for one in found],
            [
                ("root", "10.0.0.9", "begin_ticket_period", ""),
                ("root", "10.0.0.9", "set_standing", "servers=c1,c2 standing=draining"),
            ],
        )

    def test_long(self) -> None:
        """The text of a very large command is truncated so that it fits in a frame."""
        self.grid.once(empty_trash=wire.EmptyTrash(trash_ids=range(10_000)), asked_by=OPERATOR)
        [emptied] = self.grid.namespace.changes_after(1, 10)
        self.assertTrue(emptied.text.startswith("trash_ids=0,1,2,"), emptied.text)
        self.assertLess(len(emptied.text), 1100)

    def test_bounded(self) -> None:
        """The oldest records are trimmed at the same point for any batch size, and reading them
        raises HistoryGone.
        """
        self.patch(audit_log, "MAX_CHANGES", 20)
        self.patch(audit_log, "TRIM_BATCH", 5)
        for number in range(60):
            self.grid.make(f"/{number}")
            self.grid.remove(f"/{number}")
        namespace = self.grid.namespace
        [count] = self.grid.database.execute("SELECT count(*) FROM changes").fetchone()
        self.assertIn(count, range(20, 26))
        self.assertEqual(namespace.last_change(), 121)
        self.assertRaises(HistoryGone, namespace.changes_after, 121 - count - 1, 10)
        self.assertEqual(len(namespace.changes_after(121 - count, 1000)), count)
        self.assertEqual(len(namespace.changes_after(0, 1000, as_kept=True)), count)
        for size in (1, 7, len(self.grid.log)):
            again = sqlite3.connect(":memory:")
            self.addCleanup(again.close)
            other = Namespace(again)
            for start in range(0, len(self.grid.log), size):
                other.apply(self.grid.log[start : start + size])
            self.assertEqual(list(again.iterdump()), self.grid.dump())

    def test_bytes(self) -> None:
        """The audit log is also bounded in bytes, so long paths fill it sooner."""
        self.patch(audit_log, "MAX_BYTES", 20_000)
        self.patch(audit_log, "TRIM_BATCH", 5)
        for number in range(40):
            self.grid.make("/" + "/".join([f"{number}", *["x" * 250] * 4]), parents=True)
        [size] = self.grid.database.execute("SELECT sum(length(change)) FROM changes").fetchone()
        self.assertLess(size, 20_000)
        self.assertGreater(size, 10_000)

    def test_other_head(self) -> None:
        """A head that installs a snapshot continues the same audit log."""
        self.grid.make("/a")
        other = Driver()
        self.addCleanup(other.database.close)
        stream = BytesIO(b"".join(snapshot.pages(self.grid.database)))
        other.namespace.replace(stream.read)
        other.log, other.session = list(self.grid.log), self.grid.session
        other.once(make_folder=wire.MakeFolder(path="/b"), sequence=5000)
        self.assertEqual([one.number for one in other.namespace.changes_after(0, 10)], [1, 2, 3])

    def test_new_lineage(self) -> None:
        """After a restore, a reader cannot resume from a change that the restore undid, but can
        read the remaining records.
        """
        self.grid.make("/a")
        self.grid.namespace._registers.now.lineage = 2  # as `restore` does
        seen = self.grid.namespace.last_change()
        self.grid.make("/b")
        last = self.grid.namespace.last_change()
        self.assertEqual(self.kinds(seen), ["made"])
        self.assertRaises(HistoryGone, self.grid.namespace.changes_after, seen + 1, 10)
        self.assertEqual(self.kinds(last - 1), ["made"])
        self.assertEqual(len(self.grid.namespace.changes_after(0, 10)), 3)
        error = self.assertRaises(HistoryGone, self.grid.namespace.changes_after, last + 1, 10)
        self.assertEqual(error.latest, last)

    def test_last_change(self) -> None:
        """Finding the last change takes few steps however long the log is, since every change does
        so for watchers.
        """
        rows = [(number, b"") for number in range(10, 1010)]
        self.grid.database.executemany("INSERT INTO changes VALUES (?, ?)", rows)
        steps: list[None] = []
        self.grid.database.set_progress_handler(lambda: steps.append(None), 1)
        self.assertEqual(audit_log.ends(self.grid.database), (1, 1009))
        self.assertLess(len(steps), 100)
