"""The web page's API for folders, file details and the trash."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict
from heapq import heappop, heappush

from filegrid.client import Grant, Trashed, good_replicas
from filegrid.gateway.content_types import type_of
from filegrid.gateway.files import ClientFor, path_of
from filegrid.gateway.options import parameters
from filegrid.gateway.page.json_api import (
    flag_in,
    json_response,
    number_in,
    read_json,
    read_strings,
    text_in,
)
from filegrid.gateway.upload_expiry import UploadExpiry
from filegrid.http.messages import Answer, Handler, Request
from filegrid.model import UPLOADS

MAX_TRASH = 1000
"""The number of most recent trash entries that the page shows."""

MAX_COUNTED = 5000
"""The maximum number of chunks examined to locate a file's replicas: ten requests to the heads."""


class FoldersApi:
    """The request handlers of the Files and Trash views.

    :param client_for: returns a client that acts for the sender of a request.
    """

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self._expiry = UploadExpiry()
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("GET", "list"): self._list,
            ("GET", "about"): self._describe,
            ("POST", "folder"): self._make,
            ("POST", "rename"): self._rename,
            ("GET", "trash"): self._list_trash,
            ("POST", "restore"): self._restore,
        }

    async def _list(self, request: Request) -> Answer:
        """Return one page of a folder listing, and the name after which the next page starts.

        The parameter ``after`` or ``from`` sets the start of this page.
        """
        client = await self._client_for(request)
        query = parameters(request, "after", "from")
        after = query.get("after") or cursor_before(query.get("from", ""))
        path = path_of(request.path.removeprefix(b"/page/list"))
        await self._expiry.scan(client, f"{path.rstrip('/')}/")
        entries, following = await client.list_page(path, after)
        found = [
            {"name": one.name, "kind": one.kind, "size": one.size, "changed": one.mtime}
            for one in entries
            if one.name != UPLOADS
        ]
        return json_response({"entries": found, "after": following})

    async def _describe(self, request: Request) -> Answer:
        """Return a file's details, its replica locations, and the grants on it that the user may
        see.
        """
        client = await self._client_for(request)
        path = path_of(request.path.removeprefix(b"/page/about"))
        stat = await client.stat(path)
        held, counted, fewest = Counter[str](), 0, stat.replication
        if stat.kind == "file":
            async for good in good_replicas(client, stat):
                held.update(good)
                fewest = min(fewest, len(good))
                counted += 1
                if counted >= MAX_COUNTED:
                    break
        grants = [one for one in await client.grants(path) if grant_covers(one, path)]
        return json_response(
            {
                "path": stat.path,
                "kind": stat.kind,
                "type": type_of(stat),
                "size": stat.size,
                "changed": stat.mtime,
                "replication": stat.replication,
                "fewest": fewest,
                "chunks": counted,
                "servers": dict(sorted(held.items())),
                "grants": [asdict(one) for one in grants],
            }
        )

    async def _make(self, request: Request) -> Answer:
        client = await self._client_for(request)
        (path,) = await read_strings(request, "path")
        await client.mkdir(path)
        return Answer(status=204)

    async def _rename(self, request: Request) -> Answer:
        client = await self._client_for(request)
        found = await read_json(request, "source", "target", "replaces")
        source, target = text_in(found, "source"), text_in(found, "target")
        await client.rename(source, target, overwrite=flag_in(found, "replaces"))
        return Answer(status=204)

    async def _list_trash(self, request: Request) -> Answer:
        client = await self._client_for(request)
        latest: list[tuple[float, int, Trashed]] = []
        async for one in client.list_trash():  # not sorted by time
            heappush(latest, (one.removed, one.id, one))
            if len(latest) > MAX_TRASH:
                heappop(latest)
        return json_response(
            {"entries": [asdict(one) for _, _, one in sorted(latest, reverse=True)]}
        )

    async def _restore(self, request: Request) -> Answer:
        """Restore a trash entry to `target`, or to its old path, and answer with the path."""
        client = await self._client_for(request)
        found = await read_json(request, "id", "target")
        target = text_in(found, "target") if "target" in found else ""
        return json_response({"path": (await client.restore(number_in(found, "id"), target)).path})


def cursor_before(text: str) -> str:
    """Return a listing cursor that sorts just before all names that start with `text`."""
    if not text:
        return ""
    last = ord(text[-1])
    if last == 0xE000:  # skip the surrogates, which are not characters
        last = 0xD800
    return text[:-1] + (chr(last - 1) + "\U0010ffff" if last else "")


def grant_covers(grant: Grant, path: str) -> bool:
    """Return whether a grant covers `path` itself, rather than only something below it."""
    return f"{path}/".startswith("/" if grant.path == "/" else f"{grant.path}/")
