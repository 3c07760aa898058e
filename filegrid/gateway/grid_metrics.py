"""The state of the grid as metrics: all that `filegrid status --json` knows.

Pure. There are as many series as nodes and disks ask for, and none for a file or a person.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from filegrid.monitoring.exposition import Family, sample

_CONDITIONS = ("green", "yellow", "red", "unknown")
_SERVER_STATES = ("live", "suspect", "dead", "draining", "drained")
_DISK_STATES = ("good", "readable", "lost")


def figures(status: dict[str, Any] | None) -> Iterator[Family]:
    """While no head leads, nobody knows how the chunks and their servers are: they are left out.

    :param status: as :meth:`filegrid.client.GridClient.status` gives it; None where no head
        can be reached.
    """
    has_leader = status is not None and status["leader"] is not None
    yield sample("filegrid_has_leader", "0: no head leads, and nothing can be changed.", has_leader)
    if status is None:
        return
    yield sample("filegrid_epoch", "Raised by each election.", status["epoch"])
    found = [(dict[str, str](), status["condition"])]
    what = "The grid's, as 'filegrid status' says it."
    yield _states("filegrid_condition", what, found, "condition", _CONDITIONS)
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
    for name, what, value in (
        (
            "takes_writes",
            "Whether new files find room, and servers enough.",
            status["takes_writes"],
        ),
        ("files", "Files in the grid.", status["files"]),
        ("files_bytes", "In all files, each counted once.", status["bytes"]),
        ("warnings", "Lines of warning in 'filegrid status'.", len(status["warnings"])),
        ("rights_open", "Whether everybody may do everything.", rights["open"]),
        ("grants", "Rights that are granted.", rights["grants"]),
        ("log_level", "Of what the heads' log may carry.", upgrade["log_level"]),
        ("log_level_latest", "The level that the leading head knows.", upgrade["latest_level"]),
        (
            "log_level_waits",
            "Heads that keep the log from it.",
            len(upgrade["waits_for"]) + len(upgrade["unable"]),
        ),
    ):
        yield sample(f"filegrid_{name}", what, value)


def _states(
    name: str,
    what: str,
    found: Iterable[tuple[dict[str, str], str]],
    label: str,
    states: tuple[str, ...],
) -> Family:
    """1 for the state that each is in, 0 for all others."""
    family = Family(name, what)
    for labels, state in found:
        for other in dict.fromkeys((*states, state)):
            family.add(other == state, **labels, **{label: other})
    return family


def _nodes(status: dict[str, Any]) -> Iterator[Family]:
    up = Family("filegrid_node_up", "0 where a node is down that should not be.")
    info = Family("filegrid_node_info", "What there is to know of a node; always 1.")
    expiry = Family(
        "filegrid_certificate_expires_timestamp_seconds", "When the certificate of a node ends."
    )
    log_index = Family("filegrid_head_log_index", "The last entry of the log that a head has.")
    leads = Family("filegrid_head_leads", "Whether this head leads.")
    for role, found in (
        ("head", status["heads"]),
        ("health", status["health"]),
        ("chunk", status["chunk_servers"]),
    ):
        for node in found:
            labels = {"role": role, "node": node["name"]}
            # Of a chunk server that was drained and switched off nobody expects anything.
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
    coordinates = Family("filegrid_health_coordinates", "Whether it speaks for the health nodes.")
    for member in status["health"]:
        coordinates.add(member["role"] == "coordinator", node=member["name"])
    yield from (up, info, expiry, leads, log_index, coordinates)


def _chunks(chunks: dict[str, Any]) -> Iterator[Family]:
    for name, key, what in (
        ("filegrid_chunks", "total", "Chunks of files."),
        ("filegrid_chunks_healthy", "healthy", "Chunks with all their replicas."),
        ("filegrid_chunks_under_replicated", "under_replicated", "Chunks with too few replicas."),
        ("filegrid_chunks_missing", "missing", "Chunks without a replica that is known."),
        ("filegrid_chunks_corrupt", "corrupt", "Chunks of which a replica is damaged."),
        ("filegrid_chunks_repairing", "repairing", "Chunks that are being copied."),
        ("filegrid_chunks_in_one_rack", "in_one_rack", "Chunks that one rack can take away."),
    ):
        yield sample(name, what, chunks[key])
    short = Family("filegrid_chunks_short", "Chunks with too few replicas, by how many are good.")
    since = Family("filegrid_chunks_short_since_timestamp_seconds", "When the first of them was.")
    counts = {0: 0, 1: 0}
    for group in chunks["short"]:
        counts[group["replicas"]] = group["chunks"]
        since.add(group["since"], replicas=str(group["replicas"]))
    for replicas, count in sorted(counts.items()):
        short.add(count, replicas=str(replicas))
    yield from (short, since)


def _work(work: list[dict[str, Any]]) -> Iterator[Family]:
    chunks = Family("filegrid_work_chunks", "Chunks that are left of repair, drains and the like.")
    size = Family("filegrid_work_bytes", "Bytes that are left of it.")
    seconds = Family("filegrid_work_seconds", "That it takes at most speed.")
    waits = Family("filegrid_work_waits", "Whether it waits for something; status says for what.")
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
        "The state that a chunk server is in.",
        [({"node": server["name"]}, server["state"]) for server in servers],
        "state",
        _SERVER_STATES,
    )
    for name, what, key in (
        ("capacity_bytes", "Of its disks.", "capacity_bytes"),
        ("free_bytes", "On its disks.", "free_bytes"),
        ("held_bytes", "In the chunks that it holds.", "held_bytes"),
        ("chunks", "Chunks that it holds.", "chunks"),
        ("network_bytes_per_second", "To and from its machine.", "network_bytes_per_second"),
        ("disk_bytes_per_second", "To and from the disks there.", "disk_bytes_per_second"),
    ):
        family = Family(f"filegrid_server_{name}", what)
        for server in servers:
            family.add(server[key], node=server["name"])
        yield family
    busy = Family("filegrid_server_cpu_ratio", "Of the processor time of its machine, 0 to 1.")
    apart = Family("filegrid_server_not_reached", "Chunk servers that it cannot reach.")
    unread = Family("filegrid_scrub_unread", "Replicas that were not read back since they came.")
    oldest = Family("filegrid_scrub_oldest_timestamp_seconds", "Since when all others were.")
    rot = Family("filegrid_scrub_rot_found_total", "Damaged replicas since it started.", "counter")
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
        "The state that a disk is in.",
        [(labels, disk["state"]) for labels, disk in disks],
        "state",
        _DISK_STATES,
    )
    capacity = Family("filegrid_disk_capacity_bytes", "Of a disk.")
    free = Family("filegrid_disk_free_bytes", "On a disk.")
    for labels, disk in disks:
        capacity.add(disk["capacity_bytes"], **labels)
        free.add(disk["free_bytes"], **labels)
    yield from (capacity, free)


def _backups(backups: dict[str, Any]) -> Iterator[Family]:
    if not backups["interval_seconds"]:
        return  # none are to be made
    for name, what, value in (
        ("interval_seconds", "Between two backups of the metadata.", backups["interval_seconds"]),
        ("kept", "Backups that the grid keeps in itself.", backups["kept"]),
        ("last_timestamp_seconds", "When the last one was kept.", backups["last"]),
        ("last_bytes", "Its length.", backups["last_bytes"]),
        ("failing", "Whether the last try failed.", backups["failure"] is not None),
    ):
        yield sample(f"filegrid_backup_{name}", what, value)
