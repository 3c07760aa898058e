"""Tests for :mod:`filegrid.head.state.namespace`: the tree and the files in it."""

from __future__ import annotations

import sqlite3
from io import BytesIO
from typing import Any

from blake3 import blake3

from filegrid import levels
from filegrid.errors import (
    AlreadyExists,
    FolderNotEmpty,
    InvalidPath,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    UnsupportedVersion,
    VersionConflict,
)
from filegrid.formats import STATE
from filegrid.head.state import snapshot
from filegrid.head.state.commands import is_cheap
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.view import NamespaceTotals, RegisteredServer
from filegrid.levels import LATEST
from filegrid.protocol.frames import MAX_CONTROL_BYTES
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from tests.head.entries import CHUNK_BYTES, Driver, NamespaceTestCase, chunk, publication


class Folders(NamespaceTestCase):
    def test_make(self) -> None:
        """A new folder is listed, and stat returns its version and modification time."""
        outcome = self.grid.make("/a")
        self.assertEqual(self.grid.names(), ["/a"])
        node = self.grid.namespace.stat("/a/")
        self.assertEqual(node, outcome.node)
        self.assertEqual(node.kind, wire.NODE_KIND_FOLDER)
        self.assertEqual((node.version, node.mtime_ms, node.size), (len(self.grid.log), 5, 0))

    def test_make_again(self) -> None:
        """Creating an existing folder fails unless `parents` is set."""
        first = self.grid.make("/a")
        self.refused(self.grid.make("/a"), AlreadyExists, "/a")
        self.assertEqual(self.grid.make("/a", parents=True), first)
        self.refused(self.grid.make("/"), AlreadyExists, "/")

    def test_missing_parent(self) -> None:
        """Without `parents`, the error names the first missing folder."""
        self.grid.make("/a")
        self.refused(self.grid.make("/a/b/c/d"), NoSuchPath, "/a/b")
        self.grid.make("/a/b/c/d", parents=True)
        self.assertEqual(self.grid.names("/a/b"), ["/a/b/c"])
        self.assertEqual(self.grid.names("/a/b/c"), ["/a/b/c/d"])

    def test_file_in_the_way(self) -> None:
        """Nothing can be created below a file, and no folder in its place."""
        self.grid.put("/f")
        self.refused(self.grid.make("/f"), AlreadyExists, "/f")
        self.refused(self.grid.make("/f/a"), NotAFolder, "/f")
        self.refused(self.grid.make("/f/a/b", parents=True), NotAFolder, "/f")
        self.refused(self.grid.put("/f/g"), NotAFolder, "/f")

    def test_bad_path(self) -> None:
        """An invalid path is rejected, and only the record of the failure is stored."""
        before = self.grid.dump()
        self.refused(self.grid.make("a/../b"), InvalidPath)
        after = [line for line in self.grid.dump() if line not in before]
        self.assertEqual(
            [line for line in after if "results" not in line and "meta" not in line], []
        )

    def test_pages(self) -> None:
        """A listing is paginated in the byte order of the names."""
        for name in ("b", "é", "a", "Z", "a b"):
            self.grid.make(f"/d/{name}", parents=True)
        first = self.grid.namespace.list_folder("/d", "", 3)
        self.assertEqual([node.path for node in first.nodes], ["/d/Z", "/d/a", "/d/a b"])
        self.assertTrue(first.more)
        last = self.grid.namespace.list_folder("/d", "a b", 3)
        self.assertEqual([node.path for node in last.nodes], ["/d/b", "/d/é"])
        self.assertFalse(last.more)

    def test_deep_pages(self) -> None:
        """A page of very long paths fits in a frame, and the next page continues after it."""
        deep, below = f"/{'d' * 250}" * 15, f"/{'e' * 250}" * 10
        for number in range(600):
            self.grid.make(f"{deep}/{number:03}", parents=True)
        self.grid.make(below, parents=True)
        self.grid.rename(deep[:251], f"{below}/d")
        deep = f"{below}/d{deep[251:]}"
        first = self.grid.namespace.list_folder(deep, "", 1000)
        self.assertLess(first.ByteSize(), MAX_CONTROL_BYTES - 65536)
        last = self.grid.namespace.list_folder(deep, first.nodes[-1].path.rpartition("/")[2], 1000)
        self.assertEqual((first.more, last.more), (True, False))
        self.assertEqual(len(first.nodes) + len(last.nodes), 600)

    def test_deep_paths(self) -> None:
        """At any depth, an existing path is found and a missing one raises NoSuchPath."""
        path = ""
        for _ in range(20):
            path += "/d"
            self.grid.make(path)
            self.assertEqual(self.grid.namespace.stat(path).path, path)
            self.assertRaises(NoSuchPath, self.grid.namespace.stat, f"{path}/no")

    def test_list_non_folder(self) -> None:
        """Listing a file or a missing path raises an error."""
        self.grid.put("/f")
        self.assertRaises(NotAFolder, self.grid.names, "/f")
        self.assertRaises(NoSuchPath, self.grid.names, "/g")


