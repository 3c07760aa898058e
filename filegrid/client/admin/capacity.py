"""The capacity and free space of a folder, as `df` reports them for a mount."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from filegrid.client.stat import FolderPolicy
from filegrid.protocol.wire.head_pb2 import ServerStatus

GONE = frozenset({"dead", "drained"})
"""Servers of which nobody can use the room."""


class Capacity(NamedTuple):
    """Space for file content, not counting replicas. A file count of None is unlimited."""

    bytes: int
    free_bytes: int
    files: int | None
    free_files: int | None


def capacity_of(
    path: str, replication: int, servers: Sequence[ServerStatus], policies: Sequence[FolderPolicy]
) -> Capacity:
    """The disks hold each byte as often as the folder wants; a quota may allow less of it.

    :param replication: where no folder says another.
    """
    above = [one for one in policies if f"{path}/".startswith(f"{one.path.rstrip('/')}/")]
    above.sort(key=lambda one: len(one.path))
    for one in above:
        replication = one.replication or replication
    there = [one for one in servers if one.state not in GONE]
    size = sum(one.capacity_bytes for one in there) // replication
    free = sum(one.free_bytes for one in there) // replication
    files = free_files = None
    for one in above:
        if one.quota_bytes is not None and (left := one.quota_bytes - one.used_bytes) < free:
            size, free = one.quota_bytes, max(0, left)
        if one.quota_files is not None:
            left = max(0, one.quota_files - one.used_files)
            if free_files is None or left < free_files:
                files, free_files = one.quota_files, left
    return Capacity(size, free, files, free_files)
