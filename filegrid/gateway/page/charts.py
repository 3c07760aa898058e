"""Compute the data points of the web page's throughput, latency and replication charts.

This module does no I/O. A point combines one grid status with the gateway's own measurements.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any, NamedTuple

from filegrid.monitoring.exposition import Family

LATENCY_QUANTILE = 0.95
"""The quantile that the request latency chart shows."""

Buckets = Mapping[float, float]
"""A cumulative histogram: request counts, keyed by the bucket's upper bound in seconds."""


class Point(NamedTuple):
    """The values of the web page's throughput, latency and replication charts at one moment. None
    means unknown.
    """

    at: float
    """Seconds since 1970."""
    network: float | None
    """The network throughput of the chunk servers' machines in bytes per second. `disks` is their
    disk throughput.
    """
    disks: float | None
    heads: float | None
    """The leader's response time in seconds."""
    requests: float | None
    """The :data:`LATENCY_QUANTILE` of the gateway's response times since the last point, in
    seconds.
    """
    lost: int | None
    """The number of chunks with no good replica. `single` counts under-replicated chunks with one
    good replica, and `fewer` counts those with two or more.
    """
    single: int | None
    fewer: int | None


def point(
    at: float, status: dict[str, Any] | None, heads: float | None, requests: float | None
) -> Point:
    if status is None or status["leader"] is None:
        return Point(at, None, None, None, requests, None, None, None)
    short = {one["replicas"]: one["chunks"] for one in status["chunks"]["short"]}
    return Point(
        at=at,
        network=_by_machine(status["chunk_servers"], "network_bytes_per_second"),
        disks=_by_machine(status["chunk_servers"], "disk_bytes_per_second"),
        heads=heads,
        requests=requests,
        lost=short.pop(0, 0),
        single=short.pop(1, 0),
        fewer=sum(short.values()),
    )


def _by_machine(servers: Iterable[dict[str, Any]], what: str) -> float:
    """Sum the per-machine statistic `what` over the chunk servers that are not dead. Servers on the
    same machine report the same value, so each machine counts once.
    """
    machines: dict[str, float] = {}
    for server in servers:
        if server["state"] != "dead":
            host = server["address"].rpartition(":")[0]
            machines[host] = max(machines.get(host, 0.0), server[what])
    return sum(machines.values())


def buckets(families: Iterable[Family]) -> dict[float, float]:
    """Return the latency histogram of all requests from the gateway's metrics."""
    found: dict[float, float] = {}
    for family in families:
        if family.name == "filegrid_request_seconds":
            for suffix, labels, count in family.samples:
                if suffix == "_bucket":
                    end = float(labels["le"])
                    found[end] = found.get(end, 0.0) + count
    return found


def latency_quantile(earlier: Buckets, now: Buckets) -> float | None:
    """Estimate :data:`LATENCY_QUANTILE` of the response times between two histogram snapshots.
    Return None if there were no requests in between.
    """
    counts = [(0.0, 0.0), *((end, now[end] - earlier.get(end, 0.0)) for end in sorted(now))]
    wanted = counts[-1][1] * LATENCY_QUANTILE
    if not wanted:
        return None
    for (start, below), (end, count) in pairwise(counts):
        if count >= wanted:
            part = (wanted - below) / (count - below)
            return start if end == float("inf") else start + part * (end - start)
    return None
