"""Shared benchmark tools: temporary grids, CPU and memory measurement, and JSON reports.

A benchmark starts a grid (:func:`local_grid`), measures each workload several times
(:class:`ResourceMeter`), and passes the results to :func:`report`.
"""

from __future__ import annotations

import json
import os
import platform
import signal
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any

from filegrid.cli.commands.local_grid import readiness
from filegrid.deploy.local_grid import LocalGrid
from filegrid.deploy.local_home import Shape
from filegrid.monitoring.statistics import Figures, percentiles, rounded, spread

MIB = 1024 * 1024
GIB = 1024 * MIB

_TICKS = os.sysconf("SC_CLK_TCK")


@contextmanager
def local_grid(
    *,
    folder: Path | None = None,
    heads: int = 3,
    chunk_servers: int = 5,
    racks: int = 3,
    settings: Mapping[str, str] | None = None,
    base_port: int | None = None,
) -> Iterator[LocalGrid]:
    """Start a temporary grid that is ready for writes, and stop and remove it on exit.

    :param folder: the parent of the temporary folder, which selects the disk to measure.
    :param base_port: the first of the nodes' consecutive ports; by default, any free ports.
    """
    signal.signal(signal.SIGTERM, _leave)
    with tempfile.TemporaryDirectory(dir=folder) as temporary:
        local = LocalGrid(Path(temporary) / "grid")
        shape = Shape(
            heads=heads,
            chunk_servers=chunk_servers,
            racks=racks,
            settings=dict(settings or {}),
            base_port=base_port,
        )
        local.make(shape)
        try:
            local.start(*local.nodes)
            local.wait_ready(readiness(local))
            match_priority(pids_of(local).values())
            yield local
        finally:
            local.down()


def match_priority(pids: Iterable[int]) -> None:
    """Give the grid's processes the same scheduling weight as this process.

    Each node has its own session, and Linux divides CPU time between sessions. On a busy machine a
    baseline that runs in this session would otherwise have an advantage.
    """
    own = Path("/proc/self/autogroup")
    with suppress(OSError):  # the kernel has no autogroups
        rank = own.read_text().rpartition("nice")[2].strip()
        for pid in pids:
            Path(f"/proc/{pid}/autogroup").write_text(rank)


def _leave(number: int, frame: object) -> None:
    """Exit on SIGTERM, so that a benchmark stopped by `timeout` also stops its grid."""
    raise SystemExit(128 + number)


def pids_of(local: LocalGrid) -> dict[str, int]:
    """Return the process IDs of a grid's running nodes, keyed by node name."""
    return {node: pid for node in local.nodes if (pid := local.pid(node)) is not None}


@dataclass(frozen=True, slots=True, kw_only=True)
class ResourceUsage:
    """The resources that a workload used.

    :ivar cpu_seconds: the CPU time, keyed by process name.
    :ivar peak_mib: the peak resident memory, keyed by process name.
    """

    seconds: float
    cpu_seconds: dict[str, float]
    peak_mib: dict[str, float]

    @property
    def all_cpu_seconds(self) -> float:
        return sum(self.cpu_seconds.values())

    @property
    def most_mib(self) -> float:
        """The highest peak memory of any process."""
        return max(self.peak_mib.values())


class ResourceMeter:
    """A context manager that measures elapsed time and the CPU time and memory of processes.

    :param pids: processes to measure in addition to this one and its terminated children.
    :ivar use: the result, available after the block ends.
    """

    use: ResourceUsage

    def __init__(self, pids: Mapping[str, int] | None = None) -> None:
        self._pids = {"client": os.getpid(), **(pids or {})}

    def __enter__(self) -> ResourceMeter:
        for pid in self._pids.values():
            with suppress(OSError):
                Path(f"/proc/{pid}/clear_refs").write_text("5")  # reset the peak RSS
        self._cpu = self._read_cpu()
        self._begun = time.perf_counter()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        seconds = time.perf_counter() - self._begun
        now = self._read_cpu()
        self.use = ResourceUsage(
            seconds=seconds,
            cpu_seconds={name: now[name] - self._cpu.get(name, 0.0) for name in now},
            peak_mib={name: _peak_mib(pid) for name, pid in self._pids.items()},
        )

    def _read_cpu(self) -> dict[str, float]:
        read = {name: _cpu_seconds(pid) for name, pid in self._pids.items()}
        times = os.times()
        read["ended children"] = times.children_user + times.children_system
        return read


def _cpu_seconds(pid: int) -> float:
    """Return the CPU time of all threads of a process, including those that have exited."""
    with suppress(OSError):
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / _TICKS
    return 0.0


def _peak_mib(pid: int) -> float:
    with suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("VmHWM:"):
                return rounded(int(line.split()[1]) / 1024)
    return 0.0


def used_bytes(folder: Path) -> int:
    """Return the disk usage of the files below `folder`, which may change concurrently."""
    used = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):
            used += path.stat().st_blocks * 512 if path.is_file() else 0
    return used


def drop_caches(folder: Path) -> None:
    """Evict the files below `folder` from the page cache. They must already be synced."""
    for path in folder.rglob("*"):
        if path.is_file():
            with suppress(OSError), open(path, "rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def throughput(uses: Iterable[ResourceUsage], moved_bytes: int) -> dict[str, Any]:
    """Summarize the throughput, CPU time and memory of repeated runs of one transfer."""
    uses = list(uses)
    gibs = moved_bytes / GIB
    peaks = [(peak, name) for use in uses for name, peak in use.peak_mib.items()]
    return {
        "mib_per_second": spread([moved_bytes / MIB / use.seconds for use in uses]),
        "cpu_seconds_per_gib": spread([use.all_cpu_seconds / gibs for use in uses]),
        "cpu_seconds_per_gib_of": {
            name: rounded(sum(use.cpu_seconds[name] for use in uses) / len(uses) / gibs)
            for name in uses[0].cpu_seconds
            if sum(use.cpu_seconds[name] for use in uses) / len(uses) / gibs >= 0.01
        },
        "peak_mib": dict(zip(("of", "mib"), reversed(max(peaks)), strict=True)),
        "seconds": spread([use.seconds for use in uses]),
    }


def latencies_ms(seconds: Sequence[float]) -> Figures:
    """Return latency percentiles in milliseconds. `seconds` must not be empty."""
    return {f"{name}_ms": rounded(1000 * value) for name, value in percentiles(seconds).items()}


def spreads(runs: Sequence[Figures]) -> dict[str, Figures]:
    """Return the spread of each metric over all runs, which must have the same metrics."""
    return {figure: spread([one[figure] for one in runs]) for figure in runs[0]}


def is_fully_replicated(counts: Mapping[str, Any]) -> bool:
    """Return whether the chunk counts of a status show that every chunk is fully replicated."""
    return counts["healthy"] == counts["total"] and not counts["repairing"]


def print_progress(line: str) -> None:
    """Print a progress line to standard error, since standard output holds the report."""
    print(line, file=sys.stderr, flush=True)


def report(figures: Mapping[str, Any], file: Path | None) -> None:
    """Print the results and a description of the machine as JSON, and save them to `file`."""
    document = {
        "machine": f"{os.cpu_count()} cores, {platform.machine()}, Linux {platform.release()}",
        "python": platform.python_version(),
        **figures,
    }
    text = json.dumps(document, indent=2)
    print(text)
    if file is not None:
        file.write_text(text + "\n")
