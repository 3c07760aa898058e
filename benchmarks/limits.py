"""Profile each workload to show how much CPU time it takes and in which code.

    python -m benchmarks.limits [--files 4000] [--runs 3] [--json FILE]

Each workload runs in a grid of three heads and three chunk servers while Linux's `perf` samples all
processes. The CPU time gives an upper bound on throughput with all cores busy. The interpreter's
share of the samples gives that bound without Python.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import filegrid
from benchmarks.measuring import local_grid, pids_of, print_progress, report, spreads
from benchmarks.random_reads import without_short_circuit
from benchmarks.small_files import FILE_BYTES, ONE_AT_A_TIME_SHARE, Operation, measure
from filegrid.client.grid import GridClient
from filegrid.client.read.content import Content
from filegrid.client.tree import TransferReport, upload_folder
from filegrid.errors import GridError
from filegrid.model import BLOCK_BYTES
from filegrid.monitoring.statistics import Figures

PARTS = {
    "Python": r"(lib)?python3",
    "kernel": r"\[kernel",
    "TLS": r"_rust\.|libssl|libcrypto",
    "digests": r"blake3",
    "protobuf": r"_message\.",
    "SQLite": r"libsqlite|_sqlite",
    "memory": r"libc\.",
}
"""The components of a process, by library name. "memory" stands for copying and allocation."""

LARGE_BYTES = 128 * 1024 * 1024

UPLOADED_FILES = 1000
FILES_IN_FOLDER = 20

SAMPLES_PER_SECOND = 499

PERF_BEGINS_SECONDS = 0.5


@contextmanager
def samples(pids: dict[str, int], shares: Figures) -> Iterator[None]:
    """Profile these processes, and store each component's share of the samples in `shares`."""
    with tempfile.NamedTemporaryFile() as file:
        everybody = ",".join(str(pid) for pid in [os.getpid(), *pids.values()])
        command = ["perf", "record", "-q", "-F", str(SAMPLES_PER_SECOND), "-p", everybody]
        process = subprocess.Popen([*command, "-o", file.name])
        time.sleep(PERF_BEGINS_SECONDS)
        try:
            yield
        finally:
            process.send_signal(signal.SIGINT)
            process.wait()
        listing = ["perf", "report", "-i", file.name, "--stdio", "--sort", "dso", "-t", ";"]
        text = subprocess.run(listing, check=True, capture_output=True, text=True).stdout
    shares.update({f"percent_in_{part}": 0.0 for part in [*PARTS, "others"]})
    for percent, library in re.findall(r"^\s*([\d.]+)%\s*;(.*\S)", text, re.MULTILINE):
        of = next((part for part, name in PARTS.items() if re.match(name, library)), "others")
        shares[f"percent_in_{of}"] += float(percent)


def _ignored(size: int) -> None:
    """Discard a progress report."""


def _raised(error: GridError) -> None:
    raise error


def kinds(
    client: GridClient, distant: GridClient, source: Path, run: int, files: int
) -> dict[str, tuple[Operation, int, int]]:
    """Return the workloads in order, each as its operation, count and concurrency.

    :param source: a folder to upload.
    """
    small, large = os.urandom(FILE_BYTES), os.urandom(LARGE_BYTES)
    folder = f"/{run}"

    async def write(number: int) -> None:
        await client.write_bytes(f"{folder}/{number}", small, overwrite=True)

    async def read(number: int) -> None:
        await client.read_bytes(f"{folder}/{number}")

    async def create(number: int) -> None:
        await client.write_bytes(f"{folder}/{number}-empty", b"")

    async def rename(number: int) -> None:
        await client.rename(f"{folder}/{number}-empty", f"{folder}/{number}-moved")

    async def remove(number: int) -> None:
        await client.remove(f"{folder}/{number}-moved")

    async def put(number: int) -> None:
        await client.write_bytes(f"{folder}/large", large, overwrite=True)

    async def list_all(number: int) -> None:
        """List the folder that holds all files created so far."""
        assert [one async for one in client.listdir(folder)]

    async def upload(number: int) -> None:
        report = TransferReport(expected=_ignored, moved=_ignored, failed=_raised)
        await upload_folder(
            client,
            source,
            f"{folder}/{number}-all",
            replication=None,
            overwrite=False,
            report=report,
        )

    def reader(reading: GridClient) -> Operation:
        opened: list[Content] = []

        async def read_block(number: int) -> None:
            content = opened[0] if opened else await reading.open_read(f"{folder}/large")
            opened[:] = [content]
            offset = reading.access.runtime.random.randrange(LARGE_BYTES - BLOCK_BYTES)
            await content.pread(offset, BLOCK_BYTES)

        return read_block

    few = files // ONE_AT_A_TIME_SHARE
    return {
        "4 KiB written": (write, files, 64),
        "4 KiB read": (read, files, 64),
        "an empty file made": (create, files, 64),
        "a folder listed": (list_all, 8, 1),
        "renamed": (rename, files, 64),
        "removed": (remove, files, 64),
        "4 KiB written alone": (write, few, 1),
        "4 KiB read alone": (read, few, 1),
        f"{UPLOADED_FILES} of 4 KiB uploaded": (upload, 4, 1),
        "128 MiB written": (put, 8, 2),
        "64 KiB read at random, over TLS": (reader(distant), few, 1),
        "64 KiB read at random, short-circuit": (reader(client), few, 1),
    }


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--files", type=int, default=4000)
    arguments.add_argument("--runs", type=int, default=3)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    if shutil.which("perf") is None:
        sys.exit("perf is not installed; on Debian, install the package linux-perf")
    found: dict[str, list[Figures]] = {}
    with (
        local_grid(chunk_servers=3) as local,
        filegrid.connect(str(local.grid_file)) as grid,
        without_short_circuit(grid, local.grid_file) as distant,
        tempfile.TemporaryDirectory() as scratch,
    ):
        for number in range(UPLOADED_FILES):
            file = Path(scratch) / str(number // FILES_IN_FOLDER) / str(number)
            file.parent.mkdir(exist_ok=True)
            file.write_bytes(os.urandom(FILE_BYTES))
        pids = pids_of(local)
        for run in range(options.runs):
            grid.mkdir(f"/{run}")
            works = kinds(grid.client, distant, Path(scratch), run, options.files)
            for name, (work, count, in_flight) in works.items():
                shares: Figures = {}
                with samples(pids, shares):
                    measured = measure(grid, pids, work, count, in_flight)
                most = 1000 * (os.cpu_count() or 1) / measured["cpu_ms_per_file"]
                figures = {
                    "a_second": measured["files_per_second"],
                    "cpu_ms": measured["cpu_ms_per_file"],
                    "most_a_second": most,
                    "most_without_python": most / (1 - shares["percent_in_Python"] / 100),
                    **shares,
                }
                found.setdefault(name, []).append(figures)
                print_progress(f"run {run + 1} of {options.runs}: {name}")
    report({name: spreads(runs) for name, runs in found.items()}, options.json)


if __name__ == "__main__":
    main()
