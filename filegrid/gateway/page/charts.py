"""How busy the grid is and what its chunks lack, as points of curves.

Pure: a point is made of one status, and of what a gateway has measured by itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any, NamedTuple

from filegrid.monitoring.exposition import Family

SLOWEST = 0.95
"""Of all requests so many are quicker than the curve says."""

Buckets = Mapping[float, float]
"""How many requests took at most so many seconds, by these."""


class Point(NamedTuple):
    """One moment; None where nobody knows."""

    at: float
    """Seconds since 1970."""
    network: float | None
    """Bytes a second to and from the chunk servers' machines, and their disks."""
    disks: float | None
    heads: float | None
    """Seconds until the leading head had answered."""
    requests: float | None
    """Seconds until the gateway had answered :data:`SLOWEST` of those that came since the last."""
    lost: int | None
    """Chunks with no good replica, with one, and with more but too few."""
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
    """Their sum, each machine counted once: what several servers on one measure is the same."""
    machines: dict[str, float] = {}
    for server in servers:
        if server["state"] != "dead":
            host = server["address"].rpartition(":")[0]
            machines[host] = max(machines.get(host, 0.0), server[what])
    return sum(machines.values())


def buckets(families: Iterable[Family]) -> dict[float, float]:
    """Of all requests to a gateway, by its own metrics."""
    found: dict[float, float] = {}
    for family in families:
        if family.name == "filegrid_request_seconds":
            for suffix, labels, count in family.samples:
                if suffix == "_bucket":
                    end = float(labels["le"])
                    found[end] = found.get(end, 0.0) + count
    return found


def slowest(earlier: Buckets, now: Buckets) -> float | None:
    """How long all but the slowest took of those that came in between; None where none came."""
    counts = [(0.0, 0.0), *((end, now[end] - earlier.get(end, 0.0)) for end in sorted(now))]
    wanted = counts[-1][1] * SLOWEST
    if not wanted:
        return None
    for (start, below), (end, count) in pairwise(counts):
        if count >= wanted:
            part = (wanted - below) / (count - below)
            return start if end == float("inf") else start + part * (end - start)
    return None
