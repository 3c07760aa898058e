"""Tests that file objects of the blocking API behave like Python's raw files."""

from __future__ import annotations

import errno
import gc
import io
import os
import shutil
import time
import warnings
from collections.abc import Iterable
from functools import partial
from pathlib import Path, PurePosixPath
from threading import Thread
from typing import Any
from unittest import mock

from filegrid.client.file import GATHER_BYTES
from filegrid.errors import (
    AlreadyExists,
    DeadlineExceeded,
    IsAFolder,
    NoSuchPath,
    NotPermitted,
    Unavailable,
    VersionConflict,
)
from filegrid.model import BLOCK_BYTES
from tests.client.blocking import BlockingCase
from tests.grid.case import CHUNK, content


class Reading(BlockingCase):
    def setUp(self) -> None:
        super().setUp()
        self.data = content(3 * CHUNK + 99)
        self.put("/f", self.data)

    def test_seek_and_read(self) -> None:
        """Reads continue from the current position, follow seeks and stop at the end of the
        file.
        """
        with self.blocking.open("/f", "rb") as file:
            self.assertEqual(file.seek(10), 10)
            self.assertEqual(file.read(4), self.data[10:14])
            self.assertEqual(file.tell(), 14)
            self.assertEqual(file.read(CHUNK), self.data[14 : CHUNK + 14])
            file.seek(-3, io.SEEK_END)
            self.assertEqual((file.read(100), file.read(100)), (self.data[-3:], b""))
            file.seek(5)
            file.seek(5, io.SEEK_CUR)
            self.assertEqual(file.read(1), self.data[10:11])
            file.seek(10 * CHUNK)
            self.assertEqual((file.read(), file.peek()), (b"", b""))
            with self.assertRaises(ValueError):
                file.seek(-1)
            with self.assertRaises(ValueError):
                file.seek(0, 9)

    def test_small_steps(self) -> None:
        """Small sequential reads return the whole file with few requests."""
        runs = 0
        run = self.runner.run

        def counted(work):  # type: ignore[no-untyped-def]
            nonlocal runs
            runs += 1
            return run(work)

        self.patch(self.runner, "run", counted)
        with self.blocking.open("/f") as file:
            got = b"".join(iter(lambda: file.read(777), b""))
        self.assertEqual(got, self.data)
        self.assertLess(runs, 8)

    def test_again_after_an_error(self) -> None:
        """Reading again after an error skips no data."""
        run = self.runner.run
        errors: list[DeadlineExceeded] = []

        def failing(work):  # type: ignore[no-untyped-def]
            if errors:
                raise errors.pop()
            return run(work)

        self.patch(self.runner, "run", failing)
        with self.blocking.open("/f") as file:
            got = file.read(10) + file.read(10)  # fills the read buffer
            errors.append(DeadlineExceeded("no replica can be read"))
            self.assertRaises(TimeoutError, file.read, 2 * CHUNK)
            self.assertEqual(got + file.read(), self.data)

    def test_lines(self) -> None:
        """Lines match those of a local file, including lines that span buffer boundaries."""
        data = b"".join(b"%d\n" % number * (number % 7) for number in range(90_000)) + b"no end"
        self.put("/lines", data)
        with self.blocking.open("/lines") as file, io.BytesIO(data) as local:
            self.assertEqual(next(file), next(local))
            for line, other in zip(file, local, strict=True):
                self.assertEqual(line, other)
                if len(line) > 5 and file.tell() % 5 == 0:  # iteration resumes after these reads
                    self.assertEqual(file.read(11), local.read(11))
                    self.assertEqual(file.readline(3), local.readline(3))
                    self.assertEqual(file.tell(), local.tell())
            file.seek(0)
            self.assertEqual(b"".join(file), data)

    def test_lines_are_cheap(self) -> None:
        """Iterating over lines takes less than 30 times as long as with a buffered local file."""
        data = b"some words\n" * 100_000
        self.put("/lines", data)

        def seconds(lines: Iterable[bytes]) -> float:
            begun_at = time.process_time()
            self.assertGreater(sum(1 for _ in lines), 90_000)
            return time.process_time() - begun_at

        local = seconds(io.BufferedReader(io.BytesIO(data)))
        with self.blocking.open("/lines") as file:
            file.read(BLOCK_BYTES)
            file.read(1)  # buffers the rest of the file
            self.assertLess(seconds(file), 30 * local)

    def test_ended_by_the_collector(self) -> None:
        """Closing an unfinished stream does not block, because the garbage collector may do it in
        any thread.
        """
        pieces = self.blocking.stream("/f")
        next(pieces)
        self.patch(self.runner, "run", None)
        pieces.close()  # type: ignore[attr-defined]  # a generator

    def test_other_ways(self) -> None:
        """readinto, lines, copying and buffering work as with any raw file."""
        with self.blocking.open("/f") as file:
            buffer = bytearray(1000)
            self.assertEqual(file.readinto(buffer), 1000)
            self.assertEqual(bytes(buffer), self.data[:1000])
            copy = io.BytesIO()
            file.seek(0)
            shutil.copyfileobj(file, copy)
            self.assertEqual(copy.getvalue(), self.data)
            file.seek(0)
            self.assertEqual(b"".join(file.readlines()), self.data)
        with io.BufferedReader(self.blocking.open("/f")) as buffered:
            self.assertEqual(buffered.read(), self.data)

    def test_one_way(self) -> None:
        """Writing to a reader or reading from a writer raises UnsupportedOperation."""
        with self.blocking.open("/f") as reader, self.assertRaises(io.UnsupportedOperation):
            reader.write(b"x")
        with self.blocking.open("/g", "wb") as writer, self.assertRaises(io.UnsupportedOperation):
            writer.read(1)

    def test_closed(self) -> None:
        """Closing is idempotent, and using a closed file raises ValueError."""
        file = self.blocking.open("/f")
        self.assertTrue(file.readable() and file.seekable() and not file.writable())
        file.close()
        file.close()
        for use in (file.read, file.tell, lambda: file.seek(0)):
            self.assertRaises(ValueError, use)

    def test_missing(self) -> None:
        """Opening a missing path or a folder, or using an unsupported mode, raises the matching
        error.
        """
        self.run_(self.client.mkdir("/d"))
        self.assertRaises(FileNotFoundError, self.blocking.open, "/missing")
        self.assertRaises(IsAFolder, self.blocking.open, "/d")
        self.assertRaises(ValueError, self.blocking.open, "/f", "r+")


