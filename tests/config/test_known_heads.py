"""The file in which nodes and clients remember the heads."""

from __future__ import annotations

import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.config.known_heads import KnownHeads


class KnownHeadsTests(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).resolve()
        self.folder.mkdir()
        self.config = self.folder / "grid.toml"
        self.file = self.folder / "g.heads"
        self.state = Path(self.mktemp()).resolve()
        self.patch(os, "environ", {"XDG_STATE_HOME": str(self.state)})

    def load(self):
        return KnownHeads.beside(self.config, "g")

    def assertRemembered(self, addresses):
        self.assertEqual(self.load().addresses, addresses)

    def test_latest_list_replaces_the_previous_one(self):
        self.assertRemembered([])
        self.load().update(["b:2", "a:1"])
        self.assertRemembered(["a:1", "b:2"])
        self.load().update(["b:2", "[::1]:3"])
        self.assertRemembered(["[::1]:3", "b:2"])
        self.assertEqual(list(self.folder.iterdir()), [self.file])

    def test_empty_list_is_ignored(self):
        self.load().update(["a:1"])
        self.load().update([])
        self.assertRemembered(["a:1"])

    def test_unchanged_list_is_not_written(self):
        self.load().update(["a:1", "b:2"])
        inode = self.file.stat().st_ino
        self.load().update(["b:2", "a:1"])
        self.assertEqual(self.file.stat().st_ino, inode)

    def test_other_grids_and_folders_are_separate(self):
        self.load().update(["a:1"])
        self.assertEqual(KnownHeads.beside(self.config, "other").addresses, [])
        self.assertEqual(KnownHeads.beside(self.folder / "trial" / "grid.toml", "g").addresses, [])

    def test_damaged_lines_are_skipped(self):
        self.file.write_bytes(b"\xff\0\0:1\nno port\na:1\n")
        self.assertEqual(self.load().addresses, ["a:1"])

    def test_falls_back_to_the_state_folder(self):
        self.file.mkdir()  # blocks writes even for root
        self.load().update(["a:1"])
        self.assertRemembered(["a:1"])
        self.assertEqual(list(self.folder.iterdir()), [self.file])

    def test_service_falls_back_to_its_state_directory(self):
        self.file.mkdir()
        os.environ["STATE_DIRECTORY"] = str(self.state / "service")
        self.load().update(["a:1"])
        self.assertEqual(len(list((self.state / "service").rglob("g.heads"))), 1)

    def test_failure_is_reported_once(self):
        self.file.mkdir()
        self.state.touch()
        known = self.load()
        self.assertRaises(OSError, known.update, ["a:1"])
        known.update(["a:1"])
        self.assertEqual(known.addresses, ["a:1"])
