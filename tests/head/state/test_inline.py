"""Tests for :mod:`filegrid.head.state.inline`."""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing
from typing import Any

from twisted.trial import unittest

from filegrid.errors import GridError, InvalidRequest, NotInline, from_fault
from filegrid.head.state.inline import InlineData
from filegrid.head.state.namespace import Namespace
from filegrid.levels import Level
from filegrid.model import digest_of, digest_over
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from tests.head.entries import Driver, chunk, publication

BLOCK = 64 * 1024


class Inline(unittest.SynchronousTestCase):
    def setUp(self) -> None:
        self.driver = Driver()
        self.driver.does(raise_level=journal.RaiseLevel(level=Level.INLINE))

    def does(self, **change: Any) -> journal.Outcome:
        """Apply a client's change and return the outcome, or raise its error."""
        outcome = self.driver.once(**change)
        if outcome.HasField("fault"):
            raise from_fault(outcome.fault)
        return outcome

    def put(self, path: str, data: bytes, **more: Any) -> bytes:
        """Publish an inline file and return its content id."""
        content_id = self.driver.new_id()
        fields = {
            "path": path,
            "content_id": content_id,
            "size": len(data),
            "digest": digest_over([digest_of(data)]),
            "chunk_bytes": BLOCK,
            "data": data,
            "data_digest": digest_of(data),
            "most_replicas": 3,
        }
        self.does(publish=wire.Publish(**{**fields, **more}))
        return content_id

    def data(self, content_id: bytes, index: int = 0) -> bytes | None:
        return self.driver.namespace.data_of(content_id, index)

    def waiting(self) -> tuple[int, int]:
        registers = self.driver.namespace.registers()
        return registers.inline_contents, registers.inline_bytes

    def settle(self, content_id: bytes, data: bytes, index: int = 0) -> journal.Outcome:
        ref = wire.ChunkRef(id=self.driver.new_id(), length=len(data), digest=digest_of(data))
        settled = journal.Settle.Settled(content_id=content_id, position=index, chunk=ref)
        return self.does(settle=journal.Settle(settled=[settled], replication=3))

    def test_flushed(self) -> None:
        """A flush replaces the inline data with the stored chunk, exactly once."""
        content_id = self.put("/a", b"short")
        self.assertEqual((self.data(content_id), self.waiting()), (b"short", (1, 5)))
        self.assertEqual(self.settle(content_id, b"other").published, [])
        self.assertEqual(self.data(content_id), b"short")
        (published,) = self.settle(content_id, b"short").published
        (found,), _ = self.driver.namespace.manifest(content_id, 0, 10)
        self.assertEqual((found.id, self.data(content_id)), (published, None))
        self.assertEqual(self.settle(content_id, b"short").published, [])

    def test_batch_flush(self) -> None:
        """A batch flushes each file once, skipping duplicates and purged files."""
        here = [self.put(f"/{number}", b"%d" % number) for number in range(70)]
        self.driver.once(remove=wire.Remove(path="/7", now=True))
        self.driver.does(purge_trash=journal.PurgeTrash(limit=10))
        settled = []
        for number, content_id in [*enumerate(here), (8, here[8])]:
            data = b"%d" % number
            ref = wire.ChunkRef(id=self.driver.new_id(), length=len(data), digest=digest_of(data))
            settled.append(journal.Settle.Settled(content_id=content_id, chunk=ref))
        outcome = self.does(settle=journal.Settle(settled=settled, replication=3))
        wanted = [one.chunk.id for one in settled[:70] if one.content_id != here[7]]
        self.assertEqual((list(outcome.published), list(outcome.resized)), (wanted, []))
        self.assertEqual((self.waiting(), self.driver.namespace.registers().chunks), ((0, 0), 69))

    def test_read_meanwhile(self) -> None:
        """Reading just-flushed data is safe even if another thread commits during the read."""
        inline = self.driver.namespace._dispatcher.inline

        class Committed(dict[bytes, InlineData]):
            def __contains__(self, key: object) -> bool:
                found = super().__contains__(key)
                inline.end()
                return found

        inline.readable.maps[1] = inline._taken = Committed()
        content_id = self.put("/a", b"short")
        inline._take(content_id)
        self.assertIn(self.data(content_id), (b"short", None))

    def test_same_id(self) -> None:
        """A reader never sees a mix of old and new data when a purged content id is reused; the
        leader would treat that as corruption.
        """
        content_id = self.put("/a", b"old")
        self.driver.remove("/a", now=True)
        before = len(self.driver.log)
        self.driver.purge()
        self.put("/a", b"new", content_id=content_id)
        with tempfile.TemporaryDirectory() as folder:
            writer, reader = (sqlite3.connect(f"{folder}/names.db") for _ in range(2))
            with closing(writer), closing(reader):
                names = Namespace(writer, reader)
                names.apply(self.driver.log[:before])
                (old,) = names.unflushed(names.unflushed_keys())
                finish, seen = names._finish, [old]

                def look() -> None:
                    seen.extend(names.unflushed(names.unflushed_keys()))
                    finish()

                self.patch(names, "_finish", look)
                names.apply(self.driver.log[before:])
                seen += names.unflushed(names.unflushed_keys())
        self.assertEqual([one.data for one in seen], [b"old", b"new"])

    def test_other_replication(self) -> None:
        """A flushed chunk is rechecked if the file's replication differs from that used by the
        flush.
        """
        usual, rare = self.put("/a", b"short"), self.put("/b", b"short", replication=2)
        self.assertEqual(self.settle(usual, b"short").resized, [])
        self.assertEqual(self.settle(rare, b"short").resized, [rare])

    def test_inherited(self) -> None:
        """A concatenation, and a later edit in the middle of it, keep the inline last chunk."""
        first, other = self.driver.new_chunk(BLOCK), self.driver.new_chunk(BLOCK)
        long = publication("/long", self.driver.new_id(), [first], chunk_bytes=BLOCK)
        self.does(publish=long)
        self.put("/short", b"end")
        joined = self.driver.new_id()
        sources = [wire.CopyFile.Source(path=path) for path in ("/long", "/short")]
        copy = wire.CopyFile(sources=sources, target="/joined", content_id=joined)
        node = self.does(copy_file=copy).node
        self.assertEqual(self.data(joined, 1), b"end")
        changed = wire.Publish(
            path="/joined",
            content_id=self.driver.new_id(),
            first_index=2,
            inherited_chunks=2,
            changed=[wire.ChangedChunk(index=0, chunk=other.to_wire())],
            size=BLOCK + 3,
            digest=digest_over([other.digest, digest_of(b"end")]),
            chunk_bytes=BLOCK,
            base_version=node.version,
            replace=True,
        )
        self.does(publish=changed)
        self.assertEqual(self.data(changed.content_id, 1), b"end")
        self.assertEqual(self.waiting(), (3, 9))

    def test_path_too_long(self) -> None:
        """A chunk's origin omits a path that is too long for the chunk header on disk."""
        deep = "/" + "/".join(["n" * 250] * 16)
        self.driver.make(deep, parents=True)
        self.driver.make("/d" + deep, parents=True)
        self.put("/f", b"data")
        self.driver.put("/g", stored := self.driver.new_chunk())
        for name in ("/f", "/g"):
            self.driver.rename(name, f"/d{deep}{name}")
        self.driver.rename("/d", f"{deep}/d")
        names = self.driver.namespace
        (waiting,) = names.unflushed(names.unflushed_keys())
        record = self.driver.namespace.chunk(stored.id)
        assert record is not None
        told = self.driver.namespace.origin(record).path, waiting.origin.path
        self.assertEqual(told, ("", ""))

    def test_refused(self) -> None:
        """Inline data is rejected if it comes with chunks or needs more replicas than there are
        heads.
        """
        one = chunk(self.driver.session, 7, 3).to_wire()
        wrong: list[tuple[type[GridError], dict[str, Any]]] = [
            (InvalidRequest, {"chunks": [one]}),
            (InvalidRequest, {"first_index": 1}),
            (NotInline, {"replication": 4}),
        ]
        for error, fields in wrong:
            with self.assertRaises(error):
                self.put("/a", b"one", **fields)
        self.assertEqual(self.waiting(), (0, 0))
