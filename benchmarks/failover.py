"""Measure how long clients wait when the leader is killed or hands over, with real processes.

    python -m benchmarks.failover [--failovers 20] [--handovers 10] [--clients 8] [--json FILE]

Clients create empty files in a temporary grid, at first undisturbed. The benchmark then repeatedly
kills the leader with SIGKILL, records the longest pause of any client each time, and prints the
median and the worst. It does the same for planned handovers, and finally verifies that every
acknowledged file exists. The run is bounded in time and removes its grid.
"""

from __future__ import annotations

import argparse
import threading
import time
from pathlib import Path
from typing import Any

import filegrid
from benchmarks.measuring import ResourceMeter, latencies_ms, local_grid, pids_of, report
from filegrid.deploy.local_grid import LocalGrid
from filegrid.monitoring.statistics import rounded, spread

SETTLE_SECONDS = 3.0
WATCH_SECONDS = 5.0


class Load:
    """Clients that create files continuously and record when each was acknowledged."""

    def __init__(self, config: Path, clients: int) -> None:
        self._stop = threading.Event()
        self._lock = threading.Lock()
        self.names: list[str] = []
        self.gaps: list[tuple[float, float]] = []  # end time and latency of each create
        self.errors: list[str] = []
        self._threads = [
            threading.Thread(target=self._run, args=(config, number)) for number in range(clients)
        ]

    def start(self) -> None:
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def since(self, begun: float) -> list[float]:
        """Return the latencies of the creates that have ended since `begun`."""
        with self._lock:
            return [gap for ended, gap in self.gaps if ended >= begun]

    def worst_since(self, begun: float) -> float:
        return max(self.since(begun), default=0.0)

    def _run(self, config: Path, number: int) -> None:
        with filegrid.connect(str(config)) as grid:
            count = 0
            while not self._stop.is_set():
                name, begun = f"/{number}-{count}", time.monotonic()
                try:
                    grid.write_bytes(name, b"")
                except filegrid.GridError as error:
                    self.errors.append(f"{name}: {error}")
                    return
                ended = time.monotonic()
                with self._lock:
                    self.names.append(name)
                    self.gaps.append((ended, ended - begun))
                count += 1


def leader_of(grid: filegrid.Grid) -> str:
    while not (leader := grid.status()["leader"]):
        time.sleep(0.1)
    return str(leader)


def undisturbed(local: LocalGrid, load: Load) -> dict[str, float]:
    begun = time.monotonic()
    with ResourceMeter(pids_of(local)) as watch:
        time.sleep(WATCH_SECONDS)
    took = load.since(begun)
    return {
        "creates_per_second": rounded(len(took) / watch.use.seconds),
        "cpu_ms_per_create": rounded(1000 * watch.use.all_cpu_seconds / len(took)),
        "peak_mib": watch.use.most_mib,
        **latencies_ms(took),
    }


def measure(local: LocalGrid, options: argparse.Namespace) -> dict[str, Any]:
    load = Load(local.grid_file, options.clients)
    load.start()
    pauses, handovers = [], []
    with (
        filegrid.connect(str(local.grid_file)) as grid,
        filegrid.connect(str(local.operator_file)) as operator,
    ):
        time.sleep(SETTLE_SECONDS)
        quiet = undisturbed(local, load)
        for _ in range(options.failovers):
            victim, begun = leader_of(grid), time.monotonic()
            local.kill(victim)
            time.sleep(WATCH_SECONDS)
            pauses.append(load.worst_since(begun))
            local.start(victim)
            time.sleep(SETTLE_SECONDS)
        for _ in range(options.handovers):
            heads = [head["name"] for head in grid.status()["heads"]]
            target = next(name for name in heads if name != leader_of(grid))
            begun = time.monotonic()
            operator.hand_over(target)
            time.sleep(SETTLE_SECONDS)
            handovers.append(load.worst_since(begun))
        load.stop()
        found = {entry.path for entry in grid.listdir("/")}
    return {
        "clients": options.clients,
        "undisturbed": quiet,
        "creates": len(load.names),
        "creates_lost": len([name for name in load.names if name not in found]),
        "errors": load.errors,
        "failover_seconds": spread(pauses) if pauses else {},
        "handover_seconds": spread(handovers) if handovers else {},
    }


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--failovers", type=int, default=20)
    arguments.add_argument("--handovers", type=int, default=10)
    arguments.add_argument("--clients", type=int, default=8)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    with local_grid(chunk_servers=3) as local:
        report(measure(local, options), options.json)


if __name__ == "__main__":
    main()
