"""Report the space used by folders and by the whole grid, for `du` and `df`."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

from filegrid.client.admin.status import status_document
from filegrid.client.core.paths import lookup_path
from filegrid.client.grid import GridClient
from filegrid.client.stat import Stat
from filegrid.client.transfer_report import usage
from filegrid.protocol.wire import head_pb2 as wire


@dataclass(frozen=True, slots=True, kw_only=True)
class EntryUsage:
    """An entry of a folder, with the totals of everything below it."""

    entry: Stat
    files: int
    bytes: int


async def walk_usage(client: GridClient, path: str, depth: int) -> AsyncIterator[EntryUsage]:
    """Yield the entries below a folder with their totals, down to `depth` levels.

    Each folder is yielded after its contents, as in `du`.
    """
    listings = [_listing(client, path)]  # not recursion: trees can be thousands of folders deep
    folders: list[EntryUsage] = []
    while listings:
        one = await anext(listings[-1], None)
        if one is None:
            listings.pop()
            if folders:
                yield folders.pop()
        elif one.entry.is_folder and len(listings) < depth:
            folders.append(one)
            listings.append(_listing(client, one.entry.path))
        else:
            yield one


async def _listing(client: GridClient, path: str) -> AsyncIterator[EntryUsage]:
    after, more = "", True
    while more:
        request = wire.List(path=lookup_path(path), after=after, with_totals=True)
        page = await client.access.session.call(request, wire.Listing)
        for number, node in enumerate(page.nodes):
            entry = Stat.from_wire(node)
            # An older head sends no totals.
            total = page.totals[number] if page.totals else await usage(client, entry.path)
            yield EntryUsage(entry=entry, files=total.files, bytes=total.bytes)
            after = entry.name
        more = page.more


async def space(client: GridClient) -> dict[str, Any]:
    """Return the grid's space usage as `filegrid df --json` prints it."""
    request = wire.GetStatus(with_removed=True)
    status = await client.context.session.call(request, wire.Status)
    trash = [entry async for entry in client.list_trash()]
    document = status_document(status)
    servers = [
        {
            "name": one["name"],
            "state": one["state"],
            "capacity_bytes": one["capacity_bytes"],
            "chunk_bytes": one["held_bytes"],
            "other_bytes": max(0, one["capacity_bytes"] - one["free_bytes"] - one["held_bytes"]),
            "free_bytes": one["free_bytes"],
        }
        for one in document["chunk_servers"]
    ]
    return {
        "files": {"files": status.files, "bytes": status.bytes},
        "trash": {
            "files": sum(one.files for one in trash),
            "bytes": sum(one.bytes for one in trash),
        },
        "removed": {
            "chunks": status.removed.chunks,
            "bytes": status.removed.bytes,
            "first_seconds": status.removed.first_seconds,
            "last_seconds": status.removed.last_seconds,
        },
        "backups": {key: document["backups"][key] for key in ("kept", "last_bytes")},
        "chunk_servers": servers,
        "total": {
            key: sum(one[key] for one in servers)
            for key in ("capacity_bytes", "chunk_bytes", "other_bytes", "free_bytes")
        },
    }
