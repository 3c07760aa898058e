"""Keyword arguments, lists and names with wildcards in calls through fsspec."""

from __future__ import annotations

import warnings
from pathlib import Path

from filegrid.errors import AlreadyExists, InvalidRequest, VersionConflict
from tests.fsspec.case import FileSystemCase


class Arguments(FileSystemCase):
    def setUp(self):
        super().setUp()
        self.local = Path(self.mktemp()).absolute()
        self.local.mkdir()
        (self.local / "f").write_bytes(b"local")
        self.fs.pipe({"/a": b"a", "/b": b"b"})

    def writers(self):
        """Return calls that replace /b, each taking keyword arguments."""
        fs, local = self.fs, self.local / "f"
        return [
            lambda **options: fs.open("/b", "wb", **options).close(),
            lambda **options: fs.touch("/b", **options),
            lambda **options: fs.pipe_file("/b", b"x", **options),
            lambda **options: fs.pipe({"/b": b"x"}, **options),
            lambda **options: fs.put_file(local, "/b", **options),
            lambda **options: fs.put(local, "/b", **options),
            lambda **options: fs.cp_file("/a", "/b", **options),
            lambda **options: fs.copy("/a", "/b", **options),
        ]

    def test_foreign_arguments(self):
        foreign = {"acl": "private", "batch_size": 4}
        for write in self.writers():
            write(**foreign)
        self.fs.open("/b", "ab", **foreign).close()
        self.fs.get("/b", self.local, **foreign)
        self.fs.mv("/b", "/c", **foreign)
        self.fs.rm("/c", **foreign)
        self.assertEqual((self.fs.find("/"), (self.local / "b").read_bytes()), (["/a"], b"a"))

    def test_options_apply(self):
        for number, write in enumerate(self.writers()):
            self.assertRaises(AlreadyExists, write, overwrite=False)
            self.assertRaises(VersionConflict, write, if_version=999_999)
            write(replication=2, metadata={"n": str(number)})
            info = self.fs.info("/b")
            self.assertEqual((info["replication"], info["metadata"]), (2, {"n": str(number)}))
        self.assertRaises(AlreadyExists, self.fs.mv, "/a", "/b", overwrite=False)
        self.assertRaises(AlreadyExists, self.fs.mv, ["/a"], ["/b"], overwrite=False)
        self.assertRaises(AlreadyExists, self.fs.get, "/a", self.local / "f", overwrite=False)
        self.assertRaises(VersionConflict, self.fs.rm, "/a", if_version=999_999)

    def test_rejected(self):
        fs = self.fs
        self.assertRaises(InvalidRequest, fs.open, "/b", "ab", if_version=1)
        self.assertRaises(InvalidRequest, fs.mv, "/a", "/b", replication=2)
        self.assertRaises(InvalidRequest, fs.pipe_file, "/b", b"x", mode="append")
        self.assertRaises(InvalidRequest, fs.put, self.local / "f", "/b", mode="append")
        self.assertRaises(InvalidRequest, fs.mv, ["/a", "/b"], ["/c"])
        self.assertRaises(InvalidRequest, fs.mv, ["/a", "/b"], ["/c", "/c"])
        self.assertEqual(fs.cat("/*"), {"/a": b"a", "/b": b"b"})

    def test_misspelled(self):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            self.fs.pipe_file("/b", b"x", ContentType="text/plain")
        self.assertTrue(any("content_type" in str(one.message) for one in caught))

    def test_transaction(self):
        with self.fs.transaction:
            self.fs.put(self.local, "/t", recursive=True, replication=2)
            self.assertRaises(AlreadyExists, self.fs.pipe_file, "/a", b"x", mode="create")
            self.assertEqual(self.fs.find("/t"), [])
        self.assertEqual(self.fs.info("/t/f")["replication"], 2)

    def test_wildcards_in_names(self):
        fs = self.fs
        fs.pipe({"/d[1]/r[1]": b"meant", "/d[1]/r1": b"", "/d1/r1": b""})
        fs.copy("/d[1]/r[1]", "/copied")
        fs.get("/d[1]/r[1]", self.local / "r[1]")
        (self.local / "r1").touch()
        fs.put(self.local / "r[1]", "/put")
        self.assertEqual((fs.cat("/copied"), fs.cat("/put")), (b"meant", b"meant"))
        self.assertEqual(fs.expand_path("/d1/r*", assume_literal=True), ["/d1/r*"])
        fs.copy("/d[1]", "/e", recursive=True)
        self.assertEqual(fs.find("/e"), ["/e/r1", "/e/r[1]"])
        fs.rm("/e/r[0-9]")
        self.assertEqual(fs.find("/e"), ["/e/r[1]"])

    def test_move_listed_folders(self):
        fs = self.fs
        fs.pipe({"/x/f": b"x", "/x/own": b"own", "/y/f": b"y"})
        fs.makedirs("/x/empty")
        fs.mv(["/x", "/y", "/x/own"], ["/y", "/z", "/own"])
        found = fs.cat(["/y/f", "/z/f", "/own"])
        self.assertEqual(found, {"/y/f": b"x", "/z/f": b"y", "/own": b"own"})
        self.assertEqual((fs.exists("/x"), fs.isdir("/y/empty")), (False, True))
