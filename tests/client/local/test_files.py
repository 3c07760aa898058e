"""Tests for local files: change detection during uploads, and atomic downloads."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.local import source as local_source
from filegrid.client.local.source import (
    LoadedFile,
    LocalSource,
    open_source,
    read_small,
)
from filegrid.client.local.target import (
    LocalTarget,
    SmallFile,
    TargetOptions,
    open_target,
    write_small,
)
from filegrid.client.size_limits import MAX_SMALL_FILE_BYTES
from filegrid.errors import (
    AlreadyExists,
    IsAFolder,
    NoSpace,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
    SourceChanged,
)


class FolderCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.folder = Path(self.mktemp())
        self.folder.mkdir()
        self.file = self.folder / "file"

    def names(self) -> list[str]:
        return sorted(path.name for path in self.folder.iterdir())


class Ticks(FolderCase):
    def test_same_time(self) -> None:
        """A recently modified file is read only after the current clock tick has ended.

        A second write within the same tick would leave the modification time unchanged.
        """
        for read in (open_source, lambda path: read_small([path])[0]):
            self.file.write_bytes(b"first")
            at_ns = self.file.stat().st_mtime_ns

            def change_again(seconds: float, at_ns: int = at_ns) -> None:
                self.file.write_bytes(b"later")
                os.utime(self.file, ns=(at_ns, at_ns))

            clock = SimpleNamespace(time_ns=lambda at=at_ns: at + 1, sleep=change_again)
            self.patch(local_source, "time", clock)
            found = read(self.file)
            assert isinstance(found, LoadedFile)
            self.assertEqual(found.data, b"later")


class LocalSourceTests(FolderCase):
    def source(self, data: bytes) -> LocalSource:
        self.file.write_bytes(data)
        source = LocalSource(self.file)
        self.addCleanup(source.close)
        return source

    def test_read(self) -> None:
        """Any range can be read, and read again."""
        source = self.source(b"0123456789")
        self.assertEqual(source.read(3, 4), b"3456")
        self.assertEqual(source.read(0, 10), b"0123456789")
        source.check_whole()

    def test_pipe_instead(self) -> None:
        """A file that was replaced by a pipe after the listing is reported as changed, without
        blocking or consuming the pipe's data.
        """
        os.mkfifo(self.file)
        both = os.open(self.file, os.O_RDWR)
        self.addCleanup(os.close, both)
        os.write(both, b"theirs")
        (found,) = read_small([self.file])
        self.assertIsInstance(found, SourceChanged)
        self.assertEqual(os.read(both, 10), b"theirs")

    def test_rewritten(self) -> None:
        """Reading a file that has been rewritten raises SourceChanged."""
        source = self.source(b"0123456789")
        self.file.write_bytes(b"9876543210")
        os.utime(self.file, ns=(0, 0))
        self.assertRaises(SourceChanged, source.read, 0, 5)

    def test_truncated(self) -> None:
        """Reading a file that has been truncated raises SourceChanged."""
        source = self.source(b"0123456789")
        os.truncate(self.file, 5)
        self.assertRaises(SourceChanged, source.read, 0, 10)

    def test_appended(self) -> None:
        """A file that grows can still be read at its original size, and the final check reports the
        growth.
        """
        source = self.source(b"0123456789")
        self.assertFalse(source.check_whole())
        with open(self.file, "ab") as file:
            file.write(b"x")
        self.assertEqual(source.read(0, 10), b"0123456789")
        self.assertTrue(source.check_whole())

    def test_replaced(self) -> None:
        """The final check fails if the path now refers to another file."""
        source = self.source(b"0123456789")
        other = self.folder / "other"
        other.write_bytes(b"0123456789")
        other.replace(self.file)
        self.assertRaises(SourceChanged, source.check_whole)

    def test_kinds(self) -> None:
        """A small file is loaded whole, a large one is read in ranges, a special file is streamed,
        and a folder is rejected.
        """
        self.file.write_bytes(b"small")
        small = open_source(self.file)
        assert isinstance(small, LoadedFile)
        self.assertEqual((small.data, small.info.st_ino), (b"small", self.file.stat().st_ino))
        self.file.write_bytes(bytes(MAX_SMALL_FILE_BYTES + 1))
        large = open_source(self.file)
        assert isinstance(large, LocalSource)
        large.close()
        with self.assertRaises(IsAFolder):
            open_source(self.folder)
        with self.assertRaises(NoSuchPath) as caught:
            open_source(self.folder / "missing")
        self.assertIn("missing", str(caught.exception))
        with self.assertRaises(NotAFolder):
            open_source(self.file / "below")
        endless = open_source(Path("/proc/self/status"))  # reports a size of 0
        assert not isinstance(endless, (LoadedFile, LocalSource))
        self.assertIn(b"Name:", endless.read(100))
        endless.close()
        device = open_source(Path("/dev/null"))
        assert not isinstance(device, (LoadedFile, LocalSource))
        device.close()


class LocalTargetTests(FolderCase):
    def target(self, *, overwrite: bool = False) -> LocalTarget:
        return LocalTarget(self.file, overwrite=overwrite, token="12345678")

    def test_publish(self) -> None:
        """The file appears only when it is published, with the default mode under the umask."""
        target = self.target()
        target.write([b"world"], 5)
        target.write([b"hello"], 0)
        self.assertFalse(self.file.exists())
        target.publish()
        target.discard()
        self.assertEqual((self.names(), self.file.read_bytes()), (["file"], b"helloworld"))
        umask = os.umask(0)
        os.umask(umask)
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o666 & ~umask)

    def test_discard(self) -> None:
        """Discarding a download leaves no temporary file and keeps the old file."""
        self.file.write_bytes(b"old")
        target = self.target(overwrite=True)
        target.write([b"new"], 0)
        target.discard()
        target.write([b"late"], 0)
        self.assertEqual((self.names(), self.file.read_bytes()), (["file"], b"old"))

    def test_no_permissions(self) -> None:
        """If the file system rejects chmod, NotPermitted is raised and no file or descriptor is
        leaked.
        """
        refused = PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        opened = len([*Path("/proc/self/fd").iterdir()])
        with mock.patch.object(os, "fchmod", side_effect=refused):
            like = TargetOptions(mode=0o600, is_exact=True)
            with self.assertRaises(NotPermitted):
                LocalTarget(self.file, overwrite=False, token="12345678", options=like)
        self.assertEqual(len([*Path("/proc/self/fd").iterdir()]), opened)
        self.assertEqual(self.names(), [])

    def test_overwrite(self) -> None:
        """An existing file is replaced only with ``overwrite``."""
        self.file.write_bytes(b"old")
        self.file.chmod(0o640)
        self.assertRaises(AlreadyExists, self.target)
        target = self.target(overwrite=True)
        target.write([b"new"], 0)
        target.publish()
        self.assertEqual((self.names(), self.file.read_bytes()), (["file"], b"new"))
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o640)  # not made more readable

    def test_taken_meanwhile(self) -> None:
        """A file created during the download is not replaced."""
        target = self.target()
        self.file.write_bytes(b"other")
        self.assertRaises(AlreadyExists, target.publish)
        target.discard()
        self.assertEqual((self.names(), self.file.read_bytes()), (["file"], b"other"))

    def test_link(self) -> None:
        """Overwriting a symbolic link replaces its target and keeps the link."""
        real = self.folder / "real"
        real.write_bytes(b"old")
        self.file.symlink_to("real")
        target = self.target(overwrite=True)
        target.write([b"new"], 0)
        target.publish()
        self.assertEqual((real.read_bytes(), self.file.is_symlink()), (b"new", True))

    def test_long_name(self) -> None:
        """A file whose name has the maximum length can be downloaded."""
        self.file = self.folder / ("\u00e9" * 127)
        target = self.target()
        target.publish()
        self.assertTrue(self.file.exists())

    def test_link_in_the_way(self) -> None:
        """With ``is_exact``, the symbolic link itself is replaced and its target is unchanged."""
        real = self.folder / "real"
        real.write_bytes(b"old")
        self.file.symlink_to("real")
        twin = TargetOptions(is_exact=True)
        with self.assertRaises(AlreadyExists):
            LocalTarget(self.file, overwrite=False, token="12345678", options=twin)
        target = LocalTarget(self.file, overwrite=True, token="12345678", options=twin)
        target.write([b"new"], 0)
        target.publish()
        self.assertEqual((real.read_bytes(), self.file.read_bytes()), (b"old", b"new"))
        self.assertFalse(self.file.is_symlink())

    def test_folder(self) -> None:
        """A folder is not replaced by a file."""
        self.file.mkdir()
        self.assertRaises(IsAFolder, self.target, overwrite=True)

    def test_device(self) -> None:
        """An existing device is written to, not replaced."""
        device = open_target(Path("/dev/null"), overwrite=False, token="0")
        assert not isinstance(device, LocalTarget)
        device.close()


class SmallFilesTests(FolderCase):
    def file_at(self, path: Path, data: bytes = b"new", *, overwrite: bool = False) -> SmallFile:
        return SmallFile(path, data, overwrite, "12345678")

    def test_together(self) -> None:
        """A batch creates complete files, across several folders, and leaves no temporary files."""
        below = self.folder / "below"
        below.mkdir()
        paths = [self.folder / "a", below / "b", self.folder / "c"]
        files = [self.file_at(path, path.name.encode()) for path in paths]
        self.assertEqual(write_small(files), [True] * 3)
        self.assertEqual([path.read_bytes() for path in paths], [b"a", b"b", b"c"])
        self.assertEqual(
            (self.names(), [path.name for path in below.iterdir()]), (["a", "below", "c"], ["b"])
        )

    def test_failures(self) -> None:
        """A file that cannot be created gets its own error, leaves nothing behind and does not
        affect the rest of the batch.
        """
        self.file.write_bytes(b"old")
        wanted = [
            self.file_at(self.file),
            self.file_at(self.folder),
            self.file_at(self.folder / "none" / "file"),
            self.file_at(self.folder / "made"),
        ]
        kinds = [type(outcome) for outcome in write_small(wanted)]
        self.assertEqual(kinds, [AlreadyExists, IsAFolder, NoSuchPath, bool])
        self.assertEqual((self.names(), self.file.read_bytes()), (["file", "made"], b"old"))

    def test_pipe(self) -> None:
        """A pipe without a reader does not block the rest of the batch."""
        os.mkfifo(self.file)
        made = write_small([self.file_at(self.file), self.file_at(self.folder / "made")])
        self.assertEqual(made, [False, True])
        self.assertEqual(self.names(), ["file", "made"])

    def test_full_disk(self) -> None:
        """A write to a full disk gives NoSpace and leaves no file behind."""
        error = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        with mock.patch("filegrid.client.local.target.pwrite_all", side_effect=error):
            (outcome,) = write_small([self.file_at(self.file)])
        self.assertIsInstance(outcome, NoSpace)
        self.assertEqual(self.names(), [])

    def test_synced(self) -> None:
        """All files are synced before any is linked into place, and then each folder is synced
        once.
        """
        done: list[str] = []

        def note(what: str, call: Callable[..., None]) -> Callable[..., None]:
            def noting(*arguments: object) -> None:
                done.append(what)
                call(*arguments)

            return noting

        files = [self.file_at(self.folder / name) for name in "ab"]
        with (
            mock.patch("os.fsync", note("sync", os.fsync)),
            mock.patch("os.link", note("name", os.link)),
        ):
            self.assertEqual(write_small(files), [True, True])
        self.assertEqual(done, ["sync", "sync", "name", "name", "sync"])
