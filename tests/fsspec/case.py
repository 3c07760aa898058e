"""A test case with an fsspec file system on a simulated grid."""

from __future__ import annotations

from pathlib import Path

from filegrid.fsspec import filesystem
from tests.client.blocking import BlockingCase


class FileSystemCase(BlockingCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # the heads agree on their features
        config = Path(self.mktemp())
        config.touch()
        self.patch(filesystem, "connected", lambda config, timeout_seconds: self.blocking)
        self.fs = filesystem.GridFileSystem(config, skip_instance_cache=True)
