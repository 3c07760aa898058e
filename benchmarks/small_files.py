"""Measure writes and reads of small files and whole folders against baselines of the same run.

    python -m benchmarks.small_files [--files N] [--runs 5] [--folders] [--sync-ms N] [--json FILE]

The benchmark starts a grid with three chunk servers. One client transfers 4 KiB files with three
replicas, with 1 and with 64 in flight. One baseline writes and syncs the same bytes sequentially in
three folders on the same disk. The other performs only the network and disk steps of an unbatched
file (benchmarks/steps.py).

--folders also runs `put -r`, `get -r` and `rm -r` on this Python's standard library, and compares
them with `cp -r` to three folders with an fsync of each file. --sync-ms adds a delay to every fsync
and fdatasync of the nodes and the baselines, to emulate a slower disk. SQLite's syncs are not
delayed, because no request waits for them.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from twisted.internet.defer import Deferred

import filegrid
from benchmarks.measuring import (
    ResourceMeter,
    ResourceUsage,
    latencies_ms,
    local_grid,
    pids_of,
    report,
)
from benchmarks.steps import Walk, steps
from filegrid.client.grid import GridClient
from filegrid.deploy.local_grid import LocalGrid
from filegrid.monitoring.statistics import spread

FILE_BYTES = 4096
REPLICAS = 3

SLICES = 5
"""The number of interleaved slices of each workload. The speed of a shared machine changes within
seconds, so the workloads that are compared must alternate.
"""

ONE_AT_A_TIME_SHARE = 8
"""The divisor of the file count for runs with one request in flight, which are much slower."""

Operation = Callable[[int], Coroutine[Deferred[Any], Any, object]]
Figures = dict[str, list[float]]


async def many(operation: Operation, count: int, in_flight: int) -> list[float]:
    """Run the operation `count` times, and return the latency of each call in seconds."""
    numbers = iter(range(count))
    took = []

    async def work() -> None:
        for number in numbers:
            begun = time.perf_counter()
            await operation(number)
            took.append(time.perf_counter() - begun)

    workers = [Deferred.fromCoroutine(work()) for _ in range(in_flight)]
    for worker in workers:
        await worker
    return took


def measure(
    grid: filegrid.Grid, pids: dict[str, int], work: Operation, count: int, in_flight: int
) -> dict[str, float]:
    return in_turn(grid, pids, {"": work}, count, in_flight, slices=1)[""]


def in_turn(
    grid: filegrid.Grid,
    pids: dict[str, int],
    works: Mapping[str, Operation],
    count: int,
    in_flight: int,
    *,
    slices: int = SLICES,
) -> dict[str, dict[str, float]]:
    """Run each workload `count` times in interleaved slices, and return the results of each."""
    took: dict[str, list[float]] = {name: [] for name in works}
    uses: dict[str, list[ResourceUsage]] = {name: [] for name in works}
    each = count // slices
    for start in range(0, each * slices, each):
        for name, work in works.items():

            def later(
                number: int, work: Operation = work, start: int = start
            ) -> Coroutine[Deferred[Any], Any, object]:
                return work(start + number)

            with ResourceMeter(pids) as watch:
                took[name] += grid.runner.run(partial(many, later, each, in_flight))
            uses[name].append(watch.use)
    return {
        name: {
            "files_per_second": len(took[name]) / sum(use.seconds for use in uses[name]),
            "cpu_ms_per_file": sum(one.all_cpu_seconds for one in uses[name])
            / len(took[name])
            * 1000,
            "peak_mib": max(use.most_mib for use in uses[name]),
            **latencies_ms(took[name]),
        }
        for name in works
    }


def one_run(
    grid: filegrid.Grid, pids: dict[str, int], run: int, files: int
) -> dict[str, dict[str, float]]:
    data, found = os.urandom(FILE_BYTES), {}
    client: GridClient = grid.client
    for in_flight in (1, 64):
        count = files if in_flight > 1 else files // ONE_AT_A_TIME_SHARE
        folder = f"/{run}-{in_flight}"
        grid.mkdir(folder)

        async def write(number: int, folder: str = folder) -> None:
            await client.write_bytes(f"{folder}/{number}", data)

        async def read(number: int, folder: str = folder) -> None:
            if await client.read_bytes(f"{folder}/{number}") != data:
                raise AssertionError("the grid returned different data")

        async def create(number: int, folder: str = folder) -> None:
            await client.write_bytes(f"{folder}/empty-{number}", b"")

        async def stat(number: int, folder: str = folder) -> None:
            await client.stat(f"{folder}/{number}")

        works = {"create": create, "write": write, "stat": stat, "read": read}
        for name, figures in in_turn(grid, pids, works, count, in_flight).items():
            found[f"{name}, {in_flight} in flight"] = figures
        for name, bare in (("write", "create"), ("read", "stat")):
            speeds = [
                found[f"{one}, {in_flight} in flight"]["files_per_second"] for one in (bare, name)
            ]
            found[f"{name} against {bare}, {in_flight} in flight"] = {
                "times": speeds[0] / speeds[1]
            }
    return found


def bare_steps(
    grid: filegrid.Grid, pids: dict[str, int], walk: Walk, files: int
) -> dict[str, dict[str, float]]:
    count = files // ONE_AT_A_TIME_SHARE
    return {
        f"bare steps of a {name}, 1 in flight": measure(grid, pids, work, count, 1)
        for name, work in (("write", walk.write), ("read", walk.read))
    }


SLOW_SYNCS = """
import os, time

