"""What takes the room of the grid."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

from filegrid.client.grid import GridClient
from filegrid.client.paths import findable
from filegrid.client.stat import Stat
from filegrid.client.status import status_document
from filegrid.client.walking import usage
from filegrid.protocol.wire import head_pb2 as wire


@dataclass(frozen=True, slots=True, kw_only=True)
class Weighed:
    """Something in a folder, and what is below it at any depth."""

    entry: Stat
    files: int
    bytes: int


async def weigh(client: GridClient, path: str, depth: int) -> AsyncIterator[Weighed]:
    """What is in a folder, each with all that is below it: as deep as `depth`, what is in a folder
    before the folder itself."""
    after, more = "", True
    while more:
        request = wire.List(path=findable(path), after=after, with_totals=True)
        page = await client.context.session.call(request, wire.Listing)
        for number, node in enumerate(page.nodes):
            entry = Stat.from_wire(node)
            if entry.is_folder and depth > 1:
                async for one in weigh(client, entry.path, depth - 1):
                    yield one
            if page.totals:
                total = page.totals[number]
                yield Weighed(entry=entry, files=total.files, bytes=total.bytes)
            else:  # an older head does not say it
                found = await usage(client, entry.path)
                yield Weighed(entry=entry, files=found.files, bytes=found.bytes)
            after = entry.name
        more = page.more


async def space(client: GridClient) -> dict[str, Any]:
    """As `filegrid df --json` prints it."""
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
