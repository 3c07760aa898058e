"""Tests for the fsspec file system, beyond fsspec's conformance tests."""

from __future__ import annotations

import io
import pickle
from datetime import datetime, timezone
from pathlib import Path, PurePosixPath
from typing import Any

from fsspec import get_filesystem_class
from twisted.trial.unittest import SynchronousTestCase
from upath.registry import get_upath_class

from filegrid.client.write.writer import FileWriter
from filegrid.errors import FolderNotEmpty, NoSuchPath, NotAFolder, Unavailable
from filegrid.fsspec import filesystem, namespace
from filegrid.fsspec.path import GridPath
from filegrid.protocol.wire.values_pb2 import Attributes
from tests.fsspec.case import FileSystemCase
from tests.grid.case import CHUNK, content


class EntryPoints(SynchronousTestCase):
    def test_found(self) -> None:
        """Entry points make ``filegrid:///path`` work without importing FileGrid."""
        self.assertIs(get_filesystem_class("filegrid"), filesystem.GridFileSystem)
        self.assertIs(get_upath_class("filegrid"), GridPath)


class Contents(FileSystemCase):
    def test_ranges(self) -> None:
        """``cat_ranges`` reads ranges of several files at once, and returns or raises per-range
        errors.
        """
        data = content(2 * CHUNK + 5)
        self.fs.pipe({"/a/one": data, "/b/c/two": b"abcdef"})
        paths = ["/a/one", "filegrid:///b/c/two", "/a/one", "/b/c/two", "/no", "/b/c/two"]
        starts, ends = [CHUNK - 1, -2, 0, None, 0, 4], [CHUNK + 1, None, None, -4, 1, 2]
        got = self.fs.cat_ranges(paths, starts, ends)
        self.assertIsInstance(got.pop(4), FileNotFoundError)
        self.assertEqual(got, [data[CHUNK - 1 : CHUNK + 1], b"ef", data, b"ab", b""])
        with self.assertRaises(FileNotFoundError):
            self.fs.cat_ranges(paths, starts, ends, on_error="raise")
        two = {"/b/c/two": b"abcdef"}
        self.assertEqual(self.fs.cat(["/b/c/two", "/no"], on_error="omit"), two)
        self.assertEqual(self.fs.cat("/b", recursive=True), two)

    def test_modes(self) -> None:
        """Append mode, text mode, caching and compression work, and an exception prevents
        publishing.
        """
        fs = self.fs
        with fs.open("/new/log", "ab") as file:
            file.write(b"one\n")
        with fs.open("/new/log", "a") as file:
            file.write("zwölf\n")
        with fs.open("/new/log", "r") as file:
            self.assertEqual([*file], ["one\n", "zwölf\n"])
        with fs.open("/new/log", cache_type="readahead", block_size=3) as file:
            fs.pipe_file("/new/log", b"another version")
            self.assertEqual(file.read(), "one\nzwölf\n".encode())
        with fs.open("/x.gz", "wb", compression="infer", content_type="text/plain") as file:
            file.write(b"small")
        with fs.open("/x.gz", "rb", compression="infer") as file:
            self.assertEqual(file.read(), b"small")
        self.assertEqual(fs.info("/x.gz")["content_type"], "text/plain")
        with self.assertRaises(ZeroDivisionError), fs.open("/half", "xb") as file:
            file.write(b"half")
            raise ZeroDivisionError
        self.assertFalse(fs.exists("/half"))
        with self.assertRaises(ValueError):
            fs.open("/x.gz", "r+b")

    def test_open_file_travels(self) -> None:
        """An unpickled open file continues at the same position in the same version."""
        self.fs.pipe_file("/f", b"0123456789")
        with self.fs.open("/f") as file:
            file.seek(4)
            self.patch(filesystem.GridFileSystem, "__reduce__", lambda fs: (_same, ()))
            self.patch(_Same, "fs", self.fs)
            sent = pickle.dumps(file)
        self.fs.pipe_file("/f", b"abcdefghij")
        self.assertEqual(pickle.loads(sent).read(), b"456789")

    def test_transaction(self) -> None:
        """The files of a transaction appear when it ends, or not at all if it fails."""
        fs = self.fs
        with fs.transaction:
            fs.pipe_file("/t/a", b"1")
            with fs.open("/t/b", "w") as file:
                file.write("2")
            self.assertTrue(file.closed)
            self.assertEqual(fs.find("/t"), [])
        self.assertEqual(fs.cat(["/t/a", "/t/b"]), {"/t/a": b"1", "/t/b": b"2"})
        with self.assertRaises(ZeroDivisionError), fs.transaction:
            fs.pipe_file("/t/a", b"3")
            fs.open("/t/c", "wb").write(b"not closed")
            raise ZeroDivisionError
        self.assertEqual((fs.cat("/t/a"), fs.find("/t")), (b"1", ["/t/a", "/t/b"]))

    def test_transfers(self) -> None:
        """``put_file`` uploads a local file, and ``get_file`` downloads to a file object."""
        local, target = Path(self.mktemp()), io.BytesIO()
        local.write_bytes(b"local")
        self.fs.put_file(local, "/new/f")
        with self.assertRaises(FileExistsError):
            self.fs.put_file(local, "/new/f", mode="create")
        self.fs.get_file("/new/f", target)
        self.assertEqual(target.getvalue(), b"local")


