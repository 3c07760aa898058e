"""Convert the grid's status and events to JSON documents and text."""

from __future__ import annotations

from typing import Any

from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire.health_pb2 import Event

_KINDS = {
    Event.KIND_ELECTION: "election",
    Event.KIND_VERDICT: "verdict",
    Event.KIND_COORDINATOR: "coordinator",
    Event.KIND_JOINED: "joined",
    Event.KIND_DIED: "died",
    Event.KIND_RETURNED: "returned",
    Event.KIND_LEFT: "left",
    Event.KIND_SUSPECT: "suspect",
    Event.KIND_TRUSTED: "trusted",
    Event.KIND_DRAINING: "draining",
    Event.KIND_DRAINED: "drained",
    Event.KIND_STAYS: "stays",
    Event.KIND_REPAIR_BEGUN: "repair_begun",
    Event.KIND_REPAIR_ENDED: "repair_ended",
    Event.KIND_ROT_FOUND: "rot_found",
    Event.KIND_ROT_HEALED: "rot_healed",
    Event.KIND_DISK: "disk",
    Event.KIND_BACKUP_FAILED: "backup_failed",
    Event.KIND_BACKUP_KEPT: "backup_kept",
    Event.KIND_TRASH_YIELDED: "trash_yielded",
}


def status_document(status: wire.Status) -> dict[str, Any]:
    """Return the status as `filegrid status --json` prints it.

    `leader` is None while there is no leader, and `takes_writes` is None if it is unknown.
    """
    return {
        "grid_id": status.grid_id,
        "epoch": status.epoch,
        "leader": status.leader or None,
        "condition": status.condition or "unknown",
        "because": list(status.because),
        "takes_writes": status.takes_writes if status.HasField("takes_writes") else None,
        "heads": [
            {
                "name": head.name,
                "address": head.address,
                "role": head.role,
                "log_index": head.log_index,
                "release": head.release or None,
                "certificate_expires": head.certificate_expires_ms / 1000 or None,
            }
            for head in status.heads
        ],
        "health": [
            {
                "name": member.name,
                "address": member.address,
                "role": member.role,
                "release": member.release or None,
                "certificate_expires": member.certificate_expires_ms / 1000 or None,
            }
            for member in status.health
        ],
        "chunk_servers": [_server(server) for server in status.chunk_servers],
        "chunks": {
            "total": status.chunks.total,
            "healthy": status.chunks.healthy,
            "under_replicated": status.chunks.under_replicated,
            "missing": status.chunks.missing,
            "corrupt": status.chunks.corrupt,
            "repairing": status.chunks.repairing,
            "short": [
                {"replicas": one.replicas, "chunks": one.chunks, "since": one.since_ms / 1000}
                for one in status.chunks.short
            ],
            "in_one_rack": status.chunks.in_one_rack,
        },
        "replication": status.replication or None,
        "files": status.files,
        "bytes": status.bytes,
        "warnings": list(status.warnings),
        "work": [work_document(work) for work in status.work],
        "verdicts": [event_document(event) for event in status.verdicts],
        "backups": {
            "interval_seconds": status.backups.interval_seconds,
            "kept": status.backups.kept,
            "last": status.backups.last_ms / 1000 or None,
            "last_bytes": status.backups.last_bytes,
            "failure": status.backups.failure or None,
        },
        "rights": {"open": not status.rights.grants, "grants": status.rights.grants},
        "upgrade": {
            "log_level": status.upgrade.log_level or None,
            "latest_level": status.upgrade.latest_level or None,
            "waits_for": [
                {"head": one.head, "reason": one.reason} for one in status.upgrade.waits_for
            ],
            "unable": [{"head": one.head, "reason": one.reason} for one in status.upgrade.unable],
        },
    }


def event_document(event: Event) -> dict[str, Any]:
    """Return an entry of the grid's event log as JSON. `at` is in seconds since 1970, and
    `evidence` maps each health node (a monitor of the leader) to what it observed.
    """
    return {
        "at": event.at_ms / 1000,
        "kind": _KINDS.get(event.kind, "unknown"),
        "node": event.node,
        "epoch": event.epoch,
        "text": event.text,
        "evidence": {one.health_node: one.text for one in event.evidence},
    }


def event_text(event: dict[str, Any]) -> str:
    """Describe an entry of the grid's event log in one line, omitting the health nodes'
    observations.
    """
    node = event["node"]
    descriptions = {
        "election": f"{node} was elected leader in epoch {event['epoch']}",
        "verdict": f"{node}, the leader in epoch {event['epoch']}, was judged unfit to lead",
        "coordinator": f"{node} became the coordinator of the health nodes",
        "joined": f"{node} joined",
        "died": f"{node} died",
        "returned": f"{node} returned",
        "left": f"{node} was shut down cleanly",
        "suspect": f"{node} is suspect",
        "trusted": f"{node} is trusted again",
        "draining": f"{node} is being drained",
        "drained": f"{node} is drained and safe to switch off",
        "stays": f"the drain of {node} was cancelled",
        "repair_begun": "repair started",
        "repair_ended": "repair finished",
        "rot_found": f"{node} found corrupt data",
        "rot_healed": f"the corrupt data on {node} was repaired",
        "disk": f"a disk of {node} changed state",
        "backup_failed": f"{node} could not store a metadata backup in the grid",
        "backup_kept": f"{node} is storing metadata backups in the grid again",
        "trash_yielded": "items in the trash were deleted early because the disks are full",
    }
    text = descriptions.get(event["kind"], f"{event['kind']}: {node}")
    return f"{text}: {event['text']}" if event["text"] else text


def work_document(work: wire.Work) -> dict[str, Any]:
    """Return the progress of a background task, such as a repair or a drain, as JSON.
    `seconds_left` is None if it is unknown.
    """
    return {
        "kind": work.kind,
        "server": work.server or None,
        "chunks_left": work.chunks_left,
        "bytes_left": work.bytes_left,
        "seconds_left": work.seconds_left or None,
        "waits_for": work.waits_for or None,
    }


def drain_document(server: wire.DrainReport) -> dict[str, Any]:
    return {
        "server": server.server,
        "state": server.state,
        "chunks_left": server.chunks_left,
        "bytes_left": server.bytes_left,
        "open_uploads": server.open_uploads,
        "blockers": list(server.blockers),
    }


def _server(server: wire.ServerStatus) -> dict[str, Any]:
    return {
        "name": server.name,
        "address": server.address,
        "rack": server.rack,
        "state": server.state,
        "reason": server.reason,
        "release": server.release or None,
        "certificate_expires": server.certificate_expires_ms / 1000 or None,
        "not_reached": list(server.not_reached),
        "capacity_bytes": server.capacity_bytes,
        "free_bytes": server.free_bytes,
        "chunks": server.chunks,
        "held_bytes": server.held_bytes,
        "cpu_percent": server.cpu_percent,
        "network_bytes_per_second": server.network_bytes_per_second,
        "disk_bytes_per_second": server.disk_bytes_per_second,
        "disks": [
            {
                "path": disk.path,
                "state": disk.state,
                "trouble": disk.trouble,
                "capacity_bytes": disk.capacity_bytes,
                "free_bytes": disk.free_bytes,
            }
            for disk in server.disks
        ],
        "scrub": {
            "never_verified": server.scrubbed.never_verified,
            "oldest_verified": server.scrubbed.oldest_verified_ms / 1000 or None,
            "rot_found": server.scrubbed.rot_found,
        },
    }
