"""The options and guards that keep a sync from destroying data in its target."""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path

from filegrid.client.local.partial_file import partial_name
from filegrid.client.read import download
from filegrid.client.sync.transfer import Synced
from filegrid.errors import GridError, InvalidRequest
from tests.client.sync.test_sync import SyncCase
from tests.client.test_tree import files_below
from tests.grid.case import content


def files(folder: Path) -> dict[str, bytes]:
    return {name: data for name, data in files_below(folder).items() if data is not None}


def set_time(path: Path, seconds: int) -> None:
    os.utime(path, (seconds, seconds))


class NewerFiles(SyncCase):
    def setUp(self) -> None:
        super().setUp()
        self.write({"edited": b"old", "stale": b"new", "touched": b"same"})
        self.write({"edited": b"mine", "stale": b"old", "touched": b"same"}, self.back)
        for name, seconds in (("edited", 300), ("stale", 100), ("touched", 300)):
            set_time(self.local / name, 200)
            set_time(self.back / name, seconds)
        self.up()

    def test_reported(self) -> None:
        planned = self.down(dry_run=True)
        self.assertEqual(self.down(), planned)
        self.assertEqual((planned.sent, planned.replaced_newer), (2, 1))
        self.assertIn(str(self.back / "edited"), self.noted[-1])
        self.assertAlike()

    def test_update_local(self) -> None:
        done = self.down(update=True, delete=True)
        self.assertEqual(done, Synced(sent=1, sent_bytes=3, skipped_newer=2))
        self.assertEqual(files(self.back), {"edited": b"mine", "stale": b"new", "touched": b"same"})
        self.assertEqual((self.back / "touched").stat().st_mtime, 300)

    def test_update_grid(self) -> None:
        done = self.run_(self.client.sync(self.back, "grid:/copy", update=True))
        self.assertEqual((done.sent, done.skipped_newer, done.replaced_newer), (1, 1, 0))
        self.assertEqual((self.read("/copy/edited"), self.read("/copy/stale")), (b"mine", b"new"))

    def test_update_hard_link(self) -> None:
        os.link(self.local / "edited", self.local / "a-link")
        self.up()
        self.down(update=True)
        found = files(self.back)
        self.assertEqual((found["a-link"], found["edited"]), (b"old", b"mine"))


class Backups(SyncCase):
    OLD = {"d/changed": b"1", "gone/deep/f": b"2", "to-folder": b"3", "to-file/f": b"4", "z": b"5"}

    def setUp(self) -> None:
        super().setUp()
        self.write({**self.OLD, "same": b"same"})
        (self.local / "link").symlink_to("same")
        (self.local / "d").chmod(0o700)
        self.up(), self.down()
        self.local = Path(self.mktemp())
        self.write({"d/changed": b"new", "to-folder/f": b"", "to-file": b"", "same": b"same"})
        os.link(self.local / "d/changed", self.local / "z")

    def assertBackedUp(self, folder: Path) -> None:
        self.assertEqual((folder / "link").readlink(), Path("same"))
        (folder / "link").unlink()
        self.assertEqual(files(folder), self.OLD)

    def test_grid(self) -> None:
        self.up(delete=True, backup_dir="grid:/old", dry_run=True)
        self.assertEqual(len(self.run_(self.client.list_page("/"))[0]), 1)
        self.up(delete=True, backup_dir="grid:/old")
        self.down(delete=True)
        self.assertAlike()
        old = Path(self.mktemp())
        self.sync("grid:/old", old)
        self.assertBackedUp(old)

    def test_local(self) -> None:
        self.up(delete=True)
        self.down(delete=True, backup_dir="../old")
        self.assertAlike()
        self.assertBackedUp(self.back.with_name("old"))
        self.assertEqual(stat.S_IMODE((self.back / "../old/d").stat().st_mode), 0o700)

    def test_other_file_system(self) -> None:
        link = os.link

        def refuse(source: Path, target: Path, **options: bool) -> None:
            if "old" in target.parts:
                raise OSError(errno.EXDEV, "Invalid cross-device link")
            link(source, target, **options)

        self.patch(os, "link", refuse)
        self.test_local()

    def test_inside_target(self) -> None:
        """``delete`` spares this run's backups and those of earlier runs next to them."""
        self.up(delete=True, backup_dir=".old/[1]")
        self.down(delete=True, backup_dir=".old/[1]")
        self.assertEqual(self.up(delete=True, backup_dir=".old/2").deleted, 0)
        self.assertEqual(self.read("/copy/.old/[1]/z"), b"5")
        self.assertBackedUp(self.back / ".old/[1]")
        self.put("/copy/same", b"changed", overwrite=True)
        for _ in range(2):
            self.up(delete=True, backup_dir="kept*")
        self.assertEqual(self.read("/copy/kept*/same"), b"changed")

    def test_failed_backup(self) -> None:
        """A file whose backup fails is not replaced, and links in the backup folder are not
        followed.
        """
        old, outside = Path(self.mktemp()).absolute(), Path(self.mktemp()).absolute()
        old.mkdir(), outside.mkdir()
        (old / "d").symlink_to(outside)
        self.up(delete=True)
        self.assertEqual(self.down(backup_dir=old, exclude=["to-file"]).failed, 1)
        self.assertEqual(((self.back / "d/changed").read_bytes(), files(outside)), (b"1", {}))

    def test_rejected(self) -> None:
        for run, other_side in ((self.up, "/old"), (self.down, "grid:/old")):
            for folder in ("", ".", "..", other_side):
                with self.assertRaises(InvalidRequest):
                    run(backup_dir=folder)


