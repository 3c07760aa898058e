"""The options of a recursive copy."""

from __future__ import annotations

from filegrid.errors import InvalidRequest, NoSuchPath, VersionConflict
from tests.client.blocking import BlockingCase


class RecursiveCopy(BlockingCase):
    def setUp(self):
        super().setUp()
        self.grid.advance(2)  # the heads agree on their features
        self.blocking.mkdir("/a/sub", parents=True)
        self.blocking.write_bytes("/a/sub/f", b"data")

    def test_options_apply_to_every_file(self):
        options = {"replication": 2, "content_type": "text/csv", "metadata": {"by": "ada"}}
        self.blocking.copy("/a", "/b", recursive=True, **options)
        stat = self.blocking.stat("/b/sub/f")
        self.assertEqual({name: getattr(stat, name) for name in options}, options)

    def test_rejected_before_any_change(self):
        for option in ({"if_version": 1}, {"if_target_version": 1}, {"replication": 0}):
            with self.assertRaises(InvalidRequest):
                self.blocking.copy("/a", "/b", recursive=True, **option)
        self.assertRaises(NoSuchPath, self.blocking.stat, "/b")

    def test_file(self):
        with self.assertRaises(VersionConflict):
            self.blocking.copy("/a/sub/f", "/g", recursive=True, if_version=999_999)
        self.assertEqual(self.blocking.copy("/a/sub/f", "/g", recursive=True).size, 4)
