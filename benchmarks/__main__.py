"""Run the benchmarks behind docs/performance.md, one after another.

    python -m benchmarks FOLDER [NAME...]

Each benchmark's report is saved as FOLDER/NAME.json. Run this on an otherwise idle machine.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from pathlib import Path

SUITE = {
    "sequential": "--mib 1024 --runs 3 --no-naive",
    "small_files": "--files 4000 --runs 3",
    "metadata": "--files 8000 --runs 3",
    "random_reads": "--mib 256 --runs 3",
    "gateway": "--mib 256 --files 1000 --idle 100 --runs 3",
    "failover": "--failovers 5 --handovers 3",
    "healing": "--times 3",
}
"""The arguments of each benchmark."""


def main() -> None:
    parser = argparse.ArgumentParser(description="Run the benchmarks of docs/performance.md.")
    parser.add_argument("folder", type=Path, help="the folder for the reports")
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"any of {', '.join(SUITE)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - SUITE.keys():
        parser.error(f"unknown benchmark: {', '.join(sorted(unknown))}")
    arguments.folder.mkdir(parents=True, exist_ok=True)
    for name in arguments.names or SUITE:
        print(f"running {name}", file=sys.stderr)
        command = [sys.executable, "-m", f"benchmarks.{name}", *SUITE[name].split()]
        subprocess.run([*command, "--json", arguments.folder / f"{name}.json"], check=True)


if __name__ == "__main__":
    main()
