"""Downloads through fsspec into trees that are deeper than Python's recursion limit."""

from __future__ import annotations

from pathlib import Path

from tests.deep_trees import DEEP, lower_recursion_limit
from tests.fsspec.case import FileSystemCase


class DeepTrees(FileSystemCase):
    def test_get_creates_missing_parents(self):
        lower_recursion_limit(self)
        target = Path(self.mktemp()).absolute() / DEEP / "f"
        self.fs.pipe_file("/f", b"deep")
        self.fs.get("/f", str(target))
        self.assertEqual(target.read_bytes(), b"deep")

    def test_recursive_get(self):
        self.fs.pipe_file(f"/top/{DEEP}/f", b"deep")
        target = Path(self.mktemp()).absolute()
        lower_recursion_limit(self)
        self.fs.get("/top", str(target), recursive=True)
        self.assertEqual((target / DEEP / "f").read_bytes(), b"deep")
