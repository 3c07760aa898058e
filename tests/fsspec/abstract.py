"""fsspec's conformance tests, which :mod:`tests.fsspec.test_abstract` runs with pytest."""

from __future__ import annotations

import pytest
from fsspec.tests import abstract


class OfGrids(abstract.AbstractFixtures):  # type: ignore[misc]  # fsspec has no types
    fs = pytest.fixture(lambda self, grid_fs: grid_fs)
    fs_path = pytest.fixture(lambda self: "/abstract")
    fs_join = pytest.fixture(lambda self: lambda *names: "/".join(names))


class TestCopy(abstract.AbstractCopyTests, OfGrids):  # type: ignore[misc]
    pass


class TestGet(abstract.AbstractGetTests, OfGrids):  # type: ignore[misc]
    pass


class TestPut(abstract.AbstractPutTests, OfGrids):  # type: ignore[misc]
    pass


class TestOpen(abstract.AbstractOpenTests, OfGrids):  # type: ignore[misc]
    pass


class TestPipe(abstract.AbstractPipeTests, OfGrids):  # type: ignore[misc]
    pass
