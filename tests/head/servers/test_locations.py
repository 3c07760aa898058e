"""Tests for the replica locations that chunk servers report."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from twisted.trial import unittest

from filegrid.head.servers.locations import Locations
from filegrid.model import Chunk, ChunkId, Digest
from tests.head.entries import chunk, every_page


class Replicas(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.locations = Locations()
        self.chunk = chunk(1, 1)
        self.other = self.chunk._replace(digest=Digest(b"\x99" * 32))
        self.longer = self.chunk._replace(length=self.chunk.length + 1)

    def test_mismatch(self) -> None:
        """A reported chunk is a replica only if its length and digest match the manifest (R15),
        regardless of which server reported first.
        """
        self.locations.add("chunk-1", [self.other])
        self.locations.add("chunk-2", [self.chunk])
        self.locations.add("chunk-3", [self.longer])
        self.assertEqual(self.locations.holders(self.chunk), ["chunk-2"])
        self.assertEqual(self.locations.holders(self.other), ["chunk-1"])
        self.assertEqual(self.locations.holders(self.longer), ["chunk-3"])
        everybody = ["chunk-1", "chunk-2", "chunk-3"]
        self.assertEqual(self.locations.reporters(self.chunk.id), everybody)
        self.assertEqual(self.locations.holders(chunk(1, 2)), [])

    def test_batch_lookup(self) -> None:
        """A batch lookup finds the same holders as single lookups, even if a server has different
        data under one of the ids.
        """
        chunks = [chunk(1, number) for number in range(6)]
        for name in ("chunk-1", "chunk-2"):
            self.locations.add(name, chunks[:5])
        expected = {one.id: ["chunk-1", "chunk-2"] for one in chunks[:5]}
        runs = list(self.locations.runs(chunks))
        self.assertEqual(runs, [(list(expected), ["chunk-1", "chunk-2"])])
        self.locations.add("chunk-2", [chunks[3]._replace(length=1)])
        expected[chunks[3].id] = ["chunk-1"]
        found = {one: names for ids, names in self.locations.runs(chunks) for one in ids if names}
        self.assertEqual(found, expected)

    def test_latest_report_wins(self) -> None:
        """A server's latest report of a chunk replaces its earlier ones."""
        for name in ("chunk-1", "chunk-2"):
            self.locations.add(name, [self.other])
            self.locations.add(name, [self.chunk])
        self.assertEqual(self.locations.holders(self.chunk), ["chunk-1", "chunk-2"])
        self.locations.add("chunk-1", [self.other])
        self.assertEqual(self.locations.holders(self.chunk), ["chunk-2"])
        self.locations.remove("chunk-1", [self.chunk.id])
        self.locations.add("chunk-1", [self.chunk])
        self.assertEqual(self.locations.holders(self.chunk), ["chunk-1", "chunk-2"])


class Reports(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.locations = Locations()
        self.chunks = [chunk(1, number) for number in range(10)]
        self.locations.add("chunk-1", self.chunks[:8])
        self.locations.add("chunk-2", self.chunks[:8])

    def held(self, name: str) -> list[ChunkId]:
        return every_page(partial(self.locations.of_server, name))

    def report(self, after: bytes, last: bytes | None, chunks: Sequence[Chunk]) -> list[int]:
        """Deliver one page of a report, and return the numbers of the chunks that it removed."""
        self.locations.add_page("chunk-1", chunks)
        named = {one.id for one in chunks}
        forgotten: list[int] = []
        following: bytes | None = after
        while following is not None:
            stale, following = self.locations.forget_stale("chunk-1", following, last, named)
            forgotten += (one[-1] for one in stale)
        return forgotten

    def test_stale(self) -> None:
        """Each page of a report removes the chunks in its range that it omits. Chunks added during
        the report, and other servers' chunks, are kept.
        """
        chunks = self.chunks
        told = self.locations.begin_report("chunk-1")
        self.assertEqual(self.report(b"", chunks[3].id, [chunks[0], chunks[3]]), [1, 2])
        self.locations.add("chunk-1", [chunks[2], chunks[6]])
        self.assertEqual(self.report(chunks[3].id, None, [chunks[9]]), [4, 5, 7])
        self.locations.end_report("chunk-1", told)
        left = [chunks[number].id for number in (0, 2, 3, 6, 9)]
        self.assertEqual(self.held("chunk-1"), left)
        self.assertEqual(len(self.held("chunk-2")), 8)

    def test_restarted_report(self) -> None:
        """A chunk added during an interrupted report is removed if the next report omits it."""
        self.locations.begin_report("chunk-1")
        self.locations.add("chunk-1", [self.chunks[9]])
        self.locations.begin_report("chunk-1")
        self.assertEqual(self.report(b"", None, self.chunks[:8]), [9])

    def test_empty_report(self) -> None:
        """An empty report removes all of the server's replicas."""
        self.locations.begin_report("chunk-1")
        self.assertEqual(self.report(b"", None, []), list(range(8)))
        self.assertEqual(self.held("chunk-1"), [])
