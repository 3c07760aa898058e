"""Measure the cost of tickets for small reads, by alternating runs with and without a grant.

    python -m benchmarks.tickets [--reads 1000] [--runs 5] [--base-port N] [--json FILE]

The benchmark reports the CPU time of all processes per read in two cases. In a 64 KiB read of an
open file over TLS, only the chunk server checks the ticket. In a read of a whole 4 KiB file, the
head also checks permissions and issues the ticket. Issuing and checking a ticket are also timed in
isolation.
"""

from __future__ import annotations

import argparse
import os
import time
import timeit
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred

import filegrid
from benchmarks.measuring import ResourceMeter, local_grid, pids_of, print_progress, report, spreads
from benchmarks.random_reads import without_short_circuit
from filegrid.auth.tickets import SECRET_BYTES, TicketKeyring
from filegrid.client.grid import GridClient
from filegrid.deploy.local_grid import LocalGrid
from filegrid.model import BLOCK_BYTES
from filegrid.monitoring.statistics import rounded

LARGE_BYTES = 32 * 1024 * 1024
SMALL_BYTES = 4096

SETTLING_SECONDS = 3.0
"""The wait for a heartbeat to notify chunk servers of the first grant or the removal of the
last.
"""

Reading = Callable[[GridClient, int], Coroutine[Deferred[Any], Any, None]]


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--reads", type=int, default=1000)
    arguments.add_argument("--runs", type=int, default=5)
    arguments.add_argument("--base-port", type=int)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    found: dict[str, list[dict[str, float]]] = {"nothing granted": [], "with a grant": []}
    with (
        local_grid(chunk_servers=3, base_port=options.base_port) as local,
        filegrid.connect(local.operator_file) as operator,
        filegrid.connect(local.grid_file) as grid,
        without_short_circuit(grid, local.grid_file) as client,
    ):
        time.sleep(SETTLING_SECONDS)
        grid.write_bytes("/large", os.urandom(LARGE_BYTES))
        grid.write_bytes("/small", os.urandom(SMALL_BYTES))
        for turn in range(options.runs):
            for name, figures in found.items():
                if name == "with a grant":
                    operator.grant("*", "read", "/")
                time.sleep(SETTLING_SECONDS)
                figures.append(
                    {
                        f"{kind}_cpu_ms": _cpu_ms(local, grid, partial(reading, client), options)
                        for kind, reading in (("open_64_kib", _parts), ("whole_4_kib", _wholes))
                    }
                )
                if name == "with a grant":
                    operator.revoke_grant("*", "/")
            print_progress(f"run {turn + 1} of {options.runs}")
    figures = {name: spreads(runs) for name, runs in found.items()}
    report({"reads": options.reads, **figures, "ticket": _alone_us()}, options.json)


def _alone_us() -> dict[str, float]:
    """Return the microseconds to issue and to check one ticket."""
    keys = TicketKeyring(period=1, newest=1, secrets=(os.urandom(SECRET_BYTES),))
    chunk_id = os.urandom(16)
    ticket = keys.maker("client")(chunk_id)
    work = {
        "make_us": lambda: keys.maker("client")(chunk_id),
        "check_us": lambda: keys.check(ticket, chunk_id, "client"),
    }
    return {
        name: rounded(1e6 * min(timeit.repeat(one, number=10_000, repeat=5)) / 10_000)
        for name, one in work.items()
    }


def _cpu_ms(
    local: LocalGrid,
    grid: filegrid.Grid,
    read: Callable[[int], Coroutine[Deferred[Any], Any, None]],
    options: argparse.Namespace,
) -> float:
    grid.runner.run(lambda: read(options.reads // 10))  # warm up connections and digests
    with ResourceMeter(pids_of(local)) as watch:
        grid.runner.run(lambda: read(options.reads))
    return 1000 * watch.use.all_cpu_seconds / options.reads


async def _parts(client: GridClient, reads: int) -> None:
    content = await client.open_read("/large")
    for number in range(reads):
        await content.pread(number * BLOCK_BYTES % LARGE_BYTES, BLOCK_BYTES)


async def _wholes(client: GridClient, reads: int) -> None:
    for _ in range(reads):
        await client.read_bytes("/small")


if __name__ == "__main__":
    main()