class Writing(BlockingCase):
    def test_published_on_close(self) -> None:
        """A written file appears atomically when it is closed."""
        data = content(3 * CHUNK)
        with self.blocking.open("/f", "wb") as file:
            for start in range(0, len(data), 10_000):
                self.assertEqual(
                    file.write(data[start : start + 10_000]), len(data[start:][:10_000])
                )
            self.assertEqual(file.tell(), len(data))
            self.assertRaises(NoSuchPath, self.blocking.stat, "/f")
        self.assertEqual(self.read("/f"), data)
        assert file.published is not None
        self.assertEqual(file.published.size, len(data))
        file.close()

    def test_modes(self) -> None:
        """Mode wb replaces a file, xb rejects an existing one, and ab appends or creates."""
        for mode, expected in (("wb", b"1"), ("wb", b"2"), ("ab", b"23")):
            with self.blocking.open("/f", mode) as file:  # type: ignore[call-overload]
                file.write(expected[-1:])
            self.assertEqual(self.read("/f"), expected)
        self.assertRaises(AlreadyExists, self.blocking.open, "/f", "xb")
        with self.blocking.open("/new", "ab") as file:
            file.write(b"begun")
        with self.blocking.open("/new", "ab") as file:
            self.assertEqual(file.tell(), 5)
        with self.blocking.open("/x", "xb", replication=2) as file:
            pass
        self.assertEqual((self.read("/new"), self.read("/x")), (b"begun", b""))

    def test_buffer_is_free(self) -> None:
        """The caller may modify or resize its buffer after ``write`` returns."""
        buffer = bytearray(5 * 1024 * 1024)
        with self.blocking.open("/f", "wb") as file:
            file.write(buffer)
            buffer.clear()
        self.assertEqual(self.blocking.stat("/f").size, 5 * 1024 * 1024)

    def test_two_begin(self) -> None:
        """If two appenders create the same file, the second to close gets VersionConflict."""
        first, second = (self.blocking.open("/f", "ab", replication=2) for _ in range(2))
        first.write(b"first")
        second.write(b"second")
        first.close()
        self.assertRaises(VersionConflict, second.close)
        self.assertEqual((self.read("/f"), self.blocking.stat("/f").replication), (b"first", 2))

    def test_exception(self) -> None:
        """If the ``with`` block raises, the old file is kept."""
        self.put("/f", b"old")
        with self.assertRaises(KeyError), self.blocking.open("/f", "wb") as file:
            file.write(content(2 * CHUNK))
            raise KeyError
        self.assertEqual(self.read("/f"), b"old")
        self.assertRaises(ValueError, file.write, b"more")

    def test_interrupted(self) -> None:
        """A file is not published if Ctrl-C interrupted a write."""
        file = self.blocking.open("/f", "wb")

        def lose() -> None:
            file._buffer.clear()
            raise KeyboardInterrupt

        file.write(b"first")
        with mock.patch.object(file, "_send_buffer", lose):
            self.assertRaises(KeyboardInterrupt, file.write, bytes(GATHER_BYTES))
        self.assertRaises(KeyboardInterrupt, file.close)
        self.assertRaises(NoSuchPath, self.blocking.stat, "/f")

    def test_forgotten(self) -> None:
        """A file that is garbage-collected without being closed is not published, and a warning is
        issued.
        """
        file = self.blocking.open("/f", "wb")
        file.write(content(2 * CHUNK))
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            del file
            gc.collect()
        # The collection may also warn about objects left by earlier tests.
        told = [one for one in caught if "/f" in str(one.message)]
        self.assertEqual([one.category for one in told], [RuntimeWarning])
        self.grid.advance(1)
        self.assertRaises(NoSuchPath, self.blocking.stat, "/f")

    def test_failed_write(self) -> None:
        """After a failed write, ``close`` raises the error instead of publishing the file."""
        client = self.new_client("client-2", timeout_seconds=3)
        self.blocking.client = client
        file = self.blocking.open("/f", "wb")
        for machine in self.grid.chunk_servers:
            machine.kill()
        with self.assertRaises(Unavailable):
            for seed in range(20):
                file.write(content(4 * CHUNK, seed))
        self.assertRaises(Unavailable, file.close)
        self.assertTrue(file.closed)
        self.run_(client.close())


