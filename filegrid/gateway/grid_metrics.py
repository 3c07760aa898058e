"""Convert the document of `filegrid status --json` into Prometheus metrics.

This module does no I/O. The number of series grows with the nodes and disks, but not with files or
users.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from filegrid.monitoring.exposition import Family, sample

_CONDITIONS = ("green", "yellow", "red", "unknown")
_SERVER_STATES = ("live", "suspect", "dead", "draining", "drained")
_DISK_STATES = ("good", "readable", "lost")


def grid_metrics(status: dict[str, Any] | None) -> Iterator[Family]:
    """Yield the grid's metrics. Those of chunks and chunk servers are omitted if there is no
    leader.

    :param status: the result of :meth:`filegrid.client.GridClient.status`, or None if no head is
        reachable.
    """
    has_leader = status is not None and status["leader"] is not None
    yield sample(
        "filegrid_has_leader",
        "Whether the grid has a leader. Without one, writes fail.",
        has_leader,
    )
    if status is None:
        return
    yield sample(
        "filegrid_epoch", "The current epoch, which each election increases.", status["epoch"]
    )
    found = [(dict[str, str](), status["condition"])]
    description = "The grid's health, as shown by 'filegrid status'."
    yield _states("filegrid_condition", description, found, "condition", _CONDITIONS)
    yield from _nodes(status)
    if has_leader:
        yield from _totals(status)
        yield from _chunks(status["chunks"])
        yield from _work(status["work"])
        yield from _servers(status["chunk_servers"])
        yield from _disks(status["chunk_servers"])
        yield from _backups(status["backups"])


def _totals(status: dict[str, Any]) -> Iterator[Family]:
    rights, upgrade = status["rights"], status["upgrade"]
    for name, description, value in (
        (
            "takes_writes",
            "Whether there are enough servers and free space for new files.",
            status["takes_writes"],
        ),
        ("files", "Number of files in the grid.", status["files"]),
        ("files_bytes", "Total size of all files, before replication.", status["bytes"]),
        ("warnings", "Number of warnings in 'filegrid status'.", len(status["warnings"])),
        (
            "rights_open",
            "Whether every user has full access because there are no grants.",
            rights["open"],
        ),
        ("grants", "Number of grants.", rights["grants"]),
        ("log_level", "The feature level of the heads' log.", upgrade["log_level"]),
        (
            "log_level_latest",
            "The highest log level that the leader supports.",
            upgrade["latest_level"],
        ),
        (
            "log_level_waits",
            "Number of heads that block an upgrade of the log level.",
            len(upgrade["waits_for"]) + len(upgrade["unable"]),
        ),
    ):
        yield sample(f"filegrid_{name}", description, value)


def _states(
    name: str,
    description: str,
    found: Iterable[tuple[dict[str, str], str]],
    label: str,
    states: tuple[str, ...],
) -> Family:
    """Build a metric with one series per state: 1 for the current state and 0 for the others."""
    family = Family(name, description)
    for labels, state in found:
        for other in dict.fromkeys((*states, state)):
            family.add(other == state, **labels, **{label: other})
    return family


def _nodes(status: dict[str, Any]) -> Iterator[Family]:
    up = Family("filegrid_node_up", "Whether the node is up. A drained server counts as up.")
    info = Family(
        "filegrid_node_info", "The node's address, rack and release, as labels. Always 1."
    )
    expiry = Family(
        "filegrid_certificate_expires_timestamp_seconds", "Expiry time of the node's certificate."
    )
    log_index = Family("filegrid_head_log_index", "Index of the last entry in the head's log.")
    leads = Family("filegrid_head_leads", "Whether the head is the leader.")
    for role, found in (
        ("head", status["heads"]),
        ("health", status["health"]),
        ("chunk", status["chunk_servers"]),
    ):
        for node in found:
            labels = {"role": role, "node": node["name"]}
            # A drained chunk server may be switched off, so it never counts as down.
            up.add(node.get("role", node.get("state")) not in ("down", "dead"), **labels)
            info.add(
                1,
                **labels,
                address=node["address"],
                rack=node.get("rack", ""),
                release=node["release"] or "",
            )
            expiry.add(node["certificate_expires"], **labels)
    for head in status["heads"]:
        leads.add(head["role"] == "leader", node=head["name"])
        log_index.add(head["log_index"], node=head["name"])
    coordinates = Family(
        "filegrid_health_coordinates", "Whether the health node is the coordinator."
    )
    for member in status["health"]:
        coordinates.add(member["role"] == "coordinator", node=member["name"])
    yield from (up, info, expiry, leads, log_index, coordinates)


def _chunks(chunks: dict[str, Any]) -> Iterator[Family]:
    for name, key, description in (
        ("filegrid_chunks", "total", "Number of chunks."),
        ("filegrid_chunks_healthy", "healthy", "Fully replicated chunks."),
        ("filegrid_chunks_under_replicated", "under_replicated", "Chunks with too few replicas."),
        ("filegrid_chunks_missing", "missing", "Chunks with no known replica."),
        ("filegrid_chunks_corrupt", "corrupt", "Chunks with a corrupt replica."),
        ("filegrid_chunks_repairing", "repairing", "Chunks that are being re-replicated."),
        (
            "filegrid_chunks_in_one_rack",
            "in_one_rack",
            "Chunks whose replicas are all in one rack.",
        ),
    ):
        yield sample(name, description, chunks[key])
    short = Family("filegrid_chunks_short", "Under-replicated chunks, by number of good replicas.")
    since = Family(
        "filegrid_chunks_short_since_timestamp_seconds",
        "When the oldest chunk with this many replicas became under-replicated.",
    )
    counts = {0: 0, 1: 0}
    for group in chunks["short"]:
        counts[group["replicas"]] = group["chunks"]
        since.add(group["since"], replicas=str(group["replicas"]))
    for replicas, count in sorted(counts.items()):
        short.add(count, replicas=str(replicas))
    yield from (short, since)


def _work(work: list[dict[str, Any]]) -> Iterator[Family]:
    chunks = Family(
        "filegrid_work_chunks",
        "Chunks left to copy in a background job, such as a repair or a drain.",
    )
    size = Family("filegrid_work_bytes", "Bytes left to copy in a background job.")
    seconds = Family(
        "filegrid_work_seconds", "Time that a background job still needs at its maximum rate."
    )
    waits = Family(
        "filegrid_work_waits",
        "Whether a background job is blocked. 'filegrid status' shows the reason.",
    )
    for job in work:
        labels = {"kind": job["kind"], "node": job["server"] or ""}
        chunks.add(job["chunks_left"], **labels)
        size.add(job["bytes_left"], **labels)
        seconds.add(job["seconds_left"], **labels)
        waits.add(job["waits_for"] is not None, **labels)
    yield from (chunks, size, seconds, waits)


def _servers(servers: list[dict[str, Any]]) -> Iterator[Family]:
    yield _states(
        "filegrid_server_state",
        "The state of the chunk server.",
        [({"node": server["name"]}, server["state"]) for server in servers],
        "state",
        _SERVER_STATES,
    )
    for name, description, key in (
        ("capacity_bytes", "Total capacity of the server's disks.", "capacity_bytes"),
        ("free_bytes", "Free space on the server's disks.", "free_bytes"),
        ("held_bytes", "Total size of the chunks on the server.", "held_bytes"),
        ("chunks", "Number of chunks on the server.", "chunks"),
        (
            "network_bytes_per_second",
            "Network throughput of the server's machine.",
            "network_bytes_per_second",
        ),
        (
            "disk_bytes_per_second",
            "Disk throughput of the server's machine.",
            "disk_bytes_per_second",
        ),
    ):
        family = Family(f"filegrid_server_{name}", description)
        for server in servers:
            family.add(server[key], node=server["name"])
        yield family
    busy = Family("filegrid_server_cpu_ratio", "CPU usage of the server's machine, from 0 to 1.")
    apart = Family(
        "filegrid_server_not_reached", "Number of chunk servers that this server cannot reach."
    )
    unread = Family("filegrid_scrub_unread", "Replicas that have never been scrubbed.")
    oldest = Family(
        "filegrid_scrub_oldest_timestamp_seconds",
        "Time of the least recent verification among the scrubbed replicas.",
    )
    rot = Family(
        "filegrid_scrub_rot_found_total",
        "Corrupt replicas found since the server started.",
        "counter",
    )
    for server in servers:
        name, scrub = server["name"], server["scrub"]
        busy.add(server["cpu_percent"] / 100, node=name)
        apart.add(len(server["not_reached"]), node=name)
        unread.add(scrub["never_verified"], node=name)
        oldest.add(scrub["oldest_verified"], node=name)
        rot.add(scrub["rot_found"], node=name)
    yield from (busy, apart, unread, oldest, rot)


def _disks(servers: list[dict[str, Any]]) -> Iterator[Family]:
    disks = [
        ({"node": server["name"], "disk": disk["path"]}, disk)
        for server in servers
        for disk in server["disks"]
    ]
    yield _states(
        "filegrid_disk_state",
        "The state of the disk.",
        [(labels, disk["state"]) for labels, disk in disks],
        "state",
        _DISK_STATES,
    )
    capacity = Family("filegrid_disk_capacity_bytes", "Capacity of the disk.")
    free = Family("filegrid_disk_free_bytes", "Free space on the disk.")
    for labels, disk in disks:
        capacity.add(disk["capacity_bytes"], **labels)
        free.add(disk["free_bytes"], **labels)
    yield from (capacity, free)


def _backups(backups: dict[str, Any]) -> Iterator[Family]:
    if not backups["interval_seconds"]:
        return  # backups are disabled
    for name, description, value in (
        ("interval_seconds", "Interval between metadata backups.", backups["interval_seconds"]),
        ("kept", "Number of metadata backups stored in the grid.", backups["kept"]),
        ("last_timestamp_seconds", "Time of the last metadata backup.", backups["last"]),
        ("last_bytes", "Size of the last metadata backup.", backups["last_bytes"]),
        ("failing", "Whether the last backup attempt failed.", backups["failure"] is not None),
    ):
        yield sample(f"filegrid_backup_{name}", description, value)
