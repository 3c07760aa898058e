"""Tests of filegrid.storage.direct_io, on the machine's file system."""

from __future__ import annotations

import errno
import os
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from unittest import mock

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.runtime import File
from filegrid.storage.direct_io import BUFFER_BYTES, MAX_BUFFERS, DirectFile
from filegrid.storage.disk import RealDisk

CONTENT = bytes(range(251)) * (2 * BUFFER_BYTES // 251 + 2500)
"""More than two buffers."""


class DirectFileTests(SynchronousTestCase):
    """Tests that data reads back unchanged, with or without direct I/O."""

    def setUp(self) -> None:
        self.disk = RealDisk()
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()
        self.count = 0

    def create(self) -> File:
        self.count += 1
        return self.disk.create_bulk(str(self.folder / str(self.count)))

    def check(self, file: File, expected: bytes) -> None:
        """Assert that the file contains `expected`, both through its handle and by its path."""
        file.datasync()
        self.assertEqual(file.size(), len(expected))
        self.assertEqual(file.pread(len(expected) + 1, 0), expected)
        self.assertEqual((self.folder / str(self.count)).read_bytes(), expected)

    @given(
        cuts=st.lists(st.integers(0, len(CONTENT)), max_size=6),
        start=st.sampled_from([0, 8192, 5]),
        end=st.sampled_from([0, 10, 4096, BUFFER_BYTES, len(CONTENT)]),
    )
    def test_any_cut(self, cuts: list[int], start: int, end: int) -> None:
        """Data written in any pieces at any offset, followed by a header at offset 0, reads
        back.
        """
        data = CONTENT[:end]
        edges = [0, *sorted(min(cut, end) for cut in cuts), end]
        with closing(self.create()) as file:
            for low, high in pairwise(edges):
                file.pwrite([data[low:high]], start + low)
            file.pwrite([b"end"], start + end)
            file.pwrite([b"h" * start], 0)
            self.check(file, b"h" * start + data + b"end")

    def test_falls_back_to_page_cache(self) -> None:
        """If a direct write fails with EINVAL, the page cache is used instead."""
        refusal = OSError(errno.EINVAL, "no")
        with closing(self.create()) as file, mock.patch.object(os, "pwrite", side_effect=refusal):
            file.pwrite([CONTENT], 0)
            self.check(file, CONTENT)

    def test_short_writes(self) -> None:
        """A short write is continued until all data is written."""
        real = os.pwrite
        with (
            closing(self.create()) as file,
            mock.patch.object(os, "pwrite", lambda fd, data, at: real(fd, data[:4096], at)),
        ):
            file.pwrite([CONTENT], 0)
            self.check(file, CONTENT)

    def test_io_error_is_raised(self) -> None:
        """An I/O error is raised instead of causing a fallback to the page cache."""
        failure = OSError(errno.EIO, "broken")
        with closing(self.create()) as file, mock.patch.object(os, "pwrite", side_effect=failure):
            self.assertRaises(OSError, file.pwrite, [CONTENT], 0)

    def test_bounded(self) -> None:
        """At most MAX_BUFFERS files use direct I/O, and closing a file releases its buffer."""
        files = [self.create() for _ in range(MAX_BUFFERS + 2)]
        direct = [isinstance(file, DirectFile) for file in files]
        for file in files:
            file.close()
        with closing(self.create()) as after:
            again = isinstance(after, DirectFile)
        if not any(direct):
            self.skipTest("this file system has no direct writing")
        self.assertEqual((direct.count(True), again), (MAX_BUFFERS, True))

    def test_closed(self) -> None:
        """A closed file rejects writes and syncs, and closing is idempotent."""
        file = self.create()
        file.close()
        file.close()
        self.assertRaises(OSError, file.pwrite, [b"late"], 0)
        self.assertRaises(OSError, file.datasync)
