"""Process metrics, under the standard names of the Prometheus client libraries."""

from __future__ import annotations

import resource
from collections.abc import Iterator

import psutil

from filegrid.monitoring.exposition import Family, sample


def process_metrics() -> Iterator[Family]:
    """Yield the CPU, memory, file descriptor and start time metrics of this process."""
    process = psutil.Process()
    with process.oneshot():
        times = process.cpu_times()
        memory_bytes = process.memory_info().rss
        started_at = process.create_time()
    yield sample(
        "process_cpu_seconds_total",
        "User and system CPU time.",
        times.user + times.system,
        "counter",
    )
    yield sample("process_resident_memory_bytes", "Memory.", memory_bytes)
    yield sample("process_open_fds", "Number of open file descriptors.", process.num_fds())
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    yield sample("process_max_fds", "Limit on open file descriptors.", limit)
    yield sample("process_start_time_seconds", "Start time of the process.", started_at)
