"""Contract tests shared by the real disk and the simulated disk."""

from __future__ import annotations

import errno
import os
import random
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import DiskFailed, NoSpace, NoSuchChunk
from filegrid.runtime import Disk
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import RealDisk, check_writable, grid_errors, read_file, replace_file


class DiskContract(SynchronousTestCase):
    """Tests that every disk must pass, run in the folder `root`."""

    disk: Disk
    root: str

    def write(self, name: str, content: bytes) -> str:
        path = f"{self.root}/{name}"
        with closing(self.disk.create(path)) as file:
            file.pwrite([content], 0)
            file.datasync()
        return path

    def test_write_and_read(self) -> None:
        """Pieces are written contiguously, and a read stops at the end of the file."""
        with closing(self.disk.create(f"{self.root}/a")) as file:
            file.pwrite([b"one", b"", bytearray(b"two"), memoryview(b"three")], 2)
            self.assertEqual(file.pread(100, 0), b"\0\0onetwothree")
            self.assertEqual(file.pread(3, 5), b"two")
            self.assertEqual(file.pread(5, 100), b"")
            self.assertEqual(file.size(), 13)

    def test_many_pieces(self) -> None:
        """A write with more pieces than one system call accepts is written completely."""
        pieces = [bytes([number % 251]) * 3 for number in range(3000)]
        with closing(self.disk.create(f"{self.root}/a")) as file:
            file.pwrite(pieces, 0)
            file.start_writeback(0, 9000)
            self.assertEqual(file.pread(9000, 0), b"".join(pieces))

    def test_truncate(self) -> None:
        """Truncation shortens a file or extends it with zeros."""
        with closing(self.disk.create(f"{self.root}/a")) as file:
            file.pwrite([b"abcdef"], 0)
            file.truncate(2)
            file.truncate(4)
            self.assertEqual(file.pread(10, 0), b"ab\0\0")

    def test_create_refuses_existing(self) -> None:
        """Creating an existing file raises FileExistsError."""
        path = self.write("a", b"")
        self.assertRaises(FileExistsError, self.disk.create, path)

    def test_missing(self) -> None:
        """Every method raises FileNotFoundError for a missing path."""
        path = f"{self.root}/missing"
        self.assertRaises(FileNotFoundError, self.disk.open, path)
        self.assertRaises(FileNotFoundError, self.disk.settle, path)
        self.assertRaises(FileNotFoundError, self.disk.remove, path)
        self.assertRaises(FileNotFoundError, self.disk.rename, path, f"{self.root}/b")
        self.assertRaises(FileNotFoundError, self.disk.names, path)
        self.assertRaises(FileNotFoundError, self.disk.create, f"{path}/below")
        self.assertRaises(FileNotFoundError, self.disk.sync_folder, path)
        self.assertFalse(self.disk.exists(path))

    def test_copy_database(self) -> None:
        """A database copy is a single-file snapshot that can be opened as a database."""
        with closing(self.disk.database(f"{self.root}/a")) as database:
            database.execute("CREATE TABLE t (x)")
            database.execute("INSERT INTO t VALUES (1)")
            self.disk.copy_database(database, f"{self.root}/b")
            database.execute("INSERT INTO t VALUES (2)")
            self.assertRaises(FileExistsError, self.disk.copy_database, database, f"{self.root}/b")
        content = read_file(self.disk, f"{self.root}/b")
        self.assertTrue(content.startswith(b"SQLite format 3"))
        self.assertEqual([one for one in self.disk.names(self.root) if one[0] == "b"], ["b"])
        self.write("c", content)
        with closing(self.disk.database(f"{self.root}/c")) as database:
            self.assertEqual(database.execute("SELECT x FROM t").fetchall(), [(1,)])

    def test_copy_without(self) -> None:
        """An excluded table is empty in the copy, and none of its data remains in the file."""
        with closing(self.disk.database(f"{self.root}/a")) as database:
            database.execute("CREATE TABLE t (x)")
            database.execute("CREATE TABLE secret (x)")
            database.execute("INSERT INTO t VALUES ('known')")
            database.execute("INSERT INTO secret VALUES (?)", ("hidden" * 2000,))
            self.disk.copy_database(database, f"{self.root}/b", without=["secret"])
            self.assertEqual(len(database.execute("SELECT * FROM secret").fetchall()), 1)
        content = read_file(self.disk, f"{self.root}/b")
        self.assertIn(b"known", content)
        self.assertNotIn(b"hidden", content)
        self.write("c", content)
        with closing(self.disk.database(f"{self.root}/c")) as database:
            self.assertEqual(database.execute("SELECT x FROM secret").fetchall(), [])

    def test_read_only(self) -> None:
        """A file opened read-only rejects writes."""
        path = self.write("a", b"kept")
        with closing(self.disk.open(path)) as file:
            self.assertRaises(OSError, file.pwrite, [b"lost"], 0)
            self.assertEqual(file.pread(10, 0), b"kept")
        with closing(self.disk.open(path, writable=True)) as file:
            file.pwrite([b"K"], 0)
            self.assertEqual(file.pread(10, 0), b"Kept")

    def test_settle(self) -> None:
        """Written data is still readable after `settle`, even if it was not synced."""
        with closing(self.disk.create(f"{self.root}/a")) as file:
            file.pwrite([b"kept"], 0)
            self.disk.settle(f"{self.root}/a")
            self.assertEqual(file.pread(10, 0), b"kept")

    def test_try_to_write(self) -> None:
        """The write probe leaves no file behind, and removes one left by a crash."""
        self.write("probe", b"of a crash")
        check_writable(self.disk, self.root, 100_000)
        self.assertEqual(self.disk.names(self.root), [])
        self.assertRaises(OSError, check_writable, self.disk, self.root, 1 << 61)
        self.assertEqual(self.disk.names(self.root), [])

    def test_closed(self) -> None:
        """A closed file rejects all operations except `close`."""
        file = self.disk.create(f"{self.root}/a")
        file.close()
        file.close()
        self.assertRaises(OSError, file.pread, 1, 0)
        self.assertRaises(OSError, file.pwrite, [b"x"], 0)
        self.assertRaises(OSError, file.datasync)

    def test_rename_replaces(self) -> None:
        """A rename replaces the target, even in another folder."""
        self.disk.make_folders(f"{self.root}/deep/er")
        source, target = self.write("a", b"new"), self.write("deep/er/b", b"old")
        self.disk.rename(source, target)
        self.assertEqual(read_file(self.disk, target), b"new")
        self.assertEqual(self.disk.names(self.root), ["deep"])

    def test_removed_file_stays_open(self) -> None:
        """An open file can still be read after it is removed."""
        path = self.write("a", b"still here")
        with closing(self.disk.open(path)) as file:
            self.disk.remove(path)
            self.assertFalse(self.disk.exists(path))
            self.assertEqual(file.pread(100, 0), b"still here")

    def test_names(self) -> None:
        """A folder lists files and folders, sorted."""
        self.write("b", b"")
        self.write("a", b"")
        self.disk.make_folders(f"{self.root}/c")
        self.disk.make_folders(f"{self.root}/c")
        self.disk.sync_folder(self.root)
        self.assertEqual(self.disk.names(self.root), ["a", "b", "c"])

    def test_folder_over_file(self) -> None:
        """A file cannot be replaced by a folder or listed as one."""
        path = self.write("a", b"")
        self.assertRaises(FileExistsError, self.disk.make_folders, path)
        self.assertRaises(NotADirectoryError, self.disk.names, path)

    def test_space(self) -> None:
        """Free space is positive and no greater than the capacity."""
        capacity, free = self.disk.space(self.root)
        self.assertTrue(0 < free <= capacity)

    def test_lock(self) -> None:
        """A lock is exclusive until it is closed."""
        path = f"{self.root}/lock"
        held = self.disk.lock(path)
        self.assertRaises(BlockingIOError, self.disk.lock, path)
        held.close()
        self.disk.lock(path).close()

    def test_database(self) -> None:
        """Only committed data is present after a database is reopened."""
        with closing(self.disk.database(f"{self.root}/db")) as first:
            first.execute("CREATE TABLE t (x)")
            first.execute("INSERT INTO t VALUES (1)")
            first.execute("BEGIN")
            first.execute("INSERT INTO t VALUES (2)")
        with closing(self.disk.database(f"{self.root}/db")) as second:
            self.assertEqual(second.execute("SELECT x FROM t").fetchall(), [(1,)])
        self.assertTrue(self.disk.exists(f"{self.root}/db"))

    def test_replace_file(self) -> None:
        """`replace_file` succeeds despite a temporary file left by a crash."""
        path = f"{self.root}/a"
        self.write("a.tmp", b"garbage of a crash, and long")
        replace_file(self.disk, path, b"one")
        replace_file(self.disk, path, b"two")
        self.assertEqual(read_file(self.disk, path), b"two")
        self.assertEqual(self.disk.names(self.root), ["a"])


