"""Tests for the scratch file that holds pending writes."""

from __future__ import annotations

import tempfile

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.edit.scratch import Scratch


class ScratchTests(SynchronousTestCase):
    def test_no_folder(self) -> None:
        """Without a writable temporary folder, pending writes are kept in memory."""

        def gettempdir() -> str:
            raise FileNotFoundError(2, "No usable temporary directory found")

        self.patch(tempfile, "gettempdir", gettempdir)
        self.patch(tempfile, "TemporaryFile", lambda **_: gettempdir())
        scratch = Scratch()
        self.addCleanup(scratch.close)
        scratch.write(b"ab", 5000)
        scratch.drop(0, 5001)
        self.assertEqual(scratch.read(4999, 9), b"\0\0b")
