"""Tests for file attributes in the namespace: modes, times, links, content types and metadata."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import Any

from filegrid.errors import GridError, InvalidRequest, NoSuchPath, VersionConflict
from filegrid.head.state import view
from filegrid.head.state.namespace import Namespace
from filegrid.levels import Level
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import Attributes, MakeFolder, SetAttributes
from tests.head.entries import NamespaceTestCase

ALL = Attributes(
    mode=0o600,
    modified_ns=-1,
    content_type="text/plain",
    metadata={"b": "é", "a": ""},
    md5=bytes(16),
)


class AttributesCase(NamespaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.does(raise_level=journal.RaiseLevel(level=Level.ATTRIBUTES))

    def of(self, path: str) -> Attributes:
        return self.grid.namespace.stat(path).attributes

    def set(self, path: str, attributes: Attributes, **more: Any) -> journal.Outcome:
        change = SetAttributes(path=path, attributes=attributes, **more)
        return self.grid.once(set_attributes=change)

    def link(self, path: str, target: str) -> None:
        self.grid.put(path, attributes=Attributes(link=target.encode()))


class Persistence(AttributesCase):
    def test_kept(self) -> None:
        """Files and folders keep their attributes through rename, trash and restore; implicitly
        created parents have none.
        """
        outcome = self.grid.put("/f", self.grid.new_chunk(), attributes=ALL)
        self.assertEqual(outcome.node, self.grid.namespace.stat("/f"))
        folder = MakeFolder(path="/d/e", parents=True, attributes=Attributes(mode=0o700))
        outcome = self.grid.once(make_folder=folder)
        self.assertEqual(outcome.node, self.grid.namespace.stat("/d/e"))
        self.assertFalse(self.grid.namespace.stat("/d").HasField("attributes"))
        self.grid.rename("/f", "/d/e/f")
        self.grid.remove("/d", recursive=True)
        (thrown,) = self.grid.namespace.list_trash(0, 10)
        self.grid.once(restore_trash={"trash_id": thrown.id})
        self.assertEqual(self.of("/d/e/f"), ALL)
        self.assertEqual(self.of("/d/e").mode, 0o700)
        listed = self.grid.namespace.list_folder("/d/e", "", 10).nodes[0]
        self.assertEqual(listed, self.grid.namespace.stat("/d/e/f"))

    def test_of_a_later_release(self) -> None:
        """Unknown fields from a newer release are dropped. Newer heads also drop them while older
        heads exist, so keeping them would make the states diverge.
        """
        unknown = Attributes.FromString(ALL.SerializeToString() + b"\xa2\x06\x01x")
        self.assertNotEqual(unknown.SerializeToString(), ALL.SerializeToString())
        self.grid.put("/f", attributes=unknown)
        self.grid.put("/g")
        self.set("/g", unknown)
        made = self.grid.once(make_folder=MakeFolder(path="/d", attributes=unknown))
        for one in (self.of("/f"), self.of("/g"), self.of("/d"), made.node.attributes):
            self.assertEqual(one.ByteSize(), ALL.ByteSize())

    def test_purged(self) -> None:
        """Purging a file deletes its attributes."""
        self.grid.put("/f", attributes=ALL)
        self.grid.remove("/f", now=True)
        self.grid.purge()
        (count,) = self.grid.database.execute("SELECT count(*) FROM attributes").fetchone()
        self.assertEqual(count, 0)

    def test_new_version(self) -> None:
        """A new version keeps the mode; one based on the old version also keeps the content type
        and metadata.
        """
        first = self.grid.put("/f", self.grid.new_chunk(), attributes=ALL).node
        self.grid.put("/f", self.grid.new_chunk(), base_version=first.version)
        continued = Attributes(mode=0o600, content_type="text/plain", metadata=ALL.metadata)
        self.assertEqual(self.of("/f"), continued)
        self.grid.put("/f", replace=True)
        self.assertEqual(self.of("/f"), Attributes(mode=0o600))
        self.grid.put("/f", replace=True, attributes=Attributes(mode=0o644, content_type="a/b"))
        self.assertEqual(self.of("/f"), Attributes(mode=0o644, content_type="a/b"))

    def test_set(self) -> None:
        """Setting attributes leaves the contents and their modification time unchanged."""
        before = self.grid.put("/f", self.grid.new_chunk(), attributes=ALL).node
        self.grid.now_ms += 1000
        self.refused(self.set("/f", ALL, base_version=before.version - 1), VersionConflict, "/f")
        node = self.set("/f", Attributes(mode=0o640), base_version=before.version).node
        self.assertEqual((node.attributes, node.digest), (Attributes(mode=0o640), before.digest))
        self.assertEqual(node.mtime_ms, before.mtime_ms)
        self.assertGreater(node.version, before.version)
        self.assertEqual(node, self.grid.namespace.stat("/f"))
        self.grid.make("/d")
        self.set("/d", Attributes(mode=0o750))
        self.grid.put("/d/f")
        self.assertEqual(self.of("/d").mode, 0o750)
        self.refused(self.set("/no", ALL), NoSuchPath, "/no")

    def test_batch(self) -> None:
        """Changes to the same file give the same result in one batch as one at a time."""
        self.grid.once(make_folder=MakeFolder(path="/d", attributes=Attributes(mode=0o700)))
        self.grid.put("/d/f", self.grid.new_chunk(), attributes=ALL)
        self.set("/d/f", Attributes(mode=0o640))
        self.grid.rename("/d/f", "/d/g")
        self.set("/d/g", Attributes(mode=0o604))
        self.grid.put("/d/f", attributes=ALL)
        self.grid.rename("/d/g", "/d/f", replace=True)
        self.set("/d", Attributes(mode=0o750))
        self.grid.rename("/d", "/e")
        self.grid.put("/e/f", self.grid.new_chunk(), replace=True)
        self.set("/e/f", Attributes(mode=0o444))
        self.grid.remove("/e/f", now=True)
        self.grid.put("/e/f")
        with closing(sqlite3.connect(":memory:")) as database:
            Namespace(database).apply(self.grid.log)
            self.assertEqual(list(database.iterdump()), self.grid.dump())
        self.assertEqual(self.of("/e").mode, 0o750)
        self.assertFalse(self.grid.namespace.stat("/e/f").HasField("attributes"))

    def test_refused(self) -> None:
        """Invalid attributes are rejected, and nothing is changed."""
        for wrong in (
            Attributes(mode=0o4755),
            Attributes(content_type="a\nb"),
            Attributes(metadata={"a": "x" * 8192}),
            Attributes(metadata={"": "x"}),
            Attributes(metadata={"a": "\0"}),
            Attributes(md5=b"short"),
            Attributes(link=b"x" * 5000),
            Attributes(link=b"a\0b"),
        ):
            self.refused(self.grid.put("/f", attributes=wrong), InvalidRequest, "/f")
            self.refused(
                self.grid.once(make_folder=MakeFolder(path="/d", attributes=wrong)),
                InvalidRequest,
                "/d",
            )
        self.assertEqual(self.grid.names(), [])
        self.grid.put("/f", attributes=Attributes(metadata={"a": "x" * 8191}))

    def test_pages(self) -> None:
        """A listing page ends early if attributes are large, so that it fits in a frame."""
        self.patch(view, "ATTRIBUTE_BYTES", 20_000)
        for name in "abc":
            self.grid.put(f"/{name}", attributes=Attributes(metadata={"a": "x" * 8000}))
        page = self.grid.namespace.list_folder("/", "", 10)
        self.assertEqual(([node.path for node in page.nodes], page.more), (["/a", "/b"], True))


class BeforeFeatureLevel(NamespaceTestCase):
    def test_left_out(self) -> None:
        """Attributes are dropped until every head supports them, since an old leader passes them
        through.
        """
        self.grid.put("/f", attributes=ALL)
        self.grid.once(make_folder=MakeFolder(path="/d", attributes=ALL))
        for path in ("/f", "/d"):
            self.assertFalse(self.grid.namespace.stat(path).HasField("attributes"))


class Links(AttributesCase):
    def read(self, path: str) -> str:
        return self.grid.namespace.opened(path).path

    def test_followed(self) -> None:
        """Opening a path follows symbolic links in any component, while stat returns the link
        itself.
        """
        self.grid.make("/d/v2", parents=True)
        self.grid.put("/d/v2/f", self.grid.new_chunk())
        self.link("/d/current", "v2")
        self.link("/d/v2/again", "./../current//f")
        self.link("/link", "d/current/again")
        self.assertEqual(self.read("/link"), "/d/v2/f")
        self.assertEqual(self.read("/d/current/f"), "/d/v2/f")
        self.assertEqual(self.read("/d/current"), "/d/v2")
        self.assertEqual(self.of("/link").link, b"d/current/again")
        self.assertEqual(self.read("/d/v2/f"), "/d/v2/f")

    def test_deep_path(self) -> None:
        """The number of queries to resolve a link is linear in its depth, not quadratic."""
        deep = "/d" * 200
        self.grid.make(deep, parents=True)
        self.grid.put(f"{deep}/f", self.grid.new_chunk())
        self.link(f"{deep}/link", "../d/f")
        statements: list[str] = []
        self.grid.database.set_trace_callback(statements.append)
        self.assertEqual(self.read(f"{deep}/link"), f"{deep}/f")
        self.grid.database.set_trace_callback(None)
        self.assertLess(len(statements), 1000)

    def test_unresolvable(self) -> None:
        """Opening a link that points outside the grid, to a missing path or to itself raises an
        error.
        """
        self.link("/out", "../etc/passwd")
        self.link("/absolute", "/out")
        self.link("/circle", "circle")
        self.link("/dangling", "nothing")
        for name in ("out", "absolute", "dangling"):
            self.assertRaises(NoSuchPath, self.read, f"/{name}")
        with self.assertRaises(GridError) as caught:
            self.read("/circle")
        self.assertIn("too many levels", caught.exception.what)
        self.assertRaises(NoSuchPath, self.read, "/no")

    def test_kind_cannot_change(self) -> None:
        """A link cannot have contents, and setting attributes cannot turn a file into a link or
        back.
        """
        as_link = Attributes(link=b"x")
        refused = self.grid.put("/f", self.grid.new_chunk(), attributes=as_link)
        self.refused(refused, InvalidRequest, "/f")
        self.grid.put("/f", self.grid.new_chunk())
        self.refused(self.set("/f", as_link), InvalidRequest, "/f")
        self.link("/link", "f")
        self.refused(self.set("/link", Attributes(mode=0o600)), InvalidRequest, "/link")
        self.grid.put("/link", self.grid.new_chunk(), replace=True)
        self.assertEqual(self.read("/link"), "/link")
