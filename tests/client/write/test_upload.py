"""Tests that uploads are atomic, never reuse chunk IDs, and reject a source that has changed."""

from __future__ import annotations

import io
import os
from ctypes import c_int
from pathlib import Path

from filegrid.client.size_limits import MAX_SMALL_FILE_BYTES, MAX_UNCHECKED_BYTES
from filegrid.client.write import upload
from filegrid.errors import (
    AlreadyExists,
    DiskFailed,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    SourceChanged,
    VersionConflict,
)
from filegrid.simulation.grid import Machine
from tests.grid.case import CHUNK, GridCase, content


class Sources(GridCase):
    def local(self, data: bytes) -> Path:
        path = Path(self.mktemp())
        path.write_bytes(data)
        return path

    def test_local_files(self) -> None:
        """Local files of various sizes read back intact, and progress reports cover every byte."""
        for size in (0, 100, CHUNK, 4 * CHUNK + 1):
            moved: list[int] = []
            data = content(size, seed=size)
            path = f"/f{size}"
            stat = self.run_(self.client.put(self.local(data), path, moved=moved.append))
            self.assertEqual((stat.size, sum(moved)), (size, size))
            self.assertEqual(self.read(path), data)

    def test_changed_meanwhile(self) -> None:
        """A local file that changes while it is uploaded is not published."""
        local = self.local(content(12 * CHUNK))
        putting = self.begin(self.client.put(local, "/f"))
        self.grid.advance(0.01)
        with open(local, "r+b") as file:
            file.write(b"changed")
        os.utime(local, ns=(1, 1))
        with self.assertRaises(SourceChanged) as raised:
            self.grid.wait(putting)
        self.assertIn(str(local), str(raised.exception))
        with self.assertRaises(NoSuchPath):
            self.read("/f")

    def test_cancelled_early(self) -> None:
        """A local file is closed if its upload is cancelled while the file is being opened."""
        local = self.local(content(2 * MAX_SMALL_FILE_BYTES))
        putting = self.begin(self.client.put(local, "/f"))
        putting.cancel()
        self.failureResultOf(putting)
        self.grid.advance(1)
        opened = [os.path.realpath(one) for one in Path("/proc/self/fd").iterdir()]
        self.assertNotIn(str(local.resolve()), opened)

    def test_stream_that_fails(self) -> None:
        """Nothing is published if the source stream fails before its end."""

        class Failing(io.RawIOBase):
            def __init__(self) -> None:
                self.left = 3

            def read(self, size: int | None = -1) -> bytes:
                self.left -= 1
                if not self.left:
                    raise OSError(5, "Input/output error")
                return bytes(CHUNK)

        with self.assertRaises(DiskFailed):
            self.run_(self.client.put(Failing(), "/f"))  # type: ignore[arg-type]
        with self.assertRaises(NoSuchPath):
            self.read("/f")

    def test_text_is_refused(self) -> None:
        """A text-mode file object raises TypeError."""
        with self.assertRaises(TypeError):
            self.run_(self.client.put(io.StringIO("text"), "/f"))  # type: ignore[arg-type]

    def test_bytes_of_other_shapes(self) -> None:
        """Any object that supports the buffer protocol can be written."""
        self.run_(self.client.write_bytes("/a", bytearray(b"abc")))
        self.run_(self.client.write_bytes("/b", memoryview(b"abcdef")[::1].cast("H")))
        self.assertEqual((self.read("/a"), self.read("/b")), (b"abc", b"abcdef"))
        rows = memoryview((c_int * 3 * 0)())  # like a NumPy array with no rows
        self.run_(self.client.write_bytes("/c", rows))
        self.run_(self.client.append("/c", rows))
        self.assertEqual(self.read("/c"), b"")