class RealDiskTests(DiskContract):
    """Contract tests on the real file system."""

    def setUp(self) -> None:
        self.disk = RealDisk()
        self.root = str(Path(self.mktemp()).absolute())
        self.disk.make_folders(self.root)

    def test_private(self) -> None:
        """Database files are accessible only to their owner, regardless of the folder's mode."""
        self.addCleanup(os.umask, os.umask(0o022))
        sqlite3.connect(f"{self.root}/old").close()  # as the first release made them
        for name in ("new", "old"):
            with closing(self.disk.database(f"{self.root}/{name}")) as database:
                database.execute("PRAGMA journal_mode = WAL")
                database.execute("CREATE TABLE t (x)")
                files = Path(self.root).glob(f"{name}*")
                self.assertEqual({file.stat().st_mode & 0o777 for file in files}, {0o600})

    def test_unreferenced_file_is_closed(self) -> None:
        """A file is closed when its last reference is dropped."""
        self.write("a", b"1")
        file = self.disk.open(f"{self.root}/a")
        fd = file.fileno()  # type: ignore[attr-defined]  # the real one's
        os.fstat(fd)
        del file
        self.assertRaises(OSError, os.fstat, fd)

    def test_short_writes(self) -> None:
        """A short write is continued until all data is written."""
        real = os.pwritev

        def short(fd: int, views: list[memoryview], offset: int, flags: int) -> int:
            return real(fd, [b"".join(views)[:5]], offset, flags)

        with closing(self.disk.create(f"{self.root}/a")) as file:
            with mock.patch.object(os, "pwritev", short):
                file.pwrite([b"abc", b"defghijklm", b"n"], 1)
            self.assertEqual(file.pread(100, 0), b"\0abcdefghijklmn")

    def test_no_synced_writes(self) -> None:
        """If the kernel does not support synced writes, a write and an fdatasync are used."""
        real = os.pwritev

        def refuse(fd: int, views: list[memoryview], offset: int, flags: int) -> int:
            if flags:
                raise OSError(errno.EOPNOTSUPP, "unknown flag")
            return real(fd, views, offset)

        with (
            closing(self.disk.create(f"{self.root}/a")) as file,
            mock.patch.object(os, "pwritev", refuse),
            mock.patch.object(os, "fdatasync") as sync,
        ):
            file.pwrite_synced([b"abc"], 0)
            sync.assert_called_once()
            self.assertEqual(file.pread(100, 0), b"abc")

    def test_short_reads(self) -> None:
        """A short read is continued until all data is read."""
        real = os.pread
        path = self.write("a", b"abcdefgh")
        with (
            closing(self.disk.open(path)) as file,
            mock.patch.object(
                os, "pread", lambda fd, length, offset: real(fd, min(3, length), offset)
            ),
        ):
            self.assertEqual(file.pread(7, 0), b"abcdefg")
            self.assertEqual(file.pread(100, 1), b"bcdefgh")