class Names(FileSystemCase):
    def setUp(self) -> None:
        super().setUp()
        self.fs.pipe({"/a/f": b"123", "/a/b/g": b"4567"})

    def test_info(self) -> None:
        """``info`` describes a file, and ``ukey`` changes with its contents."""
        fs = self.fs
        info = fs.info("filegrid://a/f")
        self.assertEqual((info["name"], info["type"], info["size"]), ("/a/f", "file", 3))
        self.assertEqual(fs.ls("/a/f"), [info])
        self.assertEqual(fs.checksum("/a/f"), int(info["digest"], 16))
        self.assertLessEqual(fs.created("/a/f"), datetime.now(timezone.utc))
        before = fs.ukey("/a/f")
        fs.pipe_file("/a/f", b"456")
        self.assertNotEqual(fs.ukey("/a/f"), before)

    def test_links(self) -> None:
        """A link is listed with its target's type and size, and a broken link is listed as a
        link.
        """
        for path, target in (("/a/link", b"f"), ("/a/lost", b"no")):
            attributes = Attributes(link=target)
            ingest = FileWriter(
                context=self.client.context,
                path=path,
                replication=None,
                overwrite=False,
                attributes=attributes,
            )
            self.run_(ingest.from_bytes(b""))
        found = {info["name"]: (info["type"], info["size"]) for info in self.fs.ls("/a")}
        self.assertEqual(found["/a/link"], ("file", 3))
        self.assertEqual(found["/a/lost"], ("link", 0))
        self.assertEqual((self.fs.isfile("/a/link"), self.fs.cat("/a/link")), (True, b"123"))
        self.assertEqual(self.fs.info("/a/link")["destination"], "f")

    def test_find(self) -> None:
        """``find`` honours ``maxdepth``, and an unreachable grid raises an error instead of
        appearing empty.
        """
        fs = self.fs
        self.assertEqual(fs.find("/"), ["/a/b/g", "/a/f"])
        self.assertEqual(fs.find("/a", maxdepth=1, withdirs=True), ["/a", "/a/b", "/a/f"])
        self.assertEqual((fs.glob("/*/*"), fs.du("/")), (["/a/b", "/a/f"], 7))
        self.assertEqual((fs.find("/a/f"), fs.find("/no")), (["/a/f"], []))
        self.assertFalse(fs.exists("/a//f"))

        def fails(work: object) -> None:
            raise Unavailable("no head answers")

        self.patch(self.runner, "run", fails)
        for look in (fs.exists, fs.isfile, fs.isdir, fs.find, lambda path: [*fs.walk(path)]):
            with self.assertRaises(Unavailable):
                look("/a/f")

    def test_move(self) -> None:
        """``mv`` renames a file or folder atomically, also into a folder, and keeps its version."""
        fs = self.fs
        key = fs.ukey("/a/f")
        fs.mv("/a/f", "/new/folder/")
        fs.mv("/new/folder", "/a/b")
        self.assertEqual(fs.ukey("/a/b/folder/f"), key)
        with self.assertRaises(NoSuchPath):
            fs.mv("/no", "/other/no")
        self.assertFalse(fs.exists("/other"))

    def test_move_some(self) -> None:
        """A partial move keeps the files that are beyond ``maxdepth`` or were created during the
        move.
        """
        fs = self.fs
        fs.pipe("/a/b/deep/h", b"h")
        fs.mv("/a", "/new/", recursive=True, maxdepth=2)
        self.assertEqual(fs.find("/a"), ["/a/b/deep/h"])
        self.assertIn("/new/a/b/g", fs.find("/new"))
        move_all = namespace.move_all

        async def move_late(*args: Any, **choices: Any) -> None:
            await self.client.write_bytes("/new/a/b/late", b"")
            await move_all(*args, **choices)

        patch = self.patch(namespace, "move_all", move_late)
        fs.mv("/new/a/*", "/third/", recursive=True)
        self.assertEqual(fs.find("/new"), ["/new/a/b/late"])
        patch.restore()
        fs.pipe({"/some/x[1]": b"", "/some/x1": b""})
        fs.mv(["/some/x[1]"], ["/new/x"])  # literal names, not patterns
        self.assertEqual(fs.find("/some"), ["/some/x1"])

    def test_path_objects(self) -> None:
        """pathlib objects are accepted as paths, and other types raise a TypeError that names the
        type.
        """
        fs, top = self.fs, PurePosixPath("/p")
        f, g = top / "f", top / "g"
        fs.pipe(f, b"one")
        fs.pipe({g: b"two"})
        fs.pipe_file(f, b"three")
        with fs.open(f, "ab") as file:
            file.write(b"!")
        with fs.open(f, "r") as text:
            self.assertEqual(text.read(), "three!")
        self.assertEqual((fs.cat(f), fs.cat_file(g), fs.head(g, 1)), (b"three!", b"two", b"t"))
        self.assertEqual(fs.cat([f, g]), {"/p/f": b"three!", "/p/g": b"two"})
        self.assertEqual(fs.cat_ranges([f, g], 0, 1), [b"t", b"t"])
        self.assertEqual(fs.info(f)["size"], 6)
        self.assertEqual(fs.ls(top, detail=False), ["/p/f", "/p/g"])
        self.assertEqual([*fs.walk(top)], [("/p", [], ["f", "g"])])
        self.assertEqual(fs.find(top), fs.glob(top / "*"))
        self.assertEqual((fs.du(top), fs.exists(f), fs.isdir(top)), (9, True, True))
        local = Path(self.mktemp())
        fs.get(f, local)
        fs.put(local, top / "h")
        fs.get_file(f, local)
        fs.put_file(local, top / "i")
        fs.copy(f, top / "j")
        fs.mv(f, top / "k")
        fs.touch(f)
        fs.rm([f, g])
        self.assertEqual(fs.find(top), ["/p/h", "/p/i", "/p/j", "/p/k"])
        fs.rm(top, recursive=True)
        fs.makedirs(top / "l")
        fs.rmdir(top / "l")
        wrong: Any
        for wrong in (b"/p", 7):
            with self.assertRaisesRegex(TypeError, f"not {type(wrong).__name__}"):
                fs.info(wrong)

    def test_remove(self) -> None:
        """A non-empty folder is not removed without ``recursive``, and ``rmdir`` rejects a file."""
        with self.assertRaises(FolderNotEmpty):
            self.fs.rm("/a")
        with self.assertRaises(NotAFolder):
            self.fs.rmdir("/a/f")
        self.fs.rm(["/a/b/g", "/a/b", "/a/f"])
        self.fs.rmdir("/a")
        self.assertEqual(self.fs.ls("/"), [])


class _Same:
    fs: object = None


def _same() -> object:
    return _Same.fs
