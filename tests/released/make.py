"""Makes a small data folder of every node, and a backup, with the release that is installed.

    git archive e4272ef | tar x -C /tmp/old
    PYTHONPATH=/tmp/old python tests/released/make.py tests/released/0.1.0.tar.xz --base-port 47000

`0.2.0.tar.xz` was made in the same way from commit 8739138.

Later releases open what is in there (`tests/grid/recovery/test_released.py`). Only the nodes' data
folders are packed: certificates and keys stay in the home, which is removed.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import filegrid

FILEGRID = (sys.executable, "-c", "from filegrid.cli.main import main; main()")

FILES = {
    "/empty": b"",
    "/notes/small": b"a few bytes",
    "/notes/renamed": b"moved here",
    "/large": b"0123456789abcdef" * 200_000,  # a chunk with a file of its own, and a small one
}

APPENDED = (b"first " * 20_000, b"second " * 20_000)
"""The two writes that make up `/log`, whose chunk therefore has extents."""


def main(target: str, *flags: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder) / "grid"

        def run(*arguments: str) -> str:
            command = [*FILEGRID, "--grid", str(home / "operator.toml"), *arguments]
            done = subprocess.run(
                command, check=True, text=True, stdout=subprocess.PIPE, cwd=folder
            )
            return done.stdout

        run(
            *("up", "--home", str(home), "--health", "1", "--chunk-servers", "3", *flags),
            *("--set", "grid.chunk_bytes=2097152", "--set", "grid.collection_grace_seconds=3600"),
        )
        try:
            fill(home)
            run("policy", "set", "/notes", "--replication", "2")
            run("quota", "set", "/notes", "--files", "100")
            run("backup", str(home / "nodes" / "backup"))
            grid_id = json.loads(run("status", "--json"))["grid_id"]
        finally:
            run("down", "--home", str(home))
        (home / "nodes" / "grid_id").write_text(grid_id)
        with tarfile.open(target, "w:xz") as archive:
            archive.add(home / "nodes", "nodes")


def fill(home: Path) -> None:
    with filegrid.connect(home / "operator.toml") as grid:
        grid.mkdir("/notes")
        for path, data in FILES.items():
            grid.write_bytes(path.replace("renamed", "first"), data)
        grid.rename("/notes/first", "/notes/renamed")
        grid.write_bytes("/in-the-trash", b"restore me")
        grid.remove("/in-the-trash")
        if filegrid.__version__ != "0.1.0":
            add_later_features(grid)


def add_later_features(grid: filegrid.Grid) -> None:
    """Store extents, attributes, a shared chunk, a grant, a share link and inline data."""
    for data in APPENDED:
        grid.append("/log", data)
    grid.copy("/large", "/copy")
    grid.grant("bob", "read", "/notes")
    grid.share("/notes")
    grid.write_bytes("/inline", b"inline", content_type="text/plain", metadata={"by": "ann"})


if __name__ == "__main__":
    main(*sys.argv[1:])
