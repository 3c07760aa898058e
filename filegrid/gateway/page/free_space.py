"""The free space that the page shows: how many more bytes of files the grid can store."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any


def free_space(status: Mapping[str, Any]) -> dict[str, int | None]:
    """Estimate the space for new files at the grid's default replication.

    Only live servers count, because the others accept no writes. With fewer live servers than
    replicas, each of them stores one replica.

    :param status: the document of :meth:`.GridClient.status`.
    :returns: `bytes`, and the `replicas` assumed. If the leader does not report its replication,
        `replicas` is None and `bytes` is the free space on the disks.
    """
    free = [one["free_bytes"] for one in status["chunk_servers"] if one["state"] == "live"]
    replication = status["replication"]
    if replication is None:
        return {"bytes": sum(free), "replicas": None}
    if not free or status["takes_writes"] is False:
        return {"bytes": 0, "replicas": replication}
    replicas = min(replication, len(free))
    return {"bytes": _storable_bytes(free, replicas), "replicas": replicas}


def _storable_bytes(free: Sequence[int], replicas: int) -> int:
    """Return how many bytes fit if the replicas of each byte are on different servers.

    However large a server is, it holds one replica, and the others must fit on the smaller servers.
    """
    largest_first = sorted(free, reverse=True)
    return min(sum(largest_first[large:]) // (replicas - large) for large in range(replicas))
