"""Tests for staging, appending to, trashing and purging file contents."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import Any

from filegrid.errors import (
    ContentCollected,
    FolderNotEmpty,
    InvalidRequest,
    NoSuchPath,
)
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.view import NamespaceTotals
from filegrid.levels import LATEST
from filegrid.model import BLOCK_BYTES, Chunk, ChunkId, Digest
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from tests.head.entries import CHUNK_BYTES, Driver, NamespaceTestCase, publication


class Staging(NamespaceTestCase):
    def stage(self, content_id: bytes, first: int, *chunks: Any) -> journal.Outcome:
        pages = [one.to_wire() for one in chunks]
        stage = wire.StageChunks(content_id=content_id, first_index=first, chunks=pages)
        return self.grid.once(stage_chunks=stage)

    def test_pages(self) -> None:
        """A long manifest is staged in pages, in any order, and published as a whole."""
        chunks = [self.grid.new_chunk() for _ in range(6)]
        content_id = self.grid.new_id()
        self.stage(content_id, 2, *chunks[2:4])
        self.stage(content_id, 0, *chunks[:2])
        self.assertIsNone(self.grid.namespace.chunk(chunks[0].id))
        self.assertRaises(ContentCollected, self.grid.namespace.manifest, content_id, 0, 9)
        publish = publication("/f", content_id, chunks[4:], before=chunks[:4])
        outcome = self.grid.once(publish=publish)
        self.assertEqual(list(outcome.published), [one.id for one in chunks])
        self.assertEqual(self.grid.namespace.manifest(content_id, 0, 9), (chunks, False))

    def test_gaps(self) -> None:
        """Staged pages that overlap or leave a gap are refused."""
        chunks = [self.grid.new_chunk() for _ in range(4)]
        content_id = self.grid.new_id()
        self.stage(content_id, 0, chunks[0])
        self.refused(self.stage(content_id, 0, chunks[1]), InvalidRequest)
        self.refused(self.stage(content_id, 1, chunks[0]), InvalidRequest)
        self.refused(self.stage(content_id, 2**64 - 1, chunks[1]), InvalidRequest)
        self.stage(content_id, 2, chunks[2])
        publish = publication("/f", content_id, chunks[3:], before=chunks[:3])
        self.refused(self.grid.once(publish=publish), InvalidRequest)
        publish = publication("/f", content_id, [], before=chunks[:1])
        self.refused(self.grid.once(publish=publish), InvalidRequest)

    def test_of_another_session(self) -> None:
        """Only the session that created a content id may stage chunks for it."""
        other = self.grid.open_session()
        self.refused(self.stage(self.grid.new_id(other), 0, self.grid.new_chunk()), InvalidRequest)

    def test_dropped_with_the_session(self) -> None:
        """Chunks that were staged but not published are dropped when their session ends."""
        content_id = self.grid.new_id()
        before = self.grid.dump()
        self.stage(content_id, 0, self.grid.new_chunk())
        self.grid.once(close_session=wire.CloseSession())
        kept = [line for line in self.grid.dump() if "chunks" in line and "meta" not in line]
        self.assertEqual(kept, [line for line in before if "chunks" in line and "meta" not in line])


class Appending(NamespaceTestCase):
    def test_inherits(self) -> None:
        """An append keeps the full chunks of its base, and both versions reference them."""
        one, short = self.grid.new_chunk(), self.grid.new_chunk(9)
        base = self.grid.put("/f", one, short).node
        longer = self.grid.new_chunk(20)
        fields = {"base_version": base.version, "inherited_chunks": 1}
        outcome = self.grid.put("/f", longer, before=[one], **fields)
        self.assertEqual(outcome.node.size, CHUNK_BYTES + 20)
        self.assertEqual(list(outcome.published), [longer.id])
        namespace = self.grid.namespace
        self.assertEqual(namespace.manifest(outcome.node.content_id, 0, 9), ([one, longer], False))
        self.assertEqual(namespace.manifest(base.content_id, 0, 9), ([one, short], False))
        self.assertEqual(namespace.path_of(base.content_id), "")
        self.assertEqual(
            namespace.counts(), NamespaceTotals(files=1, bytes=CHUNK_BYTES + 20, chunks=3)
        )

    def test_shared_chunks_stay(self) -> None:
        """A chunk is released only when no version references it."""
        one, short = self.grid.new_chunk(), self.grid.new_chunk(9)
        base = self.grid.put("/f", one, short).node
        fields = {"base_version": base.version, "inherited_chunks": 1}
        self.grid.put("/f", before=[one], **fields)
        self.grid.now_ms += 2000
        self.assertEqual(list(self.grid.purge().released), [short.id])
        self.grid.remove("/f", now=True)
        self.assertEqual(list(self.grid.purge().released), [one.id])
        self.assertEqual(self.grid.namespace.counts().chunks, 0)

    def test_refused(self) -> None:
        """Chunks can be inherited only from the named base version, and a short chunk only as the
        last one.
        """
        one, short = self.grid.new_chunk(), self.grid.new_chunk(9)
        version = self.grid.put("/f", one, short).node.version
        more = self.grid.new_chunk()
        put = self.grid.put
        self.refused(put("/f", before=[one], replace=True, inherited_chunks=1), InvalidRequest)
        fields = {"base_version": version}
        self.refused(put("/f", before=[one], inherited_chunks=3, **fields), InvalidRequest)
        before = [one, short]
        self.refused(put("/f", more, before=before, inherited_chunks=2, **fields), InvalidRequest)

    def test_highest_replication(self) -> None:
        """A shared chunk has the highest replication of the versions that reference it."""
        one = self.grid.new_chunk()
        base = self.grid.put("/f", one, replication=5).node
        fields = {"base_version": base.version, "inherited_chunks": 1, "replication": 2}
        self.grid.put("/f", before=[one], **fields)
        record = self.grid.namespace.chunk(one.id)
        assert record is not None
        self.assertEqual(record.scheme.replicas, 5)
        self.assertEqual(self.grid.namespace.chunks_after(b"", 10), [record])


class Changing(NamespaceTestCase):
    """New versions that differ from their base in the middle."""

    def setUp(self) -> None:
        super().setUp()
        self.grid.does(raise_level=journal.RaiseLevel(level=LATEST))
        self.old = [self.grid.new_chunk(), self.grid.new_chunk(), self.grid.new_chunk(9)]
        self.base = self.grid.put("/f", *self.old).node

    def change(self, *places: int, passing: bool = False, **more: Any) -> journal.Outcome:
        """Publish a version that replaces the chunks at `places`, with extra fields from `more`."""
        self.new = {place: self.grid.new_chunk() for place in places}
        kept = [self.new.get(place, chunk) for place, chunk in enumerate(self.old)]
        changed = [
            wire.ChangedChunk(index=place, chunk=chunk.to_wire())
            for place, chunk in self.new.items()
        ]
        fields = {
            "base_version": self.base.version,
            "inherited_chunks": 3,
            "changed": changed,
            "passing": passing,
        }
        return self.grid.put("/f", before=kept, **{**fields, **more})

    def test_changed(self) -> None:
        """The new version has the replacement chunk, the old version keeps the original, and they
        share the rest.
        """
        outcome = self.change(1)
        self.assertEqual(list(outcome.published), [self.new[1].id])
        namespace, (first, old, last) = self.grid.namespace, self.old
        found, _ = namespace.manifest(outcome.node.content_id, 0, 9)
        self.assertEqual(found, [first, self.new[1], last])
        self.assertEqual(namespace.manifest(self.base.content_id, 0, 9)[0], self.old)
        self.assertEqual(namespace.counts().chunks, 4)
        self.grid.remove("/f", now=True)
        self.assertEqual({*self.grid.purge().released}, {self.new[1].id})
        self.grid.now_ms += 2000
        self.assertEqual({*self.grid.purge().released}, {first.id, old.id, last.id})

    def test_intermediate_version(self) -> None:
        """An intermediate version is not kept in the trash."""
        self.change(0, passing=True)
        self.assertEqual(list(self.grid.purge().released), [self.old[0].id])

    def test_refused(self) -> None:
        """Only inherited chunks can be replaced: each at most once, in order, and with the same
        length.
        """
        again = [wire.ChangedChunk(index=1, chunk=self.grid.new_chunk().to_wire())] * 2
        for places, wrong in (
            ((1, 0), {}),
            ((1,), {"inherited_chunks": 1}),
            ((1,), {"base_version": 0, "replace": True}),
            ((), {"changed": again}),
        ):
            self.refused(self.change(*places, **wrong), InvalidRequest)
        self.assertEqual(self.grid.namespace.manifest(self.base.content_id, 0, 9)[0], self.old)


class Extents(NamespaceTestCase):
    """Appends that add an extent and leave the start of the last chunk in place."""

    def setUp(self) -> None:
        super().setUp()
        self.grid.does(raise_level=journal.RaiseLevel(level=LATEST))
        self.old = self.grid.new_chunk(2 * BLOCK_BYTES + 5)
        self.base = self.grid.put("/f", self.old).node
        self.added = self.grid.new_chunk(9)

    def append(self, kept: int = 2 * BLOCK_BYTES, **more: Any) -> journal.Outcome:
        digest = Digest(b"d" * 32)
        whole = Chunk(ChunkId(b""), kept + self.added.length, digest)
        fields = {
            "base_version": self.base.version,
            "kept_bytes": kept,
            "added": self.added.to_wire(),
            "whole_digest": digest,
        }
        return self.grid.put("/f", before=[whole], **{**fields, **more})

    def test_kept(self) -> None:
        """Both versions reference the old chunk, which in the new version is the first of two
        extents.
        """
        outcome = self.append(continues=True)
        self.assertEqual(list(outcome.published), [self.added.id])
        self.assertEqual(outcome.node.size, 2 * BLOCK_BYTES + 9)
        ((chunk,), _) = self.grid.namespace.manifest(outcome.node.content_id, 0, 9)
        self.assertEqual(chunk.parts, ((0, self.old), (2 * BLOCK_BYTES, self.added)))
        record = self.grid.namespace.chunk(self.added.id)
        assert record is not None
        origin = self.grid.namespace.origin(record)
        self.assertEqual((origin.index, origin.start), (0, 2 * BLOCK_BYTES))
        self.assertEqual([one.chunk_id for one in origin.before], [self.old.id])

    def test_base_is_purged(self) -> None:
        """The base of an append is not kept in the trash, because none of its data was lost."""
        self.append(continues=True)
        self.assertTrue(self.grid.namespace.purge_due(self.grid.now_ms))
        self.assertEqual(list(self.grid.purge().released), [])
        self.grid.remove("/f", now=True)
        self.assertEqual(set(self.grid.purge().released), {self.old.id, self.added.id})

    def test_refused(self) -> None:
        """An append requires a base version and can keep only whole blocks that the base has."""
        for wrong in (
            {"kept": 2 * BLOCK_BYTES + 5},
            {"kept": 3 * BLOCK_BYTES},
            {"kept": 2**63},
            {"base_version": 0, "replace": True},
            {"whole_digest": b"short"},
            {"inherited_chunks": 1},
            {"first_index": 3},
            {"added": self.old.to_wire()},
            {"size": 5},
        ):
            outcome = self.append(**wrong)
            self.refused(outcome, InvalidRequest)
        self.assertEqual(self.grid.namespace.stat("/f"), self.base)

    def test_used_again(self) -> None:
        """An appended extent cannot be reused by another upload. The result is the same for any
        batch size, so that heads do not diverge.
        """
        self.append()
        self.refused(self.grid.put("/g", self.grid.new_chunk(), self.added), InvalidRequest)
        with closing(sqlite3.connect(":memory:")) as database:
            Namespace(database).apply(self.grid.log)
            self.assertEqual(list(database.iterdump()), self.grid.dump())

    def test_below_its_level(self) -> None:
        """Extents are rejected until every head supports them."""
        self.grid = Driver()
        self.old = self.grid.new_chunk(2 * BLOCK_BYTES + 5)
        self.base = self.grid.put("/f", self.old).node
        self.added = self.grid.new_chunk(9)
        self.refused(self.append(), InvalidRequest)


class Removing(NamespaceTestCase):
    def test_file(self) -> None:
        """A removed file leaves the tree, stays readable by content id, and is purged when due."""
        one = self.grid.new_chunk()
        node = self.grid.put("/f", one).node
        self.assertEqual(self.grid.remove("/f").count, 1)
        namespace = self.grid.namespace
        self.assertRaises(NoSuchPath, namespace.stat, "/f")
        self.assertEqual(namespace.manifest(node.content_id, 0, 9), ([one], False))
        self.assertEqual(namespace.counts(), NamespaceTotals(files=0, bytes=0, chunks=1))
        self.assertFalse(namespace.purge_due(999))
        self.assertTrue(namespace.purge_due(1000))
        self.grid.now_ms = 999
        self.assertEqual(self.grid.purge().count, 0)
        self.grid.now_ms = 1000
        outcome = self.grid.purge()
        self.assertEqual((outcome.count, list(outcome.released)), (2, [one.id]))
        self.assertRaises(ContentCollected, namespace.manifest, node.content_id, 0, 9)
        self.assertEqual(namespace.counts(), NamespaceTotals(files=0, bytes=0, chunks=0))
        record = namespace.chunk(one.id)
        assert record is not None
        self.assertEqual((record.chunk, record.released_ms), (one, 1000))

    def test_collected(self) -> None:
        """A released chunk is listed until its garbage collection is logged."""
        one = self.grid.new_chunk()
        self.grid.put("/f", one)
        self.grid.remove("/f", now=True)
        self.grid.now_ms = 50
        self.grid.purge()
        released_before = self.grid.namespace.released_before
        self.assertEqual(released_before(50, 10), [])
        self.assertEqual(released_before(51, 10), [one])
        forget = journal.ForgetReleased(chunk_ids=[one.id])
        self.assertEqual(self.grid.does(forget_released=forget).count, 1)
        self.assertEqual(released_before(51, 10), [])

    def test_folder(self) -> None:
        """A non-empty folder is removed only with `recursive`, which removes its whole subtree."""
        self.grid.make("/a/b", parents=True)
        self.grid.put("/a/b/f", self.grid.new_chunk())
        self.refused(self.grid.remove("/a"), FolderNotEmpty, "/a")
        self.refused(self.grid.remove("/x"), NoSuchPath, "/x")
        self.refused(self.grid.remove("/", recursive=True), InvalidRequest, "/")
        self.grid.remove("/a", recursive=True)
        self.assertEqual(self.grid.namespace.counts(), NamespaceTotals(files=0, bytes=0, chunks=1))
        self.grid.make("/a")
        self.grid.remove("/a")
        self.assertEqual(self.grid.names(), [])

    def test_purged_in_steps(self) -> None:
        """A purge stops at its limit, and a count equal to the limit shows that more remains."""
        self.grid.make("/a/b/c", parents=True)
        chunks = [self.grid.new_chunk() for _ in range(5)]
        self.grid.put("/a/b/f", *chunks)
        self.grid.put("/a/g")
        self.grid.remove("/a", recursive=True, now=True)
        clean = ["meta", "results", "released"]
        released: list[bytes] = []
        counts = []
        while self.grid.namespace.purge_due(0):
            outcome = self.grid.purge(3)
            counts.append(outcome.count)
            released += outcome.released
        self.assertEqual(counts, [3, 3, 3, 1])
        self.assertEqual(released, [one.id for one in chunks])
        rows = [line for line in self.grid.dump() if line.startswith("INSERT")]
        left = [line for line in rows if not any(f'"{name}"' in line for name in clean)]
        self.assertEqual(sum('"nodes"' in line for line in left), 2)
        self.assertEqual(sum('"folders"' in line for line in left), 1)
        self.assertEqual(len(left), 4)  # the fourth row is the session

    def test_partly_purged(self) -> None:
        """A partly purged version cannot be read as if it were complete (R19)."""
        chunks = [self.grid.new_chunk() for _ in range(3)]
        node = self.grid.put("/f", *chunks).node
        self.grid.remove("/f", now=True)
        self.grid.purge(1)
        namespace = self.grid.namespace
        self.assertRaises(ContentCollected, namespace.manifest, node.content_id, 0, 9)

    def test_without_trash(self) -> None:
        """With a trash time of zero, a replaced version is due for purging at once."""
        one = self.grid.new_chunk()
        self.grid.put("/f", one)
        publish = publication("/f", self.grid.new_id(), [], replace=True)
        self.grid.once(publish=publish, trash_ms=0)
        self.assertEqual(list(self.grid.purge().released), [one.id])