class SimulatedDiskTests(DiskContract):
    """Contract tests on the simulated disk."""

    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.root = "/data"
        self.disk.make_folders(self.root)


del DiskContract  # so that trial runs only the subclasses that have a disk


class GridErrorsTests(SynchronousTestCase):
    """Tests for converting OSError to FileGrid errors."""

    def test_mapping(self) -> None:
        """A full disk is NoSpace, every other failure DiskFailed; each names its subject."""
        for code, kind, words in (
            (errno.ENOSPC, NoSpace, "full"),
            (errno.EDQUOT, NoSpace, "quota"),
            (errno.EROFS, DiskFailed, "Read-only"),
            (errno.EIO, DiskFailed, "replace the disk"),
            (errno.ENODEV, DiskFailed, "No such device"),
        ):
            with self.assertRaises(kind) as caught, grid_errors("/the/path"):
                raise OSError(code, "")
            self.assertIn(words, str(caught.exception))
            self.assertIn("/the/path", str(caught.exception))

    def test_grid_errors_pass_through(self) -> None:
        """FileGrid errors are re-raised unchanged."""
        for error in (NoSpace("x"), NoSuchChunk("x")):
            with self.assertRaises(type(error)) as caught, grid_errors("/the/path"):
                raise error
            self.assertIs(caught.exception, error)
