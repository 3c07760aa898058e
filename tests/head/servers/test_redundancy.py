"""Tests for :mod:`filegrid.head.servers.redundancy`."""

from __future__ import annotations

from filegrid.head.servers.liveness import Liveness
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.redundancy import RedundancyTracker
from filegrid.head.servers.registry import ServerRegistry
from filegrid.head.servers.scans import SCAN_PAGE
from filegrid.head.state.redundancy_scheme import Replicated
from tests.head.entries import TRASH_MS, NamespaceTestCase


class OneServer(NamespaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.now = 0.0
        self.locations = Locations()
        liveness = Liveness(suspect_seconds=2, dead_seconds=5, max_gap_seconds=1)
        liveness.joined("a", 0.0)
        namespace = self.grid.namespace
        self.redundancy = RedundancyTracker(
            namespace, self.locations, liveness, ServerRegistry(namespace), lambda: self.now
        )
        self.redundancy.begin()

    def test_scanned_while_appended(self) -> None:
        """A scan of an under-replicated file covers all its chunks, even if an append replaces the
        version during the scan.
        """
        before = [self.grid.new_chunk() for _ in range(100)]
        self.locations.add("a", before)
        node = self.grid.put("/log", *before).node
        self.redundancy.scan_content(node.content_id)
        for _ in range(2):
            self.redundancy.step()
            node = self.grid.put(
                "/log",
                before=before,
                base_version=node.version,
                inherited_chunks=len(before),
            ).node
            self.grid.now_ms += TRASH_MS
            self.assertTrue(self.grid.purge().count)
        while self.redundancy.step():
            pass
        self.assertEqual(len(self.redundancy.deficits), len(before))

    def test_published_chunks(self) -> None:
        """Newly published chunks are looked up in the namespace only if they are not evidently
        fully replicated.
        """
        chunks = [self.grid.new_chunk() for _ in range(5)]
        ids = [one.id for one in chunks]
        self.locations.add("a", [one for one in chunks if one is not chunks[2]])
        self.grid.put("/a", *chunks)  # the file wants three replicas; the tracker is given one
        self.redundancy.published(ids, [one.to_wire() for one in chunks[:4]], Replicated(1))
        self.redundancy.evaluate()
        self.assertEqual([*self.redundancy.deficits], [])
        self.now = 3.0
        self.redundancy.evaluate()
        self.assertEqual({*self.redundancy.deficits}, {ids[2], ids[4]})

    def test_waits_for_reports(self) -> None:
        """No chunk is marked under-replicated before all servers have reported, and deficits from
        this head's previous term are rechecked first (R18).
        """
        chunks = [self.grid.new_chunk() for _ in range(2)]
        self.grid.put("/a", *chunks, replication=1)
        self.redundancy.touch([chunks[0].id])
        self.redundancy.evaluate()
        self.redundancy.end()
        self.redundancy.touch([chunks[1].id])
        self.redundancy.evaluate()
        self.assertEqual([*self.redundancy.deficits], [chunks[0].id])
        self.locations.add("a", chunks[:1])
        self.redundancy.begin()
        self.assertEqual([*self.redundancy.deficits], [chunks[1].id])

    def test_grace_of_removed(self) -> None:
        """A chunk's grace period starts at its removal, however long the upload took, because a
        client that opened the file may still be reading (R19).
        """
        chunks = [self.grid.new_chunk() for _ in range(3)]
        self.locations.add("a", chunks)
        ids = [one.id for one in chunks]
        self.redundancy.touch(ids)
        self.redundancy.evaluate()
        self.assertEqual([*self.redundancy.unpublished], ids)
        self.now = 4000.0  # published and removed since the last scan
        self.grid.put("/a", chunks[0])
        self.grid.remove("/a", now=True)
        self.redundancy.touch(self.grid.purge().released)
        self.redundancy.evaluate()
        since = [(one, self.redundancy.strays[one].since) for one in self.redundancy.strays]
        self.assertEqual(since, [(ids[1], 0.0), (ids[2], 0.0), (ids[0], 4000.0)])
        self.assertEqual([*self.redundancy.unpublished], ids[1:])


class DeadServer(NamespaceTestCase):
    """The chunks of a dead server are found ahead of other work."""

    def setUp(self) -> None:
        super().setUp()
        namespace, locations = self.grid.namespace, Locations()
        self.others = [self.grid.new_chunk() for _ in range(10 * SCAN_PAGE)]
        self.lost = self.grid.new_chunk()
        self.grid.put("/a", *self.others, self.lost, replication=1)
        locations.add("live", self.others)
        locations.add("dead", [self.lost])
        self.liveness = Liveness(suspect_seconds=2, dead_seconds=5, max_gap_seconds=10)
        self.liveness.joined("live", 6.0)
        self.liveness.joined("dead", 0.0)
        self.redundancy = RedundancyTracker(
            namespace, locations, self.liveness, ServerRegistry(namespace), lambda: 6.0
        )
        self.redundancy.begin()

    def assert_found_at_once(self) -> None:
        self.liveness.judge(6.0)
        self.redundancy.scan_server("dead")
        for _ in range(2):
            self.redundancy.step()
        self.assertEqual([*self.redundancy.deficits], [self.lost.id])
        self.assertFalse(self.redundancy.settled)

    def test_overtakes_other_scans(self) -> None:
        self.redundancy.scan_all()
        self.redundancy.scan_server("live")
        self.assert_found_at_once()

    def test_overtakes_backlog(self) -> None:
        self.redundancy.touch(one.id for one in self.others)
        self.assert_found_at_once()
