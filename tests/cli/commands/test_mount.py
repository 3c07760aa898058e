"""Tests for the exit handling and option escaping of `filegrid mount`, without a real mount."""

from __future__ import annotations

import signal
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import MagicMock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.commands import mount
from filegrid.errors import GridError
from filegrid.mount import binding, mount_point


class ExitHandling(SynchronousTestCase):
    def end_by(self, error: RuntimeError) -> None:
        """Serve a mount whose FUSE binding raises `error` after it has become ready."""
        mounted = threading.Event()

        def serve(*arguments: Any, ready: Callable[[], None], **options: Any) -> None:
            ready()
            mounted.wait(10)
            raise error

        self.patch(binding, "serve", serve)
        self.patch(binding, "read_further_ahead", lambda place: mounted.set())
        self.patch(mount, "open_grid", MagicMock())
        self.patch(signal, "signal", MagicMock())
        mount._serve(Path("/mnt"), "/", read_only=False, for_all=False, ready_fd=None)

    def test_by_signal(self) -> None:
        """A mount that is ended by a signal exits successfully."""
        self.end_by(RuntimeError(8))

    def test_by_error(self) -> None:
        """An error in a running mount is reported as a failure, so that systemd restarts it."""
        with self.assertRaises(GridError) as caught:
            self.end_by(RuntimeError("can't start new thread"))
        self.assertIn("can't start new thread", str(caught.exception))


class Names(SynchronousTestCase):
    def test_path_is_no_option(self) -> None:
        """Commas and backslashes in the grid path are escaped, because libfuse splits its options
        at commas.
        """
        calls = MagicMock()
        self.patch(binding, "_Calls", calls)
        options = {"for_all": False, "read_only": False, "ready": MagicMock()}
        binding.serve(MagicMock(), MagicMock(), "/mnt", name=r"filegrid:/x\,ro", **options)
        self.assertEqual(calls.call_args.kwargs["fsname"], r"filegrid:/x\\\,ro")

    def test_mount_table(self) -> None:
        """The kernel escapes only spaces, tabs, newlines and backslashes in its table of mounts."""
        table = b"other /\xff ext4 rw 0 0\nfilegrid:/a\x0cb\rc /mnt/a\\040b fuse.filegrid rw 0 0\n"
        self.patch(Path, "read_bytes", lambda _: table)
        self.assertEqual(mount_point.mounted(), ["/mnt/a b"])
