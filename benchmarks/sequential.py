"""Measure put and get of one large file against the machine's baseline and a naive design.

    python -m benchmarks.sequential [--mib 1024] [--runs 5] [--folder DIR] [--json FILE]

The benchmark starts a temporary grid below DIR. Each run does a put and then a get with cold
caches, for the baseline, the grid and the naive design in turn. It needs free space of about four
times the file size. Each run also verifies the contents.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from pathlib import Path
from typing import Any

import filegrid
from benchmarks import floor as plain
from benchmarks.measuring import (
    MIB,
    ResourceMeter,
    ResourceUsage,
    drop_caches,
    local_grid,
    pids_of,
    print_progress,
    report,
    throughput,
)
from filegrid.deploy.local_grid import LocalGrid
from filegrid.monitoring.statistics import spread

SETTLE_SECONDS = 1.0
"""The pause between two workloads, so that the writeback of one does not slow the next."""


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--mib", type=int, default=1024)
    arguments.add_argument("--runs", type=int, default=5)
    arguments.add_argument("--folder", type=Path)
    arguments.add_argument("--json", type=Path)
    arguments.add_argument("--no-naive", action="store_true")
    options = arguments.parse_args()
    with (
        tempfile.TemporaryDirectory(dir=options.folder) as scratch,
        local_grid(folder=options.folder) as local,
    ):
        source = Path(scratch) / "source"
        make_source(source, options.mib * MIB)
        paper = plain.TlsFiles(
            str(local.folder / "certificates" / "chunk-1.pem"),
            str(local.folder / "ca" / "ca.pem"),
        )
        with plain.floor(paper, Path(scratch)) as floor:
            sequential = Sequential(local, floor, source, naive=not options.no_naive)
            for _ in range(options.runs):
                sequential.run()
    report({"mib": options.mib, **sequential.figures()}, options.json)


def make_source(path: Path, size: int) -> None:
    with open(path, "wb") as file:
        for _ in range(size // MIB):
            file.write(os.urandom(MIB))
        file.flush()
        os.fsync(file.fileno())


class Sequential:
    """The sequence of transfers and their measurements."""

    def __init__(self, local: LocalGrid, floor: plain.Floor, source: Path, *, naive: bool) -> None:
        self._local = local
        self._floor = floor
        self._source = source
        self._naive = naive
        self._size = source.stat().st_size
        self._uses: dict[str, list[ResourceUsage]] = {}
        self._first_bytes: dict[str, list[float]] = {}

    def run(self) -> None:
        with filegrid.connect(str(self._local.grid_file)) as grid:
            self._watch("floor put", lambda: plain.floor_put(self._floor, self._source))
            self._watch("put", lambda: grid.put(self._source, "/bench", overwrite=True))
            if self._naive:
                self._watch("naive put", lambda: plain.naive_put(self._floor, self._source))
            self._watch("floor get", self._floor_get, cold=True)
            self._watch("get", lambda: self._get(grid), cold=True)
            self._watch("get again", lambda: self._get(grid))
            if self._naive:
                self._watch("naive get", self._naive_get, cold=True)
            self._compare(grid)
            grid.remove("/bench", now=True)

    def figures(self) -> dict[str, Any]:
        found = {name: throughput(uses, self._size) for name, uses in self._uses.items()}
        ratios = {
            f"{name} / {other}": spread(
                [
                    mine.seconds / its.seconds
                    for mine, its in zip(self._uses[name], self._uses[other], strict=True)
                ]
            )
            for name, other in RATIOS
            if name in self._uses and other in self._uses
        }
        first = {name: spread(values) for name, values in self._first_bytes.items()}
        return {"work": found, "ratios_of_time": ratios, "first_byte_seconds": first}

    def _watch(self, name: str, work: Any, *, cold: bool = False) -> None:
        if cold:
            drop_caches(self._local.folder)
            drop_caches(self._source.parent)
            with open(self._source, "rb") as file:  # keep the source file cached
                while file.read(MIB):
                    pass
        time.sleep(SETTLE_SECONDS)
        with ResourceMeter(pids_of(self._local) | self._floor.pids) as watch:
            first = work()
        self._uses.setdefault(name, []).append(watch.use)
        print_progress(f"{name}: {self._size / MIB / watch.use.seconds:.0f} MiB/s")
        if isinstance(first, float):
            self._first_bytes.setdefault(name, []).append(first)

    def _floor_get(self) -> float:
        return plain.floor_get(self._floor, self._size)

    def _naive_get(self) -> float:
        return plain.naive_get(self._floor, self._size)

    def _get(self, grid: filegrid.Grid) -> float:
        sink = _Sink()
        grid.get("/bench", sink)  # type: ignore[arg-type]  # only write() is called
        assert sink.size == self._size
        return sink.first_at - sink.made_at

    def _compare(self, grid: filegrid.Grid) -> None:
        with open(self._source, "rb") as source, grid.open("/bench", "rb") as copy:
            while piece := source.read(16 * MIB):
                assert copy.read(16 * MIB) == piece, "the grid returned different data"


RATIOS = (
    ("put", "floor put"),
    ("get", "floor get"),
    ("naive put", "put"),
    ("naive get", "get"),
)


class _Sink:
    """A file-like object that counts and discards the bytes written to it."""

    def __init__(self) -> None:
        self.size = 0
        self.made_at = time.perf_counter()
        self.first_at = 0.0

    def write(self, data: memoryview) -> int:
        self.first_at = self.first_at or time.perf_counter()
        self.size += len(data)
        return len(data)


if __name__ == "__main__":
    main()
