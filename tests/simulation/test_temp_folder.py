"""Tests for the temporary folder that holds simulated databases while a process runs."""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation.machine import temp_folder as rooms
from filegrid.simulation.machine.temp_folder import process_folder


class TempFolder(SynchronousTestCase):
    def folder(self) -> Path:
        folder = Path(self.mktemp()).resolve()
        folder.mkdir()
        return folder

    def test_prefers_memory(self) -> None:
        """The folder is on the in-memory file system, unless that is missing or short of space."""
        memory, disk = self.folder(), self.folder()
        self.patch(rooms, "MEMORY", str(memory))
        self.patch(tempfile, "tempdir", str(disk))
        free_bytes = shutil.disk_usage(memory).free
        for enough_bytes, there in ((0, memory), (free_bytes * 2, disk)):
            self.patch(rooms, "ENOUGH_BYTES", enough_bytes)
            self.assertEqual(Path(process_folder.__wrapped__()).parent, there)
        self.patch(rooms, "MEMORY", str(memory / "none"))
        self.assertEqual(Path(process_folder.__wrapped__()).parent, disk)

    def test_removes_stale_folders(self) -> None:
        """The next start removes a killed process's folder, and keeps folders that are in use."""
        folder = self.folder()
        self.patch(rooms, "MEMORY", str(folder))
        self.patch(rooms, "ENOUGH_BYTES", 0)
        used = Path(process_folder.__wrapped__())
        left = used.with_name(f"{used.name}-killed")
        (left / "database").mkdir(parents=True)
        own = Path(process_folder.__wrapped__())
        self.assertEqual({*folder.iterdir()}, {used, own})
