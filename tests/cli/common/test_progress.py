"""Tests for the progress line of a transfer."""

from __future__ import annotations

import io
import sys

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.common.progress import SPEED_SECONDS, ProgressCounter, progress
from filegrid.client.tree import Usage

MB = 1000 * 1000


class ProgressLine(SynchronousTestCase):
    def setUp(self) -> None:
        self.now = 100.0
        self.tally = ProgressCounter(lambda: self.now)

    def test_total(self) -> None:
        """An incomplete total is marked with a plus, and the time left appears once counting has
        finished.
        """
        for _ in range(3):
            self.tally.expected(MB)
        self.tally.moved(MB)
        self.tally.ended()
        self.now += 2
        self.assertEqual(self.tally.line(), "1/3+ files, 1.0 MB/3.0 MB+, 500.0 kB/s")
        self.tally.counted(Usage(files=10, bytes=10 * MB))
        self.assertEqual(self.tally.line(), "1/10 files, 1.0 MB/10.0 MB, 500.0 kB/s, 0:00:18 left")

    def test_speed(self) -> None:
        """The speed ignores skipped bytes and the initial burst, and falls to zero during a
        stall.
        """
        self.tally.counted(Usage(files=1, bytes=100 * MB))
        self.tally.kept(50 * MB)
        self.tally.moved(MB)
        self.assertEqual(self.tally.line(), "51.0 MB/100.0 MB")
        self.now += 2
        self.assertIn("500.0 kB/s", self.tally.line())
        for _ in range(4):
            self.now += SPEED_SECONDS
            line = self.tally.line()
        self.assertTrue(line.endswith("0 bytes/s"), line)

    def test_stream(self) -> None:
        """A stream of unknown length has no total."""
        self.tally.moved(MB)
        self.now += 1
        self.assertEqual(self.tally.line(), "1.0 MB, 1.0 MB/s")


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


class ProgressDisplay(SynchronousTestCase):
    def test_hidden_while_typing(self) -> None:
        """No progress is drawn while the user types the input on the terminal."""
        for is_typed in (False, True):
            terminal = Terminal()
            self.patch(sys, "stderr", terminal)
            with progress("/f", is_typed=is_typed) as report:
                report.moved(1)
            self.assertEqual(terminal.getvalue() == "", is_typed)