class Refusals(GridCase):
    def test_early(self) -> None:
        """A large upload to an invalid target is rejected before any data is sent."""
        self.put("/f", b"old")
        self.run_(self.client.mkdir("/d"))
        large = bytes(MAX_UNCHECKED_BYTES + 1)
        for path, overwrite, error in (
            ("/f", False, AlreadyExists),
            ("/d", True, IsAFolder),
            ("/missing/f", True, NoSuchPath),
        ):
            with self.assertRaises(error):
                self.put(path, large, overwrite=overwrite)
        self.assertEqual(len(self.all_stored()), 1)

    def test_replication(self) -> None:
        """A replication factor below 1 or above 16 is rejected."""
        for replication in (0, -1, 17):
            with self.assertRaises(InvalidRequest):
                self.put("/f", b"x", replication=replication)

    def test_appended_by_somebody_else(self) -> None:
        """An append to an outdated version raises VersionConflict, and the concurrent append is
        kept.
        """
        self.put("/f", b"one")
        writer = self.run_(self.client.open_append("/f"))
        self.run_(writer.write(b" and three"))
        self.run_(self.client.append("/f", b" and two"))
        with self.assertRaises(VersionConflict):
            self.run_(writer.publish())
        self.run_(writer.abort())
        self.assertEqual(self.read("/f"), b"one and two")


class Manifests(GridCase):
    def test_staged(self) -> None:
        """A manifest of several pages is published correctly, for both a put and an append."""
        self.patch(upload, "MANIFEST_PAGE", 3)
        data = content(10 * CHUNK + 5)
        self.put("/f", data)
        self.assertEqual(self.read("/f"), data)
        self.run_(self.client.append("/f", data))
        self.assertEqual(self.read("/f"), data + data)

    def test_new_id_for_every_try(self) -> None:
        """Chunks from failed attempts are not part of the file, and no ID is reused (R15)."""
        self.grid.machine("chunk-1").disk.fail_next("datasync", 5, times=100)
        self.grid.machine("chunk-2").disk.fail_next("datasync", 5, times=100)
        self.grid.machine("chunk-3").disk.fail_next("datasync", 5, times=100)
        data = content(5 * CHUNK)
        self.put("/f", data)
        self.assertEqual(self.read("/f"), data)
        ids = [placed.chunk.id for placed in self.manifest("/f").chunks]
        self.assertEqual(len(set(ids)), 5)

    def test_min_replicas(self) -> None:
        """A chunk counts as stored only once min_replicas servers have it (R16)."""
        failing: list[Machine] = self.grid.chunk_servers[:3]
        for machine in failing:
            machine.disk.fail_next("datasync", 5, times=100)
        self.put("/f", content(3 * CHUNK))
        good = {machine.name for machine in self.grid.chunk_servers[3:]}
        for index in range(3):
            self.assertEqual(set(self.holders("/f", index)), good)


class PutMany(GridCase):
    def test_routes_and_errors(self):
        """Inline, batched and pipelined files are stored, and each error stays with its file."""
        self.grid.advance(1)  # until the heads agree that they support attributes
        self.put("/taken", b"old")
        local = Path(self.mktemp())
        local.write_bytes(content(2 * MAX_SMALL_FILE_BYTES))
        local.chmod(0o640)
        files = [
            (b"inline", "/inline"),
            (b"new", "/taken"),
            (content(40_000), "/batched"),
            (f"{local}.missing", "/missing"),
            (local, "/pipelined"),
            (b"", "/empty"),
        ]
        inline, taken, batched, missing, pipelined, empty = self.run_(self.client.put_many(files))
        self.assertEqual((type(taken), type(missing)), (AlreadyExists, NoSuchPath))
        self.assertEqual((pipelined.mode, empty.size), (0o640, 0))
        self.assertEqual(
            [self.read(path) for path in (inline.path, "/taken", batched.path, pipelined.path)],
            [b"inline", b"old", content(40_000), local.read_bytes()],
        )

    def test_bad_arguments(self):
        """A repeated path or an invalid replication factor is rejected before anything is
        written.
        """
        with self.assertRaises(InvalidRequest):
            self.run_(self.client.put_many([(b"1", "/f"), (b"2", "/f")], overwrite=True))
        with self.assertRaises(InvalidRequest):
            self.run_(self.client.put_many([(b"1", "/f")], replication=0))
        self.assertEqual(self.run_(self.client.list_page("/")), ([], None))
