"""Tests for syncing folders in both directions, with and without failures."""

from __future__ import annotations

import os
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

from filegrid.client.local.partial_file import partial_name
from filegrid.client.local.target import LocalTarget
from filegrid.client.sync import grid_tree, local_tree
from filegrid.client.sync.file_system import FileSystem
from filegrid.client.sync.run import sync
from filegrid.client.sync.transfer import Synced
from filegrid.client.write import resumable
from filegrid.errors import GridError, NotPermitted
from filegrid.model import Role
from tests.client.test_tree import TreeCase, files_below, looks
from tests.grid.case import CHUNK, content

NOBODY = 65534


class SyncCase(TreeCase):
    def setUp(self) -> None:
        super().setUp()
        self.did: list[str] = []
        self.report = replace(self.report, did=self.tell)
        self.back = Path(self.mktemp())

    def tell(self, what: str, path: str) -> None:
        self.did.append(f"{what} {path}")

    def sync(self, source: Path | str, target: Path | str, **choices: Any) -> Synced:
        self.did.clear()
        self.forget()
        return self.run_(sync(self.client, source, target, report=self.report, **choices))

    def up(self, **choices: Any) -> Synced:
        return self.sync(self.local, "grid:/copy", **choices)

    def down(self, **choices: Any) -> Synced:
        return self.sync("grid:/copy", self.back, **choices)

    def write(self, files: dict[str, bytes], folder: Path | None = None) -> None:
        for name, data in files.items():
            path = (folder or self.local) / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)

    def assertAlike(self) -> None:
        self.assertEqual(self.failed, [])
        self.assertEqual(files_below(self.back), files_below(self.local))

    def looks_within(self, folder: Path) -> dict[str, tuple[str, int, str]]:
        """Return the attributes of a folder's contents. Sync leaves an existing target folder's own
        attributes alone.
        """
        return {name: found for name, found in looks(folder).items() if name != "."}