class Deletions(SyncCase):
    def test_max_delete(self) -> None:
        """A folder counts against the limit with its contents, and is either deleted or kept
        whole.
        """
        self.write({"a": b"", "b": b"", "d/1": b"", "d/2": b"", "stays": b""})
        self.up(), self.down()
        self.local = Path(self.mktemp())
        self.write({"stays": b""})
        for run in (self.up, self.down):
            for limit, deleted, failed in ((0, 0, 1), (1, 1, 1), (3, 1, 1), (3, 1, 0)):
                planned = run(delete=True, max_delete=limit, dry_run=True)
                done = run(delete=True, max_delete=limit)
                self.assertEqual((done.deleted, done.failed, done), (deleted, failed, planned))
        self.assertAlike()

    def test_max_delete_rejected(self) -> None:
        for options in ({"max_delete": 1}, {"max_delete": -1, "delete": True}):
            with self.assertRaises(InvalidRequest):
                self.up(**options)

    def test_blank_disk(self) -> None:
        self.write({"a": b"a"})
        self.up()
        self.local = Path(self.mktemp())
        self.write({"lost+found/#12": b"", ".DS_Store": b""})
        with self.assertRaises(GridError):
            self.up(delete=True)
        self.assertEqual(self.read("/copy/a"), b"a")

    def test_one_pattern_as_text(self) -> None:
        self.write({"a": b"a", "b.tmp": b"b"})
        self.up(exclude="*.tmp")
        self.assertEqual(self.did, ["send a"])


class LocalTargets(SyncCase):
    def test_special_bits(self) -> None:
        modes = {"team": 0o2775, "drop": 0o1777, "shut": 0o2555, "tool": 0o4755}
        self.write({"team/f": b"", "drop/f": b"", "shut/f": b"", "tool": b""})
        self.addCleanup((self.local / "shut").chmod, 0o755)
        for name, mode in modes.items():
            (self.local / name).chmod(mode)
        self.up()
        set_time(self.local / "tool", 100)
        (self.local / "team").chmod(0o2770)
        self.sync("grid:/copy", self.local)
        found = {name: stat.S_IMODE((self.local / name).stat().st_mode) for name in modes}
        self.assertEqual((found, sorted(self.did)), (modes, ["update team/", "update tool"]))

    def test_abandoned_part_files(self) -> None:
        self.write({"d/a": b"a"})
        self.up()
        self.write({f"d/{partial_name('a', '0123abcd')}": b"half"}, self.back)
        (self.back / partial_name("link", "0123abcd")).symlink_to("nowhere")
        self.down()
        self.assertEqual(sorted(one.name for one in self.back.rglob("*")), ["a", "d"])

    def test_abandoned_part_file_of_get(self) -> None:
        self.patch(download, "SMALL_BYTES", 10)
        self.patch(download, "CLEAN_UP_BYTES", 10)
        self.put("/a", content(100))
        self.write({partial_name("a", "0123abcd"): b"half"})
        self.run_(self.client.get("/a", self.local / "a"))
        self.assertEqual([*files(self.local)], ["a"])
