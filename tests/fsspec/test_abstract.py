"""Run fsspec's conformance tests against a grid."""

from __future__ import annotations

import io
from contextlib import redirect_stdout

import pytest

from tests.fsspec import abstract
from tests.fsspec.case import FileSystemCase

USUAL = "not glob_edge_cases"
"""Skips about a hundred tests of fsspec's own glob handling, which would take most of the time."""


class Abstract(FileSystemCase):
    chunk_servers = racks = 1
    settings = {"replication": 1, "min_replicas": 1}

    def test_all(self) -> None:
        """fsspec's tests of copy, get, put, open and pipe pass."""
        fs = self.fs

        class Plugin:
            grid_fs = pytest.fixture(lambda self: fs)

        said = io.StringIO()
        options = ["-q", "-p", "no:cacheprovider", f"--basetemp={self.mktemp()}", "-k", USUAL]
        with redirect_stdout(said):
            ended = pytest.main([*options, str(abstract.__file__)], plugins=[Plugin()])
        self.assertEqual(ended, pytest.ExitCode.OK, said.getvalue())
