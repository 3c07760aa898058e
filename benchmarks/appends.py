"""Measure the latency and write amplification of appending five bytes to a 60 MB file.

    python -m benchmarks.appends [--mb 60] [--appends 50] [--json FILE]

The bytes written are the growth of the chunk servers' folders, which includes all three replicas.
"""

from __future__ import annotations

import argparse
import os
import time
from pathlib import Path

import filegrid
from benchmarks.measuring import latencies_ms, local_grid, report, used_bytes
from filegrid.deploy.local_grid import LocalGrid

SETTLING_SECONDS = 3.0
"""The time for the heads to agree on a feature level and for sizes on disk to stabilize."""


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--mb", type=int, default=60)
    arguments.add_argument("--appends", type=int, default=50)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    data = os.urandom(options.mb * 1_000_000)
    with local_grid() as local, filegrid.connect(local.folder / "grid.toml") as grid:
        time.sleep(SETTLING_SECONDS)
        grid.write_bytes("/log", data)
        time.sleep(SETTLING_SECONDS)
        before, took = _stored_bytes(local), []
        for _ in range(options.appends):
            begun = time.perf_counter()
            grid.append("/log", b"12345")
            took.append(time.perf_counter() - begun)
        time.sleep(SETTLING_SECONDS)
        written = _stored_bytes(local) - before
        assert grid.read_bytes("/log") == data + b"12345" * options.appends
        figures = {
            **latencies_ms(took),
            "kib_written_each": written / options.appends / 1024,
            "mb_in_trash": sum(one.bytes for one in grid.list_trash()) / 1e6,
        }
    report({"mb": options.mb, "appends": options.appends, "five_bytes": figures}, options.json)


def _stored_bytes(local: LocalGrid) -> int:
    return sum(map(used_bytes, local.folder.glob("nodes/chunk-*")))


if __name__ == "__main__":
    main()
