"""Tests for carrying the data of a previous grid over to a new home."""

from __future__ import annotations

import errno
import os
import shutil
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.config.settings import load
from filegrid.deploy.previous_home import PreviousHome
from filegrid.deploy.surviving_state import recency
from filegrid.protocol.wire.backup_pb2 import BackupHeader


class ExtraDisks(SynchronousTestCase):
    def setUp(self) -> None:
        self.top = Path(self.mktemp()).resolve()
        self.disk = self.top / "disk"
        self.data = self.top / "old" / "nodes" / "chunk-1"
        for folder in (self.disk, self.data):
            (folder / "chunks" / "aa").mkdir(parents=True)
            (folder / "node").write_text("{}")
        (self.disk / "chunks" / "aa" / "1").write_bytes(b"sealed")
        for home in ("old", "new"):
            (self.top / home / "etc").mkdir(parents=True)
            settings = self.top / home / "etc" / "chunk-1.toml"
            settings.write_text(f"""
                [node]
                name = "chunk-1"
                data = "../nodes/chunk-1"
                listen = "127.0.0.1:1"
                heads = ["127.0.0.1:2"]
                disks = ["{self.disk}", "/nowhere"]
                [tls]
                certificate = "c"
                authority = "a"
            """)

    def leave(self) -> Path:
        """Copy the chunks to the new home, and return the folder created for the extra disk."""
        old = PreviousHome(
            folder=self.top / "old",
            grid_id="g",
            home=None,
            chunk_servers={"chunk-1": self.data},
        )
        old.copy_chunks(self.top / "new")
        own, further = old.chunk_folders(self.top / "new")
        self.assertEqual(own, self.top / "new" / "nodes" / "chunk-1")
        self.assertEqual([further], old.made)
        self.assertEqual((further / "chunks" / "aa" / "1").read_bytes(), b"sealed")
        return further

    def test_next_to_the_disk(self) -> None:
        """An extra disk's chunks are linked into a new folder next to it."""
        self.assertEqual(self.leave().parent, self.top)

    def test_own_folder_lost(self) -> None:
        """An extra disk is never used in place, even if the server's main folder is lost."""
        old = PreviousHome(folder=self.top / "old", grid_id="g", home=None, chunk_servers={})
        old.copy_chunks(self.top / "new")
        settings = load(self.top / "new" / "etc" / "chunk-1.toml", "chunk")
        self.assertEqual(settings.node.disks, tuple(old.made))
        self.assertEqual([one.parent for one in old.made], [self.top])

    def test_unreadable(self) -> None:
        """Unreadable files on a failing disk are skipped, since other servers have replicas."""
        (self.disk / "segments").mkdir()
        for name in ("1", "2"):
            (self.disk / "segments" / name).write_bytes(b"small chunks")
        copy = shutil.copyfile

        def copyfile(source: str, target: str) -> None:
            if source.endswith("segments/1"):
                raise OSError(errno.EIO, "Input/output error")
            copy(source, target)

        self.patch(shutil, "copyfile", copyfile)
        self.assertEqual([one.name for one in (self.leave() / "segments").iterdir()], ["2"])

    def test_mounted(self) -> None:
        """If the disk's parent is not writable, the new folder goes inside the disk, and later
        copies exclude it.
        """
        self.patch(os, "access", lambda path, mode: Path(path) != self.top)
        self.assertEqual(self.leave().parent, self.disk)
        (self.top / "new").rename(self.top / "first")
        (self.top / "new" / "etc").mkdir(parents=True)
        settings = (self.top / "old" / "etc" / "chunk-1.toml").read_text()
        (self.top / "new" / "etc" / "chunk-1.toml").write_text(settings)
        names = {path.name for path in self.leave().iterdir()}
        self.assertEqual(names, {"chunks", "node"})


class Choice(SynchronousTestCase):
    def test_newest(self) -> None:
        """A later epoch is newer than a longer log from an earlier epoch, whose extra entries were
        never committed.
        """
        cut_off = BackupHeader(lineage=1, epoch=1, index=8)
        followed = BackupHeader(lineage=1, epoch=2, index=5)
        self.assertGreater(recency(followed), recency(cut_off))