class Few(io.RawIOBase):
    """A raw file that accepts three bytes per write until it is full."""

    def __init__(self, most: int) -> None:
        super().__init__()
        self.left = most
        self.taken = b""

    def write(self, data: Any) -> int | None:
        part = bytes(data[: min(3, self.left)])
        self.taken += part
        self.left -= len(part)
        return len(part) or None


class Verbs(BlockingCase):
    def test_partial_writes(self) -> None:
        """``get`` completes short writes, and raises BlockingIOError if the target accepts no
        more.
        """
        self.put("/f", b"0123456789")
        whole, full = Few(100), Few(5)
        self.blocking.get("/f", whole)  # type: ignore[arg-type]  # a raw file
        self.assertEqual(whole.taken, b"0123456789")
        self.assertRaises(BlockingIOError, self.blocking.get, "/f", full)

    def test_pipes(self) -> None:
        """Named pipes are opened in the caller's thread, so that a blocked open can be
        interrupted.
        """
        pipe = Path(self.mktemp())
        os.mkfifo(pipe)
        for verb in ("put", "get"):
            self.patch(self.client, verb, lambda *_, **__: self.fail("a thread of ours waits"))
        writing = Thread(target=pipe.write_bytes, args=[b"through"])
        writing.start()
        self.assertEqual(self.blocking.put(pipe, "/f").size, 7)
        writing.join()
        reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
        self.addCleanup(os.close, reader)
        self.blocking.get("/f", pipe)
        self.assertEqual(os.read(reader, 10), b"through")

    def test_built_in_errors(self) -> None:
        """Errors have the ``errno`` and ``filename`` attributes of the built-in errors."""
        with self.assertRaises(FileNotFoundError) as caught:
            self.blocking.stat("/nothing")
        error = caught.exception
        self.assertEqual((error.errno, error.filename), (errno.ENOENT, "/nothing"))

    def test_all(self) -> None:
        """The methods of the blocking API behave like those of the asynchronous client."""
        grid = self.blocking
        grid.put(io.BytesIO(b"stream"), "/s")
        self.assertRaises(AlreadyExists, grid.put, io.BytesIO(b"again"), "/s")
        self.assertEqual(grid.put(io.BytesIO(b"again"), "/s", overwrite=True).size, 5)
        target = io.BytesIO()
        self.assertEqual(grid.get("/s", target).size, 5)
        self.assertEqual(target.getvalue(), b"again")
        grid.write_bytes("/k", b"value", overwrite=True)
        self.assertEqual(grid.read_bytes("/k", offset=1, length=3), b"alu")
        self.assertEqual(grid.append("/k", b"!").size, 6)
        self.assertEqual(b"".join(grid.stream("/k", 4)), b"e!")
        grid.mkdir("/d/e", parents=True)
        grid.rename("/k", "/d/k")
        self.assertEqual([one.path for one in grid.listdir("/")], ["/d", "/s"])
        self.assertEqual([one.path for one in grid.walk("/")], ["/d", "/s", "/d/e", "/d/k"])
        grid.remove("/d", recursive=True)
        local = self.mktemp()
        grid.get("/s", local)
        self.assertEqual(grid.put(local, "/t").digest, grid.stat("/s").digest)
        self.assertEqual(grid.status()["files"], 2)

    def test_path_objects(self) -> None:
        """Every method that takes a grid path also accepts a pathlib object."""
        grid, top = self.blocking, PurePosixPath("/d")
        self.grid.advance(2)  # the heads agree on their features
        one, two = top / "one", top / "two"
        grid.mkdir(top)
        grid.put(io.BytesIO(b"stream"), one, metadata={"a": "b"})
        grid.write_bytes(one, b"value", overwrite=True, content_type="text/plain")
        grid.append(one, b"!")
        with grid.open(one, "ab") as file:
            file.write(b"!")
            self.assertEqual(file.name, "/d/one")
        with grid.writer(two) as file:
            file.write(b"two")
        self.assertEqual(grid.read_bytes(one), b"value!!")
        self.assertEqual(b"".join(grid.stream(one)), b"value!!")
        self.assertEqual(grid.open(one).read(), b"value!!")
        target = io.BytesIO()
        grid.get(one, target)
        self.assertEqual(target.getvalue(), b"value!!")
        self.assertEqual([stat.name for stat in grid.listdir(top)], ["one", "two"])
        self.assertEqual([stat.name for stat in grid.walk(top)], ["one", "two"])
        self.assertEqual(len(grid.list_keys(top).keys), 2)
        grid.copy(one, top / "copy", if_version=grid.stat(one).version, metadata={"a": "b"})
        grid.copy(top, PurePosixPath("/e"), recursive=True)
        grid.join([one, grid.stat(two)], top / "joined")
        self.assertEqual(grid.read_bytes("/d/joined"), b"value!!two")
        grid.rename(one, top / "three", if_version=grid.stat(one).version)
        grid.remove(two, if_version=grid.stat(two).version)
        grid.restore(grid.list_trash()[-1].id, two)
        self.assertTrue(grid.history(top))
        self.assertTrue(list(grid.watch(top, since=0, follow=False)))
        for verb in (
            partial(grid.set_policy, replication=2),
            partial(grid.grant, "*", "change"),
            partial(grid.revoke_grant, "*"),
        ):
            self.assertRaises(NotPermitted, verb, top)  # requires an operator
        self.assertEqual(grid.grants(top), [])
        self.assertEqual(grid.share(top).path, "/d")

    def test_no_paths(self) -> None:
        """An argument that is not a path raises a TypeError that names its type."""
        for path in (b"/d", 7, None):
            for verb in (self.blocking.stat, self.blocking.open, self.blocking.mkdir):
                error = self.assertRaises(TypeError, verb, path)
                self.assertIn(f"not {type(path).__name__}: {path!r}", str(error))
