"""Tests for copies and conditional changes in the namespace."""

from __future__ import annotations

from filegrid.errors import (
    AlreadyExists,
    InvalidRequest,
    IsAFolder,
    NoSpace,
    VersionConflict,
)
from filegrid.levels import Level
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.values_pb2 import Attributes
from tests.head.entries import CHUNK_BYTES, NamespaceTestCase

SAID = Attributes(mode=0o600, modified_ns=5, content_type="a/b", metadata={"k": "v"}, md5=bytes(16))


class CopiesCase(NamespaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.does(raise_level=journal.RaiseLevel(level=Level.RIGHTS))


class Copies(CopiesCase):
    def test_attributes(self) -> None:
        """A copy keeps the attributes. Giving it a content type or metadata replaces both."""
        self.grid.put("/f", self.grid.new_chunk(), attributes=SAID)
        self.assertEqual(self.grid.copy("/f", target="/g").node.attributes, SAID)
        said = Attributes(content_type="c/d")
        wanted = Attributes(mode=0o600, modified_ns=5, content_type="c/d", md5=bytes(16))
        self.assertEqual(self.grid.copy("/f", target="/h", attributes=said).node.attributes, wanted)
        joined = self.grid.copy("/f", "/f", target="/i").node
        self.assertFalse(joined.HasField("attributes"))
        for wrong in (Attributes(link=b"x"), Attributes(metadata={"a": "\n"})):
            self.refused(self.grid.copy("/f", target="/j", attributes=wrong), InvalidRequest, "/j")

    def test_links(self) -> None:
        """Copying a symbolic link copies its target."""
        self.grid.put("/f", self.grid.new_chunk())
        self.grid.put("/link", attributes=Attributes(link=b"f"))
        copied = self.grid.copy("/link", target="/g").node
        self.assertEqual((copied.size, copied.attributes.link), (CHUNK_BYTES, b""))

    def test_target_folder_policy(self) -> None:
        """A copy is subject to the replication and quota of the target folder."""
        self.grid.put("/f", self.grid.new_chunk(), replication=2)
        self.grid.make("/d")
        policy = wire.SetPolicy(path="/d", replication=4, quota_bytes=CHUNK_BYTES)
        self.grid.once(set_policy=policy)
        copied = self.grid.copy("/f", target="/d/f")
        self.assertEqual((copied.node.replication, len(copied.resized)), (4, 1))
        self.refused(self.grid.copy("/f", target="/d/g"), NoSpace, "/d")
        self.assertEqual(self.grid.copy("/d/f", target="/g").resized, [])
        self.assertEqual(self.grid.copy("/f", target="/d/f", replace=True).node.replication, 4)

    def test_lengths(self) -> None:
        """In a concatenation, only the last chunk may differ in length from the others."""
        self.grid.put("/whole", self.grid.new_chunk(), self.grid.new_chunk())
        self.grid.put("/short", self.grid.new_chunk(5))
        self.grid.put("/blocks", self.grid.new_chunk(65536))
        self.assertEqual(self.grid.copy("/whole", "/short", target="/a").node.chunk_count, 3)
        self.assertEqual(self.grid.copy("/blocks", "/short", target="/b").node.chunk_bytes, 65536)
        for sources in (
            ["/short", "/short"],
            ["/whole", "/short", "/short"],
            ["/blocks", "/whole"],
        ):
            self.refused(self.grid.copy(*sources, target="/c"), InvalidRequest, "/c")
        self.refused(self.grid.copy(target="/c"), InvalidRequest, "/c")
        tail = self.grid.new_chunk(7)
        joined = self.grid.copy("/whole", target="/d", chunks=[tail.to_wire()])
        self.assertEqual(joined.published, [tail.id])
        again = self.grid.copy("/whole", target="/e", chunks=[tail.to_wire()])
        self.refused(again, InvalidRequest)

    def test_staged(self) -> None:
        """A copy cannot use a content id under which chunks have been staged."""
        self.grid.put("/f", self.grid.new_chunk())
        content_id = self.grid.new_id()
        staged = wire.StageChunks(content_id=content_id, chunks=[self.grid.new_chunk().to_wire()])
        self.grid.once(stage_chunks=staged)
        source = wire.CopyFile.Source(path="/f")
        change = wire.CopyFile(target="/g", content_id=content_id, sources=[source])
        self.refused(self.grid.once(copy_file=change), InvalidRequest)

    def test_source_purged(self) -> None:
        """A copy stays intact when its source is replaced and purged."""
        self.grid.put("/f", *(self.grid.new_chunk() for _ in range(4)))
        self.grid.remove("/f", now=True)
        self.grid.purge(2)
        self.grid.put("/f", *(self.grid.new_chunk() for _ in range(3)))
        copied = self.grid.copy("/f", target="/g").node
        self.grid.put("/f", replace=True)
        self.grid.now_ms += 10_000
        self.grid.purge()
        chunks, more = self.grid.namespace.manifest(copied.content_id, 0, 10)
        self.assertEqual((len(chunks), more), (3, False))
        self.assertEqual(self.grid.namespace.counts().chunks, 3)


class Conditions(CopiesCase):
    def test_versions(self) -> None:
        """A conditional change fails without effect if the file has another version or does not
        exist.
        """
        seen = self.grid.put("/f").node.version
        now = self.grid.put("/f", replace=True).node.version
        self.grid.put("/g")
        for path, version in (("/f", seen), ("/new", now)):
            refused = self.grid.put(path, if_version=version, replace=True)
            self.refused(refused, VersionConflict, path)
        self.refused(self.grid.put("/f", if_version=seen, base_version=now), VersionConflict, "/f")
        self.refused(
            self.grid.once(remove=wire.Remove(path="/f", if_version=seen)), VersionConflict, "/f"
        )
        for more, subject in (({"if_version": seen}, "/f"), ({"if_target_version": now}, "/g")):
            rename = wire.Rename(source="/f", target="/g", replace=True, **more)
            self.refused(self.grid.once(rename=rename), VersionConflict, subject)
        self.assertEqual(self.grid.names(), ["/f", "/g"])
        replaced = self.grid.put("/f", if_version=now).node
        self.assertEqual(
            self.grid.once(remove=wire.Remove(path="/f", if_version=replaced.version)).count, 1
        )

    def test_type_is_not_kept(self) -> None:
        """A conditional replacement does not inherit the content type or metadata."""
        seen = self.grid.put("/f", attributes=SAID).node.version
        replaced = self.grid.put("/f", if_version=seen).node
        self.assertEqual(replaced.attributes, Attributes(mode=0o600))

    def test_kinds(self) -> None:
        """A version condition does not let a file replace a folder, and a file cannot be copied
        onto itself.
        """
        folder = self.grid.make("/d").node
        self.refused(self.grid.put("/d", if_version=folder.version), IsAFolder, "/d")
        self.grid.put("/f")
        self.refused(self.grid.copy("/f", target="/f"), AlreadyExists, "/f")
