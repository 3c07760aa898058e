"""Syncs of trees that are deeper than Python's recursion limit."""

from __future__ import annotations

from filegrid.client.local.folders import make_folders
from tests.client.sync.test_sync import SyncCase
from tests.deep_trees import DEEP, lower_recursion_limit


class DeepTrees(SyncCase):
    def setUp(self):
        super().setUp()
        self.back.mkdir()
        self.write({"f": b"new"})
        self.up()
        lower_recursion_limit(self)

    def test_delete_in_grid_keeps_excluded(self):
        self.run_(self.client.mkdir(f"/copy/{DEEP}", parents=True))
        for path in (f"/copy/{DEEP}/gone", "/copy/d/d/kept"):
            self.run_(self.client.write_bytes(path, b"old"))
        self.up(delete=True, exclude=["kept"])
        self.assertEqual(self.failed, [])
        left, _ = self.run_(self.client.list_page("/copy/d/d"))
        self.assertEqual([one.name for one in left], ["kept"])

    def test_local_delete_keeps_excluded(self):
        make_folders(self.back / DEEP)
        for path in (f"{DEEP}/gone", "d/d/kept"):
            (self.back / path).write_bytes(b"old")
        self.down(delete=True, exclude=["kept"])
        self.assertEqual(self.failed, [])
        self.assertEqual([one.name for one in (self.back / "d/d").iterdir()], ["kept"])

    def test_target_with_missing_parents(self):
        self.sync("grid:/copy", self.back / DEEP)
        self.assertEqual((self.back / DEEP / "f").read_bytes(), b"new")

    def test_backup_folder_with_missing_parents(self):
        (self.back / "f").write_bytes(b"older")
        self.down(backup_dir=DEEP)
        self.assertEqual((self.back / DEEP / "f").read_bytes(), b"older")
