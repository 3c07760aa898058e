"""Explain where a file's replicas are, why they are there, and which failures they survive."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from filegrid.client.grid import GridClient
from filegrid.client.read.manifest import LocatedChunk
from filegrid.client.stat import Stat
from filegrid.client.tools.fsck import ReplicaStatus, inspect_file
from filegrid.errors import IsAFolder
from filegrid.protocol.wire import head_pb2 as wire

USABLE = ("live", "draining", "drained")
"""The states of servers whose replicas can be read."""


async def explain(client: GridClient, path: str) -> dict[str, Any]:
    """Return a file's placement as `filegrid explain --json` prints it.

    :raises NoSuchPath, IsAFolder: if `path` is not a file.
    """
    stat = await client.stat(path)
    if stat.is_folder:
        raise IsAFolder("this is a folder", stat.path)
    status = await client.context.session.call(wire.GetStatus(), wire.Status)
    servers = {server.name: server for server in status.chunk_servers}
    chunks = [
        explain_chunk(stat, placed, checked, servers)
        for placed, checked in await inspect_file(client, stat)
    ]
    return {"path": stat.path, "replication": stat.replication, "chunks": chunks}


def explain_chunk(
    stat: Stat,
    placed: LocatedChunk,
    checked: Sequence[ReplicaStatus],
    servers: Mapping[str, wire.ServerStatus],
) -> dict[str, Any]:
    """Describe the placement of one chunk, without any I/O."""
    good = [
        one.server
        for one in checked
        if one.state == wire.REPLICA_STATE_GOOD and servers[one.server].state in USABLE
    ]
    return {
        "index": placed.index,
        "id": placed.chunk.id.hex(),
        "length": placed.chunk.length,
        "replicas": [
            {
                **one.document(),
                "rack": servers[one.server].rack,
                "server_state": servers[one.server].state,
            }
            for one in checked
        ],
        "survives": survival(good, servers),
        "why": reasons(stat.replication, good, checked, servers),
    }


def survival(good: Sequence[str], servers: Mapping[str, wire.ServerStatus]) -> dict[str, int]:
    """Return how many arbitrary servers, and how many racks, can fail without losing a chunk."""
    racks = {servers[name].rack for name in good}
    return {"servers": max(0, len(good) - 1), "racks": max(0, len(racks) - 1)}


def reasons(
    wanted: int,
    good: Sequence[str],
    checked: Sequence[ReplicaStatus],
    servers: Mapping[str, wire.ServerStatus],
) -> list[str]:
    """Return sentences that explain a chunk's placement and any pending repair."""
    lines = []
    live_racks = {one.rack for one in servers.values() if one.state == "live"}
    per_rack = Counter(servers[name].rack for name in good)
    if len(good) > 1 and len(per_rack) == len(good):
        lines.append("each replica is in a different rack")
    for rack, count in sorted(per_rack.items()):
        if count > 1:
            free = sorted(live_racks - per_rack.keys())
            if len(live_racks) < wanted:
                why = (
                    f"there are {wanted} replicas, but the number of racks with live servers is "
                    f"{len(live_racks)}"
                )
            elif free:
                why = f"no server in {', '.join(free)} could accept the chunk when it was placed"
            else:
                why = "every rack already has a replica"
            lines.append(f"{count} replicas share rack {rack}: {why}")
    for one in checked:
        state = servers[one.server].state
        if one.state == wire.REPLICA_STATE_CORRUPT:
            lines.append(f"the replica on {one.server} is corrupt and will be replaced")
        elif state in ("draining", "drained"):
            lines.append(
                f"{one.server} is {state}, so its replica does not count towards the replication "
                "target"
            )
        elif one.server not in good:
            lines.append(f"the replica on {one.server} is unavailable (the server is {state})")
    staying = [name for name in good if servers[name].state == "live"]
    if len(staying) < wanted:
        lines.append(f"repair will create {wanted - len(staying)} of the {wanted} replicas")
    elif len(staying) > wanted:
        lines.append(
            f"the chunk has {len(staying)} replicas instead of {wanted}; the surplus will be "
            "deleted"
        )
    if len(staying) >= wanted:
        lines.append(
            "within each rack, servers were chosen at random, weighted by free space and load"
        )
    return lines
