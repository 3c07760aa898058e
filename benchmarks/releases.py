"""Compare `put -r` of many small files between this installation and others.

    python -m benchmarks.releases [--files 8000] [--runs 5] [--json FILE] [OTHER/bin/filegrid ...]

Each installation starts a new grid with its own command for each run. The benchmark measures the
time until `put -r` ends, the time until all replicas are on chunk servers, and the peak memory and
disk use of a head. The files have 1 to 5,600 bytes, with a hundred in each folder.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.measuring import (
    MIB,
    ResourceMeter,
    is_fully_replicated,
    print_progress,
    report,
    spreads,
    used_bytes,
)

MAX_FILE_BYTES = 5600
IN_A_FOLDER = 100
REPLICAS = 3

LOOK_SECONDS = 0.5
SETTLE_SECONDS = 300.0
"""The timeout for flushing all files after `put -r` has ended."""


def make_files(folder: Path, count: int) -> None:
    rng = random.Random(1)
    for number in range(count):
        path = folder / str(number // IN_A_FOLDER) / str(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(rng.randbytes(rng.randint(1, MAX_FILE_BYTES)))
    os.sync()


@contextmanager
def disks_watched(folders: list[Path]) -> Iterator[list[float]]:
    """Periodically sample the disk usage of each folder, in MiB."""
    seen, over = [0.0], threading.Event()

    def look() -> None:
        while not over.wait(LOOK_SECONDS):
            seen.extend(used_bytes(folder) / MIB for folder in folders)

    looking = threading.Thread(target=look)
    looking.start()
    try:
        yield seen
    finally:
        over.set()
        looking.join()


def one_run(command: Path, source: Path, files: int) -> dict[str, float]:
    def filegrid(*words: str | Path) -> bytes:
        # Run in another folder, so that the command imports nothing from this checkout.
        return subprocess.check_output([command, *words], cwd=source.parent)

    with tempfile.TemporaryDirectory(dir=source.parent) as temporary:
        home = Path(temporary) / "grid"
        grid = "--grid", home / "grid.toml"
        try:
            filegrid("up", "--home", home)
            pids = {one.stem: int(one.read_text()) for one in home.glob("run/*.pid")}
            with disks_watched([*home.glob("nodes/head-*")]) as disks, ResourceMeter(pids) as watch:
                begun = time.perf_counter()
                filegrid("put", "-r", source, "/files", *grid)
                put_at = time.perf_counter()
                while True:
                    # Count replicas on the servers, because the chunk total includes unflushed
                    # inline data.
                    status = json.loads(filegrid("status", "--json", *grid))
                    held = sum(one["chunks"] for one in status["chunk_servers"])
                    if held >= REPLICAS * files and is_fully_replicated(status["chunks"]):
                        break
                    if time.perf_counter() > put_at + SETTLE_SECONDS:
                        raise TimeoutError(f"{files} files have only {held} replicas")
                    time.sleep(LOOK_SECONDS)
        finally:
            filegrid("down", "--home", home)
    use = watch.use
    return {
        "put_seconds": put_at - begun,
        "settled_seconds": use.seconds,
        "grid_cpu_seconds": sum(use.cpu_seconds[name] for name in pids),
        "head_memory_mib": max(use.peak_mib[name] for name in pids if name.startswith("head-")),
        "head_disk_mib": max(disks),
    }


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("others", nargs="*", type=Path)
    arguments.add_argument("--files", type=int, default=8000)
    arguments.add_argument("--runs", type=int, default=5)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    commands = [Path(sys.executable).with_name("filegrid"), *map(Path.absolute, options.others)]
    runs: dict[Path, list[dict[str, float]]] = {command: [] for command in commands}
    with tempfile.TemporaryDirectory() as temporary:
        source = Path(temporary) / "files"
        make_files(source, options.files)
        for _ in range(options.runs):
            for command, found in runs.items():
                found.append(one_run(command, source, options.files))
                print_progress(f"{command}: {found[-1]['put_seconds']:.1f} s")
    report({str(command): spreads(found) for command, found in runs.items()}, options.json)


if __name__ == "__main__":
    main()