class Files(NamespaceTestCase):
    def test_publish(self) -> None:
        """A published file has the given size and chunks, and each chunk's record points back to
        it.
        """
        chunks = [self.grid.new_chunk(), self.grid.new_chunk(10)]
        outcome = self.grid.put("/f", *chunks)
        node = self.grid.namespace.stat("/f")
        self.assertEqual(node, outcome.node)
        self.assertEqual(node.size, CHUNK_BYTES + 10)
        self.assertEqual((node.chunk_count, node.replication), (2, 3))
        self.assertEqual(list(outcome.published), [one.id for one in chunks])
        namespace = self.grid.namespace
        self.assertEqual(namespace.manifest(node.content_id, 0, 9), (chunks, False))
        self.assertEqual(namespace.manifest(node.content_id, 0, 1), (chunks[:1], True))
        self.assertEqual(namespace.manifest(node.content_id, 1, 1), (chunks[1:], False))
        self.assertEqual(namespace.manifest(node.content_id, 2**63, 5), ([], False))
        self.assertEqual(namespace.path_of(node.content_id), "/f")
        record = namespace.chunk(chunks[1].id)
        assert record is not None
        self.assertEqual((record.chunk, record.position), (chunks[1], 1))
        self.assertEqual((record.content_id, record.scheme.replicas), (node.content_id, 3))
        self.assertIsNone(record.released_ms)
        self.assertEqual(
            namespace.counts(), NamespaceTotals(files=1, bytes=CHUNK_BYTES + 10, chunks=2)
        )

    def test_first_in_folder(self) -> None:
        """The files of a batch are looked up together, even in a folder that is not cached yet."""
        self.grid.make("/a/b", parents=True)
        before = len(self.grid.log)
        for number in range(20):
            self.grid.put(f"/a/b/{number}", self.grid.new_chunk())
        database = sqlite3.connect(":memory:")
        self.addCleanup(database.close)
        namespace, statements = Namespace(database), list[str]()
        namespace.apply(self.grid.log[:before])
        database.set_trace_callback(statements.append)
        namespace.apply(self.grid.log[before:])
        looks = [one for one in statements if "FROM nodes LEFT JOIN contents" in one]
        self.assertLess(len(looks), 6)

    def test_empty(self) -> None:
        """An empty file has no chunks and the digest of empty input."""
        node = self.grid.put("/f").node
        self.assertEqual((node.size, node.chunk_count), (0, 0))
        self.assertEqual(node.digest, blake3(b"").digest())
        self.assertEqual(self.grid.namespace.manifest(node.content_id, 0, 9), ([], False))

    def test_exists(self) -> None:
        """A file is replaced only if `replace` is set, and never replaces a folder."""
        self.grid.put("/f")
        self.grid.make("/d")
        self.refused(self.grid.put("/f"), AlreadyExists, "/f")
        self.refused(self.grid.put("/d", replace=True), IsAFolder, "/d")
        self.refused(self.grid.put("/", replace=True), IsAFolder, "/")
        self.refused(self.grid.put("/a/f"), NoSuchPath, "/a")
        self.grid.put("/f", self.grid.new_chunk(), replace=True)
        self.assertEqual(self.grid.namespace.stat("/f").size, CHUNK_BYTES)
        self.assertEqual(self.grid.namespace.counts().files, 1)

    def test_base_version(self) -> None:
        """A change with a base version applies only to that version (R11)."""
        version = self.grid.put("/f").node.version
        self.refused(self.grid.put("/f", base_version=version + 1), VersionConflict, "/f")
        newer = self.grid.put("/f", base_version=version).node.version
        self.refused(self.grid.put("/f", base_version=version), VersionConflict, "/f")
        self.grid.remove("/f")
        self.refused(self.grid.put("/f", base_version=newer), VersionConflict, "/f")

    def test_inconsistent(self) -> None:
        """A publication with inconsistent fields is rejected."""
        whole, short = self.grid.new_chunk(), self.grid.new_chunk(10)
        wrong: list[dict[str, Any]] = [
            {"size": CHUNK_BYTES + 11},
            {"size": CHUNK_BYTES},
            {"size": 0},
            {"size": 2**64 - 1},
            {"digest": bytes(32)},
            {"digest": b""},
            {"replication": 17},
            {"chunk_bytes": 0},
            {"chunk_bytes": CHUNK_BYTES + 1},
            {"chunk_bytes": 2 * CHUNK_BYTES},
            {"chunk_bytes": 2**63},
            {"first_index": 1},
            {"first_index": 2**64 - 1},
            {"inherited_chunks": 1},
            {"inherited_chunks": 2**64 - 1},
            {"content_id": b""},
            {"content_id": b"x" * 16},
            {"content_id": b"\xff" * 16},
        ]
        for fields in wrong:
            self.refused(self.grid.put("/f", whole, short, **fields), InvalidRequest)
        self.refused(self.grid.put("/f", short, whole), InvalidRequest)
        self.refused(self.grid.put("/f", self.grid.new_chunk(0)), InvalidRequest)
        self.grid.put("/f", whole, short)
        self.assertEqual(self.grid.names(), ["/f"])

    def test_chunks_are_new(self) -> None:
        """A chunk must belong to the caller's session and can be published only once (R14)."""
        other = self.grid.open_session()
        self.refused(self.grid.put("/f", chunk(other, 1)), InvalidRequest)
        one = self.grid.new_chunk()
        self.refused(self.grid.put("/f", one, one), InvalidRequest)
        self.grid.put("/f", one)
        self.refused(self.grid.put("/g", one), InvalidRequest)
        self.grid.remove("/f", now=True)
        self.refused(self.grid.put("/g", one), InvalidRequest)
        self.grid.purge()
        self.refused(self.grid.put("/g", one), InvalidRequest)
        self.grid.does(forget_released=journal.ForgetReleased(chunk_ids=[one.id]))
        self.assertIsNone(self.grid.namespace.chunk(one.id))
        self.refused(self.grid.put("/g", one), InvalidRequest)
        content_id = self.grid.put("/f").node.content_id
        again = publication("/g", content_id, [])
        self.refused(self.grid.once(publish=again), InvalidRequest)


