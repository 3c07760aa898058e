"""Test a FUSE mount of a real grid with ordinary programs."""

from __future__ import annotations

import contextlib
import errno
import mmap
import os
import signal
import sqlite3
import subprocess
import tempfile
import time
from pathlib import Path

import psutil

from tests.functional.case import CHUNK_BYTES, FILEGRID, RealGrid

WAIT_SECONDS = 2.0
"""How long a file operation waits for an unreachable grid."""


class Mounting(RealGrid):
    def setUp(self) -> None:
        super().setUp()
        self.folder = self.files / "grid"
        self.folder.mkdir()
        self.addCleanup(self.take_away)

    def take_away(self) -> None:
        """Unmount lazily, so that no process hangs on a stopped grid, however the test ended."""
        command = ["fusermount3", "-uz", str(self.folder)]
        subprocess.run(command, stderr=subprocess.DEVNULL, check=False)

    def mount(self) -> psutil.Process:
        """Mount the grid, and return the process that serves the mount."""
        log = self.files / "log"
        self.filegrid(
            "mount", str(self.folder), "--log", str(log), "--timeout", f"{WAIT_SECONDS:g}"
        )
        return psutil.Process(int(log.read_text().rpartition("by process ")[2].split()[0]))

    def names(self) -> list[str]:
        return sorted(one.name for one in self.folder.iterdir())

    def test_mount_lifecycle(self) -> None:
        """Files on a mount behave like local files, and an unreachable grid causes errors, not
        hangs.

        A busy mount can be unmounted, and mounting again replaces a mount whose process was killed.
        """
        self.up()
        served = self.mount()
        self.use_files()
        self.use_a_database()
        self.see_others()
        self.lose_the_grid()
        self.unmount_while_used(served)
        served = self.mount()
        served.send_signal(signal.SIGKILL)
        served.wait(10)
        with self.assertRaises(OSError):
            self.names()
        self.end_as_systemd_does()
        self.assertEqual(self.names(), [])
        self.filegrid("umount", str(self.folder), code=2)

    def end_as_systemd_does(self) -> None:
        served = subprocess.Popen(  # begin() would return a proxy process
            [*FILEGRID, "mount", "--foreground", str(self.folder)], env=self.environment
        )
        deadline_at = time.monotonic() + 30
        is_mounted = False
        while not is_mounted:
            self.assertLess(time.monotonic(), deadline_at)
            time.sleep(0.1)
            with contextlib.suppress(OSError):  # the dead mount is still in place
                is_mounted = "database" in self.names()
        served.terminate()
        self.assertEqual(served.wait(20), 0)

    def use_files(self) -> None:
        source, path = self.make_file("long", 3 * CHUNK_BYTES + 5), self.folder / "a" / "long"
        path.parent.mkdir()
        subprocess.run(["cp", "-p", str(source), str(path)], check=True)
        self.assertSame(source, path)
        self.assertEqual(path.stat().st_mtime_ns, source.stat().st_mtime_ns)
        for file in (source, path):
            with file.open("r+b") as changed:
                changed.seek(CHUNK_BYTES + 7)
                changed.write(b"in the middle")
                changed.truncate(2 * CHUNK_BYTES + 1)
            with file.open("ab") as changed:
                changed.write(b"at the end")
        self.filegrid("get", "/a/long", str(self.files / "copy"))
        self.assertSame(source, self.files / "copy")
        path.chmod(0o600)
        os.utime(path, ns=(1, 2_000_000_003))
        path.rename(path.with_name("short"))
        (self.folder / "link").symlink_to("a/short")
        found = (self.folder / "link").stat()
        self.assertEqual((found.st_mode, found.st_mtime_ns), (0o100600, 2_000_000_003))
        with self.assertRaises(PermissionError):
            os.link(self.folder / "a" / "short", self.folder / "hard")
        with tempfile.TemporaryFile(dir=self.folder) as unnamed:  # removed while it is open
            unnamed.write(b"123")
            unnamed.seek(0)
            self.assertEqual((unnamed.read(), os.fstat(unnamed.fileno()).st_size), (b"123", 3))
        with (self.folder / "mapped").open("w+b") as opened:
            opened.truncate(10_000)
            with mmap.mmap(opened.fileno(), 10_000) as mapped:
                mapped[5000:5006] = b"mapped"
        self.assertEqual(
            self.filegrid("cat", "/mapped", "--offset", "5000", "--length", "6"), "mapped"
        )
        (self.folder / "mapped").unlink()
        with (self.folder / "log").open("ab", buffering=0) as log:
            for number in range(4):
                log.write(b"%d" % number)
                if number == 1:
                    os.fsync(log.fileno())
                subprocess.run(["ls", "-l", self.folder], stdout=subprocess.DEVNULL, check=True)
        self.assertEqual((self.folder / "log").read_bytes(), b"0123")
        (self.folder / "log").unlink()
        self.assertEqual(self.names(), ["a", "link"])
        self.assertGreater(os.statvfs(self.folder).f_bavail, 0)

    def use_a_database(self) -> None:
        with sqlite3.connect(self.folder / "database") as database:
            database.execute("CREATE TABLE numbers (number INTEGER)")
            database.executemany("INSERT INTO numbers VALUES (?)", [(one,) for one in range(1000)])
        database.close()
        self.filegrid("get", "/database", str(self.files / "database"))
        copy = sqlite3.connect(self.files / "database")
        self.assertEqual(copy.execute("PRAGMA integrity_check").fetchone(), ("ok",))
        self.assertEqual(copy.execute("SELECT sum(number) FROM numbers").fetchone(), (499500,))
        copy.close()

    def see_others(self) -> None:
        """After another client replaces a file, open handles keep the old data and new ones see the
        new.
        """
        path, theirs = self.folder / "shared", b"theirs! " * CHUNK_BYTES
        path.write_bytes(b"ours")
        (self.files / "theirs").write_bytes(theirs)
        with path.open("rb") as file, path.open("r+b", buffering=0) as writer:
            self.filegrid("put", "--force", str(self.files / "theirs"), "/shared")
            deadline_at = time.monotonic() + 5
            while path.read_bytes() != theirs:
                self.assertLess(time.monotonic(), deadline_at)
                time.sleep(0.05)
            self.assertEqual(file.read(), b"ours")
            with self.assertRaises(OSError) as caught:
                writer.write(b"lost")
            self.assertEqual(caught.exception.errno, errno.ESTALE)
        self.assertEqual(self.filegrid("stat", "/shared", "--json").count(str(len(theirs))), 1)

    def lose_the_grid(self) -> None:
        with open(self.folder / "late", "wb", buffering=0) as file:
            file.write(b"late")
            for head in ("head-1", "head-2"):
                self.node("kill", head)
            begun = time.monotonic()
            with self.assertRaises(OSError) as caught:
                os.fsync(file.fileno())
            self.assertEqual(caught.exception.errno, errno.EIO)
            self.assertLess(time.monotonic() - begun, 10 * WAIT_SECONDS)
            for head in ("head-1", "head-2"):
                self.node("start", head)
            self.filegrid("stat", "/")  # waits for a leader
            os.fsync(file.fileno())
        self.assertEqual(self.filegrid("cat", "/late"), "late")

    def unmount_while_used(self, served: psutil.Process) -> None:
        with Path(self.folder / "a" / "short").open("rb") as file:
            self.filegrid("umount", str(self.folder))
            self.assertEqual(self.names(), [])
            after = self.mount()
            self.filegrid("put", "--force", str(self.files / "theirs"), "/a/short")
            time.sleep(1)  # the old mount sees the change and must not disturb the new mount
            self.assertEqual([one.name for one in (self.folder / "a").iterdir()], ["short"])
            self.filegrid("umount", str(self.folder))
            after.wait(10)
            self.assertEqual(len(file.read()), 2 * CHUNK_BYTES + 11)
        served.wait(10)
