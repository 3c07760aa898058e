"""Create local folders at any depth."""

from __future__ import annotations

from itertools import takewhile
from pathlib import Path


def make_folders(path: Path, mode: int = 0o777) -> None:
    """Create a folder and its missing parents, like `mkdir -p`.

    `Path.mkdir(parents=True)` and `os.makedirs` recurse once per missing parent, and the grid
    allows paths that are deeper than Python's recursion limit.

    :param mode: the permissions of `path` itself; parents get the default permissions.
    :raises OSError: if a folder cannot be created.
    """
    missing = list(takewhile(lambda parent: not parent.exists(), path.parents))
    for parent in reversed(missing):
        parent.mkdir(exist_ok=True)
    path.mkdir(mode, exist_ok=True)