class Renaming(NamespaceTestCase):
    def test_tree(self) -> None:
        """Renaming a folder moves its whole subtree, whose files keep their versions."""
        self.grid.make("/a/b", parents=True)
        node = self.grid.put("/a/b/f", self.grid.new_chunk()).node
        self.grid.make("/c")
        outcome = self.grid.rename("/a/b", "/c/d")
        self.assertEqual(outcome.node.path, "/c/d")
        self.assertEqual(self.grid.names("/a"), [])
        self.assertEqual(self.grid.namespace.stat("/c/d/f").version, node.version)
        self.assertEqual(self.grid.namespace.path_of(node.content_id), "/c/d/f")
        self.assertEqual(self.grid.namespace.totals("/a"), (0, 0))
        self.assertEqual(self.grid.namespace.totals("/c"), (1, CHUNK_BYTES))

    def test_invalid(self) -> None:
        """A rename fails if the source or the target's parent is missing, if it moves a folder into
        itself, or if it involves the root.
        """
        self.grid.make("/a")
        self.refused(self.grid.rename("/x", "/y"), NoSuchPath, "/x")
        self.refused(self.grid.rename("/a", "/y/z"), NoSuchPath, "/y")
        self.refused(self.grid.rename("/a", "/a/b"), InvalidRequest, "/a")
        self.refused(self.grid.rename("/", "/b"), InvalidRequest)
        self.refused(self.grid.rename("/a", "/", replace=True), FolderNotEmpty, "/")

    def test_to_itself(self) -> None:
        """Renaming a path to itself changes nothing."""
        self.grid.make("/a")
        self.assertEqual(self.grid.rename("/a", "/a/").node, self.grid.namespace.stat("/a"))

    def test_replace_file(self) -> None:
        """A rename replaces a file only if `replace` is set, and the replaced file goes to the
        trash.
        """
        source = self.grid.put("/a", self.grid.new_chunk(1)).node
        target = self.grid.put("/b", self.grid.new_chunk(2)).node
        self.refused(self.grid.rename("/a", "/b"), AlreadyExists, "/b")
        self.grid.rename("/a", "/b", replace=True)
        self.assertEqual(self.grid.names(), ["/b"])
        self.assertEqual(self.grid.namespace.stat("/b").content_id, source.content_id)
        self.assertEqual(self.grid.namespace.path_of(target.content_id), "")
        self.assertEqual(self.grid.namespace.counts(), NamespaceTotals(files=1, bytes=1, chunks=2))

    def test_replace_folder(self) -> None:
        """A folder can replace only an empty folder; files and folders never replace each other."""
        self.grid.make("/a/x", parents=True)
        self.grid.make("/b/y", parents=True)
        self.grid.put("/f")
        self.refused(self.grid.rename("/a", "/b", replace=True), FolderNotEmpty, "/b")
        self.refused(self.grid.rename("/a", "/f", replace=True), NotAFolder, "/f")
        self.refused(self.grid.rename("/f", "/a", replace=True), IsAFolder, "/a")
        self.refused(self.grid.rename("/a", "/b/y"), AlreadyExists, "/b/y")
        self.grid.rename("/a", "/b/y", replace=True)
        self.assertEqual(self.grid.names("/b/y"), ["/b/y/x"])