class Syncs(SyncCase):
    def test_story(self) -> None:
        """Only changes are transferred, in either direction; a dry run reports the same actions and
        changes nothing.
        """
        self.write({"a": b"a", "d/b": b"b", "d/deep/large": content(2 * CHUNK), "old/c": b"c"})
        self.assertEqual((self.up().sent, self.down().sent), (4, 4))
        self.assertAlike()
        self.assertEqual(looks(self.back), looks(self.local))
        self.write({"a": b"longer", "d/new": b"new"})
        (self.local / "old" / "c").unlink()
        (self.local / "old").rmdir()
        (self.local / "d" / "b").chmod(0o600)
        wanted = ["delete old", "send a", "send d/new", "update d/b"]
        planned = self.up(delete=True, dry_run=True)
        self.assertEqual((sorted(self.did), self.trashed()), (wanted, []))
        self.assertEqual((self.up(delete=True), sorted(self.did)), (planned, wanted))
        self.assertEqual(self.moved, len(b"longernew"))
        planned = self.down(delete=True, dry_run=True)
        self.assertEqual((sorted(self.did), len(files_below(self.back))), (wanted, 7))
        self.assertEqual((self.down(delete=True), sorted(self.did)), (planned, wanted))
        self.assertAlike()
        for again in (self.up(delete=True), self.down(delete=True)):
            self.assertEqual(again, Synced(unchanged=4))

    def test_other_kinds(self) -> None:
        """Files, folders and links can replace each other, and nothing is written through a
        link.
        """
        outside = self.local.with_name("outside").absolute()
        outside.mkdir()
        self.write({"file/a": b"a", "link/b": b"b", "folder": b"f"})
        (self.local / "led").symlink_to(outside)
        self.up(), self.down()
        for name in ("file/a", "link/b"):
            (self.local / name).unlink()
            (self.local / name).parent.rmdir()
        self.write({"file": b"a file"})
        (self.local / "link").symlink_to("file")
        for name in ("folder", "led"):
            (self.local / name).unlink()
        self.write({"folder/f": b"f", "led/l": b"l"})
        for run in (self.up, self.down):
            self.assertEqual((run().failed, self.names_failed()), (2, ["file", "link"]))
            self.assertNotIn("--delete", str(self.failed[0]))  # that flag would delete much more
            run(delete=True)
        self.assertAlike()
        self.assertEqual(self.looks_within(self.back), self.looks_within(self.local))
        self.assertEqual(files_below(outside), {})

    def test_source_not_read(self) -> None:
        """Nothing is deleted if the source is empty or partly unreadable."""
        self.write({"a": b"a", "d/b": b"b"})
        self.up(), self.down()
        before = files_below(self.back)
        empty = Path(self.mktemp())
        empty.mkdir()
        self.run_(self.client.mkdir("/empty"))
        for source, target in ((empty, "grid:/copy"), ("grid:/empty", self.back)):
            with self.assertRaises(GridError) as caught:
                self.sync(source, target, delete=True)
            self.assertIn("check that its disk is mounted", str(caught.exception))
        (self.local / "a").unlink()
        real = os.scandir

        def scandir(path: Path) -> Any:
            if Path(path).name == "d":
                raise OSError(5, "Input/output error")
            return real(path)

        with self.subTest("a disk that fails"):
            self.patch(os, "scandir", scandir)
            self.assertEqual((self.up(delete=True).failed, self.trashed()), (1, []))
            self.assertIn("nothing was deleted", self.noted[-1])
            self.patch(os, "scandir", real)
        self.down(delete=True)
        self.assertEqual(files_below(self.back), before)

    def test_read_in_part(self) -> None:
        """A client that may read only part of the source deletes nothing that it cannot see."""
        self.write({"a": b"a", "d/b": b"b"})
        self.up(), self.down()
        operator, ann = self.new_client("root", role=Role.OPERATOR), self.new_client("ann")
        self.run_(operator.grant("ann", "read", "/copy/d"))
        with self.assertRaises(NotPermitted):
            self.run_(sync(ann, "grid:/copy", self.back, delete=True, report=self.report))
        self.assertAlike()
        (self.back / "d" / "c").write_bytes(b"")
        source, target = "grid:/copy/d", self.back / "d"
        self.run_(sync(ann, source, target, delete=True, report=self.report))
        self.assertAlike()
        self.run_(ann.close()), self.run_(operator.close())

    def test_no_name(self) -> None:
        """An empty path, as from an unset shell variable, is rejected and not taken for the current
        folder.
        """
        self.write({"a": b"a"})
        self.up()
        for source, target in (("", "grid:/copy"), ("grid:/copy", ""), ("grid:", self.back)):
            with self.assertRaises(GridError) as caught:
                self.sync(source, target, delete=True, dry_run=True)
            self.assertEqual(caught.exception.exit_code, 2)

    def test_link_not_read(self) -> None:
        """A link that cannot be read is skipped, and its copy is not deleted."""
        self.write({"a": b"a", "b": b"b"})
        (self.local / "link").symlink_to("a")
        self.up()
        (self.local / "b").unlink()
        self.patch(Path, "readlink", self.fail_to_read)
        self.assertEqual((self.up(delete=True).left_out, self.did), (1, ["delete b"]))

    def fail_to_read(self) -> Path:
        raise OSError(5, "Input/output error")

    def test_excludes(self) -> None:
        """Excluded files are neither sent nor deleted, even inside a folder that is being
        deleted.
        """
        self.write({"a": b"a", "b.tmp": b"b", "cache/c": b"c", "gone/d": b"d"})
        exclude = ["*.tmp", "cache/"]
        self.assertEqual(self.up(exclude=exclude).sent, 2)
        self.write({"mine.tmp": b"m", "cache/e": b"e", "gone/f.tmp": b"f"}, self.back)
        self.down(exclude=exclude)
        self.put("/copy/gone/g.tmp", b"g")
        self.put("/copy/cache", b"a file, no folder")
        (self.local / "gone" / "d").unlink()
        (self.local / "gone").rmdir()
        self.up(exclude=exclude, delete=True)
        self.assertEqual(sorted(self.trashed()), ["/copy/cache", "/copy/gone/d"])
        self.down(exclude=exclude, delete=True)
        left = [name for name, data in files_below(self.back).items() if data is not None]
        self.assertEqual(sorted(left), ["a", "cache/e", "gone/f.tmp", "mine.tmp"])

    def test_hard_links(self) -> None:
        """Hard links are restored, even after the folder has been copied and renamed in the
        grid.
        """
        self.write({"d/first": content(1000), "alone": b"alone"})
        for name in ("second", "d/third"):
            os.link(self.local / "d/first", self.local / name)
        os.link(self.local / "alone", self.local.with_name(f"{self.local.name}-outside"))
        self.assertEqual((self.up().sent, self.moved), (4, 1005))
        self.run_(self.client.copy("/copy", "/moved", recursive=True))
        self.run_(self.client.remove("/copy", recursive=True))
        self.run_(self.client.rename("/moved", "/copy"))
        self.assertEqual((self.down().sent, self.moved), (4, 1005))
        self.assertAlike()
        inodes = {(self.back / name).stat().st_ino for name in ("d/first", "second", "d/third")}
        self.assertEqual((len(inodes), (self.back / "alone").stat().st_nlink), (1, 1))
        for is_dry in (True, False):
            done = (self.up(dry_run=is_dry), self.down(dry_run=is_dry))
            self.assertEqual(done, (Synced(unchanged=4), Synced(unchanged=4)))
        (self.local / "second").unlink()
        self.write({"second": b"its own"})
        self.assertEqual((self.up().sent, self.down().sent), (1, 1))
        self.assertEqual((self.back / "d/third").stat().st_nlink, 2)
        self.assertAlike()

    def test_left_out(self) -> None:
        """A special file is skipped and reported, but does not count as a failure."""
        self.write({"a": b"a"})
        os.mkfifo(self.local / "pipe")
        done = self.up()
        self.assertEqual((done.left_out, done.failed, self.names_failed()), (1, 0, ["pipe"]))

    def interrupted(self, source: Path | str, target: Path | str, after_bytes: int) -> int:
        """Start a sync, cancel it after `after_bytes`, and return the number of bytes
        transferred.
        """
        self.forget()
        running = self.begin(sync(self.client, source, target, report=self.report))
        while self.moved < after_bytes:
            self.grid.advance(0.001)
        running.cancel()
        self.grid.advance(1)
        self.failureResultOf(running)
        return self.moved

    def test_interrupted(self) -> None:
        """An interrupted transfer of a large file resumes, in either direction, and leaves no
        partial file.
        """
        self.patch(resumable, "MAX_CHECKPOINT_SECONDS", 0)
        size = 12 * CHUNK + 100
        self.write({"d/large": content(size)})
        for source, target in ((self.local, "grid:/copy"), ("grid:/copy", self.back)):
            moved = self.interrupted(source, target, size // 2)
            self.assertEqual(self.sync(source, target).sent, 1)
            self.assertLess(moved + self.moved, size + 5 * CHUNK)
            self.assertEqual(self.sync(source, target), Synced(unchanged=1))
        self.assertAlike()
        self.assertEqual([*files_below(self.back)], ["d", "d/large"])
        names = [stat.name for stat in self.run_(self.client.list_page("/copy/d"))[0]]
        self.assertEqual((names, self.trashed()), (["large"], []))

    def test_two_at_once(self) -> None:
        """Two identical syncs can run concurrently, in either direction."""
        self.patch(resumable, "MAX_CHECKPOINT_SECONDS", 0)
        self.write({f"d/{number}": b"%d" % number for number in range(30)})
        self.write({"large": content(9 * CHUNK)})
        other = self.new_client("client-2")
        for source, target in ((self.local, "grid:/copy"), ("grid:/copy", self.back)):
            running = [
                self.begin(sync(client, source, target, report=self.report))
                for client in (self.client, other)
            ]
            while not all(one.called for one in running):
                self.grid.advance(0.1)
            for one in running:
                self.successResultOf(one)
        self.run_(other.close())
        self.assertAlike()
        names = [stat.name for stat in self.run_(self.client.list_page("/copy"))[0]]
        self.assertEqual((names, len(files_below(self.back))), (["d", "large"], 32))

    def test_interrupted_and_changed(self) -> None:
        """A partial file from an older version of the source is removed, not resumed."""
        self.patch(resumable, "MAX_CHECKPOINT_SECONDS", 0)
        half = 6 * CHUNK
        self.write({"large": content(2 * half, 1)})
        self.interrupted(self.local, "grid:/copy", half)
        self.write({"large": content(2 * half, 2)})
        self.up()
        self.interrupted("grid:/copy", self.back, half)
        self.write({"large": content(2 * half, 3)})
        self.up(), self.down()
        self.assertAlike()
        names = [stat.name for stat in self.run_(self.client.list_page("/copy"))[0]]
        self.assertEqual((names, [*files_below(self.back)]), (["large"], ["large"]))

    def test_quota(self) -> None:
        """A large file can be replaced under a quota that fits only one version of it."""
        self.patch(resumable, "MAX_CHECKPOINT_SECONDS", 0)
        operator = self.new_client("operator-1", role=Role.OPERATOR)
        self.run_(self.client.mkdir("/copy"))
        self.run_(operator.set_policy("/copy", quota_bytes=9 * CHUNK))
        self.run_(operator.close())
        for seed in (1, 2):
            self.write({"large": content(6 * CHUNK, seed)})
            self.assertEqual((self.up().sent, self.failed), (1, []))
        self.assertEqual(self.read("/copy/large"), content(6 * CHUNK, 2))
        self.assertEqual(len(self.run_(self.client.list_page("/copy"))[0]), 1)

    def test_sparse(self) -> None:
        """Holes in a sparse file are restored, including a trailing one."""
        with open(self.local / "image", "wb") as file:
            file.write(b"begin")
            file.seek(8 * CHUNK + 5)
            file.write(b"middle")
            file.truncate(16 * CHUNK)
        self.up(), self.down()
        self.assertAlike()
        self.assertLess((self.back / "image").stat().st_blocks * 512, CHUNK)

    def test_left_behind(self) -> None:
        """``--delete`` removes abandoned partial files, but not those that are still being
        written.
        """
        self.write({"a": b"a"})
        self.up(), self.down()
        (self.back / partial_name("gone", "0123abcd")).write_bytes(b"left")
        target = LocalTarget(self.back / "new", overwrite=False, token="0123abcd")
        self.addCleanup(target.discard)
        self.put(f"/copy/{partial_name('gone', '0123abcd')}", b"left")
        self.up(delete=True), self.down(delete=True)
        self.assertEqual({*files_below(self.back)}, {"a", partial_name("new", "0123abcd")})
        self.assertEqual(len(self.run_(self.client.list_page("/copy"))[0]), 2)
        self.patch(grid_tree, "ABANDONED_SECONDS", 0)
        self.up(delete=True)
        self.assertEqual(len(self.run_(self.client.list_page("/copy"))[0]), 1)

    def test_names_of_one_spelling(self) -> None:
        """On a case-insensitive file system, a file that differs only in case is matched, not
        deleted, and a name collision is reported.
        """
        self.patch(
            local_tree, "probe_file_system", lambda *_: FileSystem(folds_case=True, tick_ns=10**9)
        )
        self.write({"Read.me": b"same", "d/x": b"x"})
        os.utime(self.local / "Read.me", ns=(0, 10**9 + 5))
        self.up()
        self.write({"read.ME": b"same", "D/x": b"x"}, self.back)
        os.utime(self.back / "read.ME", ns=(0, 10**9))
        done = self.down(delete=True)
        self.assertEqual((done.unchanged, done.deleted, done.updated), (2, 0, 1))
        self.assertEqual(sorted(files_below(self.back)), ["D", "D/x", "read.ME"])
        self.put("/copy/D", b"a file")
        self.assertEqual((self.down(delete=True).failed, self.names_failed()), (1, ["d"]))

    def test_shut_folders(self) -> None:
        """Sync writes into a read-only folder that the user owns, and then restores its mode."""
        home = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, home)
        self.back = Path(home, "back")
        if os.geteuid() == 0:  # root bypasses permission checks
            os.chown(home, NOBODY, NOBODY)
            os.seteuid(NOBODY)
            self.addCleanup(os.seteuid, 0)
        self.run_(self.client.mkdir("/copy/shut", parents=True))
        self.put("/copy/shut/old", b"old")
        self.down()
        self.put("/copy/shut/new", b"new")
        self.run_(self.client.remove("/copy/shut/old"))
        (self.back / "shut").chmod(0o555)
        self.assertEqual((self.down(delete=True).failed, self.failed), (0, []))
        self.assertEqual([*files_below(self.back)], ["shut", "shut/new"])
        self.assertEqual((self.back / "shut").stat().st_mode & 0o777, 0o555)


class Heads(TreeCase):
    heads = 3
    health = 3

    def test_leader_dies(self) -> None:
        """A sync completes with no file missing if the leader dies midway."""
        for number in range(300):
            (self.local / f"f{number}").write_bytes(b"%d" % number)
        (self.local / "large").write_bytes(content(8 * CHUNK))
        running = self.begin(sync(self.client, self.local, "grid:/copy", report=self.report))
        while self.moved < 100:
            self.grid.advance(0.001)
        leader = self.status().leader
        self.grid.machine(leader).kill()
        while not running.called:
            self.grid.advance(0.1)
        self.assertEqual((self.successResultOf(running).sent, self.failed), (301, []))
        back = Path(self.mktemp())
        self.run_(sync(self.client, "grid:/copy", back, report=self.report))
        self.assertEqual(files_below(back), files_below(self.local))
