"""Forecast the effect of losing chunk servers, by merging the leader's paged replies."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Any

from filegrid.client.rpc.session import Session
from filegrid.model import CRITICAL_FACTOR
from filegrid.protocol.wire import head_pb2 as wire

_COUNTS = (
    "chunks",
    "unreadable_chunks",
    "single_chunks",
    "short_chunks",
    "copy_bytes",
    "critical_bytes",
)
"""The fields that are summed over the pages. The others are taken from the last page."""


async def forecast(session: Session, targets: Sequence[str]) -> dict[str, Any]:
    """Return the effect of losing the chunk servers or racks in `targets`, as `filegrid whatif
    --json` prints it.

    :raises InvalidRequest: if a target matches no server.
    """
    total = wire.Forecast()
    files: dict[bytes, wire.AffectedFile] = {}
    async for page in _pages(session, targets):
        _add(page, total, files)
    return _document(total, sorted(files.values(), key=lambda one: (one.path, one.content_id)))


async def _pages(session: Session, targets: Sequence[str]) -> AsyncIterator[wire.Forecast]:
    after, more = b"", True
    while more:
        page = await session.call(wire.WhatIf(targets=targets, after=after), wire.Forecast)
        yield page
        after, more = page.next, bool(page.next)


def _add(page: wire.Forecast, total: wire.Forecast, files: dict[bytes, wire.AffectedFile]) -> None:
    sums = {name: getattr(total, name) + getattr(page, name) for name in _COUNTS}
    sums["most_wanted"] = max(total.most_wanted, page.most_wanted)
    incomplete = total.locations_incomplete or page.locations_incomplete
    for more in page.files:
        file = files.setdefault(more.content_id, wire.AffectedFile(path=more.path))
        file.content_id = more.content_id
        file.unreadable_chunks += more.unreadable_chunks
        file.single_chunks += more.single_chunks
        file.unwritable = more.unwritable
    page.ClearField("files")
    total.CopyFrom(page)
    for name, value in sums.items():
        setattr(total, name, value)
    total.locations_incomplete = incomplete


def _document(total: wire.Forecast, files: Sequence[wire.AffectedFile]) -> dict[str, Any]:
    return {
        "down": list(total.servers),
        "servers_left": total.servers_left,
        "chunks": total.chunks,
        "unreadable_chunks": total.unreadable_chunks,
        "one_replica_chunks": total.single_chunks,
        "under_replicated_chunks": total.short_chunks,
        "writable": total.servers_left >= total.min_replicas,
        "unreadable": [one.path for one in files if one.unreadable_chunks],
        "one_replica": [one.path for one in files if one.single_chunks],
        "unwritable": [one.path for one in files if one.unwritable],
        "repair": {
            "bytes": total.copy_bytes,
            "seconds": _repair_seconds(total),
            "fits": total.copy_bytes <= total.free_bytes,
            "full_redundancy": total.servers_left >= total.most_wanted
            and not total.unreadable_chunks,
        },
        "incomplete": total.locations_incomplete,
    }


def _repair_seconds(total: wire.Forecast) -> float | None:
    """Estimate the seconds needed to re-replicate the data of the lost servers, or return None if
    the repair rate is unknown or unlimited.
    """
    if not total.copy_bytes:
        return 0.0
    if not total.bytes_per_second:
        return None
    spared = total.critical_bytes * (1 - 1 / CRITICAL_FACTOR)
    return total.wait_seconds + (total.copy_bytes - spared) / total.bytes_per_second
