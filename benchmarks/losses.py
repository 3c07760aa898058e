"""Kill two of five chunk servers under load, both at once and one after the other.

    python -m benchmarks.losses [--transfers 64] [--mib 4]

Half of the transfers are uploads and half are downloads. They are in flight when two servers are
killed with SIGKILL. Every transfer must succeed, every byte is compared, and the grid must return
to full redundancy by itself, as confirmed by 'fsck --verify'. The second case kills the second
server after the first loss is repaired, under the same load.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import filegrid
from benchmarks.measuring import (
    MIB,
    ResourceMeter,
    is_fully_replicated,
    local_grid,
    pids_of,
    report,
)
from filegrid.client.blocking import Grid
from filegrid.deploy.local_grid import LocalGrid
from filegrid.monitoring.statistics import rounded

MAX_SECONDS = 180.0

KILL_DELAY_SECONDS = 0.3
"""The delay between starting the transfers and killing the servers."""


class Transfers:
    """Concurrent uploads of new files and downloads of existing ones."""

    def __init__(
        self, grid: Grid, contents: dict[str, bytes], count: int, size: int, tag: str
    ) -> None:
        self._pool = ThreadPoolExecutor(count)
        self._contents = contents
        new = {f"/{tag}-{number}": os.urandom(size) for number in range(count // 2)}
        old = list(contents)
        self._begun = time.monotonic()
        self._uploads = [self._pool.submit(grid.write_bytes, *one) for one in new.items()]
        self._downloads = {
            path: self._pool.submit(grid.read_bytes, path) for path in old[: count - count // 2]
        }
        self._new = new

    def finish(self) -> tuple[int, float]:
        """Wait for all transfers. Return how many were still in flight, and the total seconds.

        :raises filegrid.GridError: if a transfer failed.
        :raises SystemExit: if a download returned wrong data.
        """
        left = sum(not one.done() for one in [*self._uploads, *self._downloads.values()])
        for upload in self._uploads:
            upload.result(MAX_SECONDS)
        for path, download in self._downloads.items():
            if download.result(MAX_SECONDS) != self._contents[path]:
                raise SystemExit(f"{path} differs from what was written")
        self._contents.update(self._new)
        self._pool.shutdown()
        return left, time.monotonic() - self._begun


def until_whole(grid: Grid, least_live: int) -> None:
    end = time.monotonic() + MAX_SECONDS
    while time.monotonic() < end:
        status = grid.status()
        dead = sum(one["state"] == "dead" for one in status["chunk_servers"])
        counts = status["chunks"]
        if len(status["chunk_servers"]) - dead == least_live and is_fully_replicated(counts):
            return
        time.sleep(0.1)
    raise SystemExit(f"redundancy was not restored after {MAX_SECONDS:g} s: {counts}")


def lose(local: LocalGrid, count: int, size: int, kills: list[list[str]]) -> list[dict[str, Any]]:
    """Kill each group of servers in turn during transfers, and return the results for each."""
    results = []
    with filegrid.connect(local.grid_file) as grid:
        contents = {f"/old-{number}": os.urandom(size) for number in range(count)}
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda one: grid.write_bytes(*one), contents.items()))
        live = 5
        for number, victims in enumerate(kills):
            with ResourceMeter(pids_of(local)) as watch:
                running = Transfers(grid, contents, count, size, f"new{number}")
                time.sleep(KILL_DELAY_SECONDS)
                killed_at = time.monotonic()
                for victim in victims:
                    local.kill(victim)
                live -= len(victims)
                left, seconds = running.finish()
                until_whole(grid, live)
                whole_seconds = time.monotonic() - killed_at
            check = [sys.executable, "-c", "from filegrid.cli.main import main; main()"]
            subprocess.run([*check, "--grid", str(local.grid_file), "fsck", "--verify"], check=True)
            for path, data in contents.items():
                if grid.read_bytes(path) != data:
                    raise SystemExit(f"{path} differs from what was written")
            results.append(
                {
                    "killed": victims,
                    "transfers": count,
                    "under_way_at_the_kill": left,
                    "transfers_seconds": rounded(seconds),
                    "whole_after_seconds": rounded(whole_seconds),
                    "files_compared": len(contents),
                    "peak_mib": {
                        role: max(
                            peak
                            for name, peak in watch.use.peak_mib.items()
                            if name.startswith(role)
                        )
                        for role in ("chunk", "head")
                    },
                }
            )
    return results


def main() -> None:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--transfers", type=int, default=64)
    parser.add_argument("--mib", type=int, default=4, help="the size of each file, in MiB")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    arguments = parser.parse_args()
    cases: dict[str, list[list[str]]] = {
        "two_at_once": [["chunk-2", "chunk-4"]],
        "one_after_the_other": [["chunk-1"], ["chunk-5"]],
    }
    figures: dict[str, Any] = {}
    for name, kills in cases.items():
        with local_grid(chunk_servers=5) as local:
            figures[name] = lose(local, arguments.transfers, arguments.mib * MIB, kills)
    report(figures, arguments.json)


if __name__ == "__main__":
    main()
