"""Tests for the errors about features that a grid lacks: hard links, devices and file owners.

The POSIX suite has more such cases, which the kernel answers itself from its own name lookups.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from unittest.mock import MagicMock

from filegrid.mount.binding import Operations
from tests.mount.test_tree import TreeCase


class NotThere(TreeCase):
    def setUp(self) -> None:
        super().setUp()
        runner = MagicMock()
        runner.run = lambda work: self.run_(work())
        kernel = MagicMock()
        kernel.is_own_request.return_value = False
        self.operations = Operations(self.tree, runner, kernel, lambda: None)
        self.put("/f", b"123")

    def refused(self, number: int, work: Callable[..., int], *arguments: object) -> None:
        with self.assertRaises(OSError) as caught:
            work(*arguments)
        self.assertEqual(caught.exception.errno, number, arguments)

    def test_unsupported_file_types(self) -> None:
        """Hard links, FIFOs, devices and sockets fail with EPERM and leave nothing behind; mknod(2)
        can create a regular file.
        """
        self.refused(errno.EPERM, self.operations.link, "/g", "/f")
        for kind in (stat.S_IFIFO, stat.S_IFCHR, stat.S_IFBLK, stat.S_IFSOCK):
            self.refused(errno.EPERM, self.operations.mknod, "/g", kind | 0o644, 0)
        self.assertEqual(self.names("/"), ["f"])
        self.operations.mknod("/g", stat.S_IFREG | 0o640, 0)
        found = self.operations.getattr("/g")
        self.assertEqual((found["st_mode"], found["st_size"]), (stat.S_IFREG | 0o640, 0))

    def test_owners(self) -> None:
        """``chown`` accepts only the user and group of the mounting process."""
        user, group = os.getuid(), os.getgid()
        for same in ((user, group), (user, -1), (-1, group), (-1, -1)):
            self.assertEqual(self.operations.chown("/f", *same), 0)
        self.refused(errno.EPERM, self.operations.chown, "/f", user + 1, -1)
        self.refused(errno.EPERM, self.operations.chown, "/f", -1, group + 1)
