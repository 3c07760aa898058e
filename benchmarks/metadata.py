"""Measure creates, stats, renames, listings and removes against a bare TLS echo.

    python -m benchmarks.metadata [--runs 5] [--files 8000] [--in-flight 64] [--clients 1]
                                  [--heads 3] [--json FILE]

The benchmark starts a temporary grid with three heads and one or more client processes on this
machine. Each run creates, stats, renames, lists and removes empty files. The baseline is a TLS echo
of protobuf messages with the same concurrency. The report gives medians and spreads over all runs,
the ratio to the same run's echo, latencies, each role's CPU microseconds per operation, and the
peak memory. The run is bounded in time and removes its grid.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

import filegrid
from benchmarks.measuring import (
    ResourceMeter,
    ResourceUsage,
    latencies_ms,
    local_grid,
    pids_of,
    print_progress,
    report,
)
from filegrid.deploy.local_grid import LocalGrid
from filegrid.monitoring.statistics import spread

VERBS = ("create", "stat", "rename", "list", "remove")
STATS_PER_FILE = 3
LISTINGS = 3
ECHOES = 60_000


class Process:
    """A worker subprocess."""

    def __init__(self, config: Path) -> None:
        worker = Path(__file__).with_name("metadata_worker.py")
        self._process = subprocess.Popen(
            [sys.executable, str(worker), str(config)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    @property
    def pid(self) -> int:
        return self._process.pid

    def tell(self, **task: Any) -> None:
        assert self._process.stdin is not None
        print(json.dumps(task), file=self._process.stdin, flush=True)

    def hear(self) -> dict[str, Any]:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        answer: dict[str, Any] = json.loads(line) if line else {"error": "the worker exited"}
        if "error" in answer:
            raise SystemExit(answer["error"])
        return answer

    def ask(self, **task: Any) -> dict[str, Any]:
        self.tell(**task)
        return self.hear()

    def end(self) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()


class Bench:
    def __init__(self, local: LocalGrid, options: argparse.Namespace) -> None:
        self._local = local
        self._options = options
        self._clients = [Process(local.grid_file) for _ in range(options.clients)]
        self._echo = Process(local.grid_file)
        self.epochs: set[int] = set()
        self.rates: defaultdict[str, list[float]] = defaultdict(list)
        self.ratios: defaultdict[str, list[float]] = defaultdict(list)
        self.seconds: defaultdict[str, list[float]] = defaultdict(list)
        self.cpu: defaultdict[str, defaultdict[str, list[float]]] = defaultdict(
            lambda: defaultdict(list)
        )
        self.peak_mib = 0.0

    def end(self) -> None:
        for process in [*self._clients, self._echo]:
            process.end()

    def run(self) -> None:
        for client in self._clients:
            client.ask(verb="connect")
        settings = self._local.folder / "etc" / "head-1.toml"
        self._port = self._echo.ask(verb="echo_serve", settings=str(settings))["port"]
        for number in range(-1, self._options.runs):  # the first run is a warm-up
            found = self._one_run(number)
            if number >= 0:
                for verb, rate in found.items():
                    self.rates[verb].append(rate)
                    self.ratios[verb].append(rate / found["echo"])

    def _one_run(self, number: int) -> dict[str, float]:
        folder = f"/bench/run-{number}"
        self._clients[0].ask(verb="mkdir", path=folder)
        rates = {verb: self._verb(verb, folder, number) for verb in VERBS}
        in_flight = self._options.in_flight
        echo = self._clients[0].ask(verb="echo", port=self._port, count=ECHOES, in_flight=in_flight)
        rates["echo"] = ECHOES / echo["seconds"]
        found = ", ".join(f"{verb} {rate:,.0f}/s" for verb, rate in rates.items())
        print_progress(f"run {number}: {found}")
        return rates

    def _verb(self, verb: str, folder: str, number: int) -> float:
        leader = self._leader()
        workers = {f"worker-{place}": client.pid for place, client in enumerate(self._clients)}
        with ResourceMeter(pids_of(self._local) | workers) as watch:
            count, seconds, latencies = self._work(verb, folder)
        if number >= 0:
            self.seconds[verb] += latencies
            self.peak_mib = max(self.peak_mib, watch.use.most_mib)
            for role, cpu_seconds in _by_role(watch.use, leader).items():
                self.cpu[verb][role].append(cpu_seconds / count * 1e6)
        return count / seconds

    def _work(self, verb: str, folder: str) -> tuple[int, float, list[float]]:
        """Run one workload, and return the operation count, the total seconds and the latencies."""
        if verb == "list":
            found = [self._clients[0].ask(verb="list", folder=folder) for _ in range(LISTINGS)]
            elapsed = sum(one["ended"] - one["begun"] for one in found)
            return sum(one["count"] for one in found), elapsed, []
        latencies: list[float] = []
        elapsed = 0.0
        for _ in range(STATS_PER_FILE if verb == "stat" else 1):
            found = self._all(verb, folder)
            elapsed += max(one["ended"] for one in found) - min(one["begun"] for one in found)
            latencies += [second for one in found for second in one["seconds"]]
        return len(latencies), elapsed, latencies

    def _all(self, verb: str, folder: str) -> list[dict[str, Any]]:
        each = self._options.files // len(self._clients)
        for place, client in enumerate(self._clients):
            client.tell(
                verb="run",
                what=verb,
                folder=folder,
                first=place * each,
                count=each,
                in_flight=self._options.in_flight // len(self._clients),
            )
        return [client.hear() for client in self._clients]

    def _leader(self) -> str:
        with filegrid.connect(str(self._local.grid_file)) as grid:
            status = grid.status()
        self.epochs.add(status["epoch"])
        return str(status["leader"])


def _by_role(use: ResourceUsage, leader: str) -> dict[str, float]:
    roles = {"worker": "client", "head": "standbys", "chunk": "others", "health": "others"}
    seconds = dict.fromkeys(("client", "leader", "standbys", "others"), 0.0)
    for name, cpu_seconds in use.cpu_seconds.items():
        role = "leader" if name == leader else roles.get(name.partition("-")[0])
        if role is not None:  # skip this process
            seconds[role] += cpu_seconds
    return seconds


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--runs", type=int, default=5)
    arguments.add_argument("--files", type=int, default=8000)
    arguments.add_argument("--in-flight", type=int, default=64)
    arguments.add_argument("--clients", type=int, default=1)
    arguments.add_argument("--heads", type=int, default=3)
    arguments.add_argument("--json", type=Path, help="also write the results to this file")
    options = arguments.parse_args()
    with local_grid(heads=options.heads, chunk_servers=3) as local:
        bench = Bench(local, options)
        try:
            bench.run()
        finally:
            bench.end()
        report(figures(bench, options), options.json)


def figures(bench: Bench, options: argparse.Namespace) -> dict[str, Any]:
    return {
        "heads": options.heads,
        "in_flight": options.in_flight,
        "clients": options.clients,
        "elections_meanwhile": len(bench.epochs) - 1,
        "peak_mib": bench.peak_mib,
        "per_second": {verb: spread(rates) for verb, rates in bench.rates.items()},
        "ratio_to_echo": {
            verb: spread(ratios) for verb, ratios in bench.ratios.items() if verb != "echo"
        },
        "latency": {verb: latencies_ms(found) for verb, found in bench.seconds.items() if found},
        "cpu_us_per_operation": {
            verb: {role: round(statistics.median(us), 1) for role, us in roles.items()}
            for verb, roles in bench.cpu.items()
        },
    }


if __name__ == "__main__":
    main()