class Miscellaneous(NamespaceTestCase):
    def test_one_creation(self) -> None:
        """A grid is created only once (R1), and no session can be opened before that."""
        again = self.grid.does(create_grid=journal.CreateGrid(grid_id="h", lineage=2))
        self.refused(again, AlreadyExists)
        self.assertEqual(self.grid.namespace.registers().grid_id, "g")
        empty = Namespace(sqlite3.connect(":memory:"))
        command = journal.Command(open_session=wire.OpenSession())
        (outcome,) = empty.apply([journal.Entry(epoch=1, index=1, command=command)])
        self.assertEqual(outcome.fault.code, wire.ERROR_CODE_UNAVAILABLE)

    def test_servers(self) -> None:
        """A chunk server's latest registration replaces the earlier ones."""
        first = journal.RegisterServer(name="chunk-1", incarnation=b"i", rack="r", address="h:1")
        self.assertEqual(self.grid.does(register_server=first).count, 1)
        self.assertEqual(self.grid.does(register_server=first).count, 0)
        moved = journal.RegisterServer(name="chunk-1", incarnation=b"i", rack="r", address="h:2")
        self.grid.does(register_server=moved)
        server = RegisteredServer(name="chunk-1", incarnation=b"i", rack="r", address="h:2")
        self.assertEqual(self.grid.namespace.servers(), [server])

    def test_sweep(self) -> None:
        """Paging through the chunks returns each referenced chunk exactly once."""
        chunks = [self.grid.new_chunk() for _ in range(5)]
        self.grid.put("/f", *chunks[:3])
        self.grid.put("/g", *chunks[3:])
        seen: list[bytes] = []
        while page := self.grid.namespace.chunks_after(seen[-1] if seen else b"", 2):
            seen += [record.chunk.id for record in page]
        self.assertEqual(seen, [one.id for one in chunks])

    def test_unknown_command(self) -> None:
        """An unknown command from a newer release raises an error instead of being skipped, and
        leaves the state unchanged.
        """
        before = self.grid.dump()
        self.assertRaises(UnsupportedVersion, self.grid.does)
        self.assertEqual(self.grid.dump(), before)

    def test_is_cheap(self) -> None:
        """A command that may touch thousands of rows is not cheap, so it does not block the
        leader's reactor thread (R5).
        """
        session = self.grid.session
        for command, is_one in (
            (journal.Command(make_folder=wire.MakeFolder(path="/a/b", parents=True)), True),
            (journal.Command(make_folder=wire.MakeFolder(path="/a" * 2000, parents=True)), False),
            (journal.Command(keep_sessions=journal.KeepSessions(sessions=[session])), False),
        ):
            self.assertEqual(is_cheap(command), is_one)

    def test_level(self) -> None:
        """The feature level is recorded in the version of the database and of a snapshot, which
        every release checks first. A head that does not support the level keeps its old state.
        """
        raised = journal.RaiseLevel(level=LATEST, release="9.9")
        self.grid.does(raise_level=raised)
        self.grid.make("/a")
        version = "PRAGMA user_version"
        self.assertEqual(self.grid.database.execute(version).fetchone(), (STATE.newest,))
        stream = b"".join(snapshot.pages(self.grid.database))
        other = Driver()
        other.make("/b")
        other.namespace.replace(BytesIO(stream).read)
        self.assertEqual((other.names(), other.dump()), (["/a"], self.grid.dump()))
        self.assertEqual(other.database.execute(version).fetchone(), (STATE.newest,))
        self.patch(levels, "LATEST", LATEST - 1)
        self.assertRaises(UnsupportedVersion, other.namespace.replace, BytesIO(stream).read)
        self.assertEqual(other.names(), ["/a"])

    def test_disk_full(self) -> None:
        """A snapshot that does not fit is not installed, and the error reports a full disk so that
        the sender waits.
        """
        for number in range(500):
            self.grid.make(f"/{number}")
        stream = b"".join(snapshot.pages(self.grid.database))
        other = Driver()
        other.make("/b")
        (count,) = other.database.execute("PRAGMA page_count").fetchone()
        other.database.execute(f"PRAGMA max_page_count = {count}")
        with self.assertRaisesRegex(sqlite3.OperationalError, "full"):
            other.namespace.replace(BytesIO(stream).read)
        self.assertEqual(other.names(), ["/b"])

    def test_no_version(self) -> None:
        """A database whose schema version was lost to corruption is not mistaken for a new one."""
        self.grid.make("/a")
        self.grid.database.execute("PRAGMA user_version = 0")
        with self.assertRaisesRegex(sqlite3.DatabaseError, "no schema version"):
            Namespace(self.grid.database)
        self.assertEqual(self.grid.names(), ["/a"])

    def test_newer_schema(self) -> None:
        """A database from a newer release is rejected with UnsupportedVersion (R24)."""
        database = sqlite3.connect(":memory:")
        database.execute(f"PRAGMA user_version = {STATE.newest + 1}")
        self.assertRaises(UnsupportedVersion, Namespace, database)
