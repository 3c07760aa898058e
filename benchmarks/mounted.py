"""Compare large reads and writes through a mount with the library, and time a large listing.

python -m benchmarks.mounted [--mib 256] [--names 10000] [--runs 5]
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import filegrid
from benchmarks.measuring import local_grid
from filegrid.client.blocking import Grid

READ_BYTES = 1024 * 1024


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--mib", type=int, default=256)
    arguments.add_argument("--names", type=int, default=10_000)
    arguments.add_argument("--runs", type=int, default=5)
    options = arguments.parse_args()
    with (
        local_grid() as local,
        filegrid.connect(local.folder / "grid.toml") as grid,
        tempfile.TemporaryDirectory() as temporary,
    ):
        source, folder = Path(temporary, "source"), Path(temporary, "grid")
        source.write_bytes(os.urandom(options.mib << 20))
        folder.mkdir()
        command = [
            str(Path(sys.executable).with_name("filegrid")),
            *("--grid", str(local.folder / "grid.toml")),
        ]
        subprocess.run([*command, "mount", str(folder)], check=True)
        try:
            for _ in range(options.runs):
                compare(grid, source, folder)
            names = Path(temporary, "names")
            names.mkdir()
            for number in range(options.names):
                (names / f"{number:08}").touch()
            subprocess.run([*command, "put", "-r", names, "/names"], check=True)
            for _ in range(options.runs):
                seconds = timed(lambda: listed(folder / "names"))
                print(f"ls -l of {options.names} names: {seconds:.2f} s")
        finally:
            subprocess.run([*command, "umount", str(folder)], check=True)


def compare(grid: Grid, source: Path, folder: Path) -> None:
    """Print the mount's write and read speed as a fraction of the library's."""
    put = timed(lambda: grid.put(source, "/file", overwrite=True))
    write = timed(lambda: subprocess.run(["cp", source, folder / "copy"], check=True))

    def get() -> None:
        with grid.open("/file") as file:
            while file.read(READ_BYTES):
                pass

    def read() -> None:
        with open(folder / "file", "rb", buffering=0) as file:
            while file.read(READ_BYTES):
                pass

    get()  # warm the page cache for both measurements
    library = timed(get)
    mounted = timed(read)
    (folder / "copy").unlink()
    print(f"written at {put / write:.2f}, read at {library / mounted:.2f} of the library's speed")


def listed(folder: Path) -> None:
    subprocess.run(["ls", "-l", folder], stdout=subprocess.DEVNULL, check=True)


def timed(work: Callable[[], object]) -> float:
    """Run `work` and return its duration in seconds."""
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


if __name__ == "__main__":
    main()