def slowed(sync, is_sync=lambda *_: True):
    def later(*arguments):
        result = sync(*arguments)
        if is_sync(*arguments):
            time.sleep({seconds})
        return result
    return later

os.fsync, os.fdatasync = slowed(os.fsync), slowed(os.fdatasync)
os.pwritev = slowed(os.pwritev, lambda fd, pieces, offset, flags=0: flags & os.RWF_DSYNC)
"""


@contextmanager
def slow_syncs(milliseconds: float) -> Iterator[None]:
    """Add a delay to every sync in this process and in the processes that it starts."""
    if not milliseconds:
        yield
        return
    code = SLOW_SYNCS.format(seconds=milliseconds / 1000)
    with (
        tempfile.TemporaryDirectory() as folder,
        mock.patch.multiple(os, fsync=os.fsync, fdatasync=os.fdatasync, pwritev=os.pwritev),
        mock.patch.dict(os.environ, PYTHONPATH=folder),
    ):
        (Path(folder) / "sitecustomize.py").write_text(code)  # Python runs it at startup
        exec(compile(code, "sitecustomize", "exec"), {})
        yield


def write_synced(path: Path, data: bytes) -> None:
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
    os.write(fd, data)
    os.fsync(fd)
    os.close(fd)


def floor(folder: Path, files: int) -> dict[str, float]:
    data = os.urandom(FILE_BYTES)
    with tempfile.TemporaryDirectory(dir=folder) as temporary:
        for replica in range(REPLICAS):
            (Path(temporary) / str(replica)).mkdir()
        begun = time.perf_counter()
        for number in range(files):
            for replica in range(REPLICAS):
                write_synced(Path(temporary) / str(replica) / str(number), data)
        return {"files_per_second": files / (time.perf_counter() - begun)}


def library(folder: Path) -> Path:
    """Copy the standard library's sources, without compiled files or installed packages."""
    left_out = shutil.ignore_patterns("__pycache__", "site-packages", "*.so", "*.a")
    source = Path(sysconfig.get_path("stdlib"))
    return Path(shutil.copytree(source, folder / "library", ignore=left_out))


def copy_synced(source: Path, target: Path) -> int:
    """Copy `source` to three folders, syncing each file, and return the number of files."""
    count = 0
    for replica in range(REPLICAS):
        for path in sorted(source.rglob("*")):
            copy = target / str(replica) / path.relative_to(source)
            if path.is_dir():
                copy.mkdir(parents=True)
            else:
                copy.parent.mkdir(parents=True, exist_ok=True)
                write_synced(copy, path.read_bytes())
                count += 1
    return count // REPLICAS


def folders(local: LocalGrid, source: Path, run: int) -> dict[str, dict[str, float]]:
    target = source.parent / "copies"
    begun = time.perf_counter()
    count = copy_synced(source, target)
    found = {"cp -r, each file synced": {"files_per_second": count / (time.perf_counter() - begun)}}
    shutil.rmtree(target)
    command = [str(Path(sys.executable).with_name("filegrid"))]
    for words in (
        ["put", "-r", str(source), f"/library-{run}"],
        ["get", "-r", f"/library-{run}", str(target)],
        ["rm", "-r", "--now", f"/library-{run}"],
    ):
        begun = time.perf_counter()
        subprocess.run([*command, *words, "--grid", str(local.grid_file)], check=True)
        found[f"{words[0]} -r"] = {"files_per_second": count / (time.perf_counter() - begun)}
    shutil.rmtree(target)
    return found


def _papers(local: LocalGrid) -> tuple[Path, Path]:
    return local.folder / "certificates" / "chunk-1.pem", local.folder / "ca" / "ca.pem"


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--files", type=int, default=4000)
    arguments.add_argument("--runs", type=int, default=5)
    arguments.add_argument("--folders", action="store_true")
    arguments.add_argument("--sync-ms", type=float, default=0.0)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    results: dict[str, Figures] = {}
    with (
        slow_syncs(options.sync_ms),
        local_grid(chunk_servers=REPLICAS) as local,
        tempfile.TemporaryDirectory() as temporary,
        filegrid.connect(str(local.grid_file)) as grid,
        steps(_papers(local), Path(temporary)) as bare,
    ):
        walk = grid.runner.run(partial(bare.connect, grid.client.access.runtime))
        source = library(Path(temporary)) if options.folders else None
        for run in range(options.runs):
            found = {"floor": floor(Path(temporary), options.files // ONE_AT_A_TIME_SHARE)}
            found |= bare_steps(grid, bare.pids, walk, options.files)
            found |= one_run(grid, pids_of(local), run, options.files)
            if source is not None:
                found |= folders(local, source, run)
            for name, figures in found.items():
                for figure, value in figures.items():
                    results.setdefault(name, {}).setdefault(figure, []).append(value)
    report(
        {
            name: {figure: spread(values) for figure, values in figures.items()}
            for name, figures in results.items()
        },
        options.json,
    )


if __name__ == "__main__":
    main()
