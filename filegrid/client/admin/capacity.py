"""The capacity and free space of a folder, as `df` reports them for a mount."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from filegrid.client.stat import FolderPolicy
from filegrid.protocol.wire.head_pb2 import ServerStatus

UNUSABLE_STATES = frozenset({"dead", "drained"})
"""The states of servers whose space does not count."""


class Capacity(NamedTuple):
    """Space for file content, not counting replicas. A file count of None is unlimited."""

    bytes: int
    free_bytes: int
    files: int | None
    free_files: int | None


def capacity_of(
    path: str, replication: int, servers: Sequence[ServerStatus], policies: Sequence[FolderPolicy]
) -> Capacity:
    """Return a folder's capacity: disk space divided by replication, capped by any quotas.

    :param replication: the default, which applies if no folder policy sets another.
    """
    above = [one for one in policies if f"{path}/".startswith(f"{one.path.rstrip('/')}/")]
    above.sort(key=lambda one: len(one.path))
    for one in above:
        replication = one.replication or replication
    usable = [one for one in servers if one.state not in UNUSABLE_STATES]
    size = sum(one.capacity_bytes for one in usable) // replication
    free = sum(one.free_bytes for one in usable) // replication
    files = free_files = None
    for one in above:
        if one.quota_bytes is not None and (left := one.quota_bytes - one.used_bytes) < free:
            size, free = one.quota_bytes, max(0, left)
        if one.quota_files is not None:
            left = max(0, one.quota_files - one.used_files)
            if free_files is None or left < free_files:
                files, free_files = one.quota_files, left
    return Capacity(size, free, files, free_files)
