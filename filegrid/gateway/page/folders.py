"""What the page asks of folders, of single files in them, and of the trash."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict
from heapq import heappop, heappush

from filegrid.client import Grant, Trashed, good_replicas
from filegrid.gateway.content_types import type_of
from filegrid.gateway.files import ClientFor, path_of
from filegrid.gateway.options import parameters
from filegrid.gateway.page.json_api import asked, asked_texts, flag_in, number_in, text_in, told
from filegrid.gateway.upload_expiry import Expiry
from filegrid.http.messages import Answer, Handler, Request
from filegrid.model import UPLOADS

MAX_TRASH = 1000
"""Shown, the latest ones."""

MAX_COUNTED = 5000
"""Chunks of a file that are looked at to say where it lies: ten questions to the heads."""


class Folders:
    """:param client_for: the grid as whoever sent a request may use it."""

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self._expiry = Expiry()
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("GET", "list"): self._list,
            ("GET", "about"): self._describe,
            ("POST", "folder"): self._make,
            ("POST", "rename"): self._rename,
            ("GET", "trash"): self._list_trash,
            ("POST", "restore"): self._restore,
        }

    async def _list(self, request: Request) -> Answer:
        """A page of a folder, and after which name the next one begins. ``after`` and ``from`` say
        where this one does."""
        client = await self._client_for(request)
        said = parameters(request, "after", "from")
        after = said.get("after") or before(said.get("from", ""))
        path = path_of(request.path.removeprefix(b"/page/list"))
        await self._expiry.look(client, f"{path.rstrip('/')}/")
        entries, following = await client.list_page(path, after)
        found = [
            {"name": one.name, "kind": one.kind, "size": one.size, "changed": one.mtime}
            for one in entries
            if one.name != UPLOADS
        ]
        return told({"entries": found, "after": following})

    async def _describe(self, request: Request) -> Answer:
        """Where a file lies, and who may touch it, as far as the asker may know that."""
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
        grants = [one for one in await client.grants(path) if holds_at(one, path)]
        return told(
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
        (path,) = await asked_texts(request, "path")
        await client.mkdir(path)
        return Answer(status=204)

    async def _rename(self, request: Request) -> Answer:
        client = await self._client_for(request)
        found = await asked(request, "source", "target", "replaces")
        source, target = text_in(found, "source"), text_in(found, "target")
        await client.rename(source, target, overwrite=flag_in(found, "replaces"))
        return Answer(status=204)

    async def _list_trash(self, request: Request) -> Answer:
        client = await self._client_for(request)
        latest: list[tuple[float, int, Trashed]] = []
        async for one in client.list_trash():  # in no order of time
            heappush(latest, (one.removed, one.id, one))
            if len(latest) > MAX_TRASH:
                heappop(latest)
        return told({"entries": [asdict(one) for _, _, one in sorted(latest, reverse=True)]})

    async def _restore(self, request: Request) -> Answer:
        """Restore a trash entry to `target`, or to its old path, and answer with the path."""
        client = await self._client_for(request)
        found = await asked(request, "id", "target")
        target = text_in(found, "target") if "target" in found else ""
        return told({"path": (await client.restore(number_in(found, "id"), target)).path})


def before(text: str) -> str:
    """A name behind which comes all that begins with this text, and next to nothing before it."""
    if not text:
        return ""
    last = ord(text[-1])
    if last == 0xE000:  # before it are the surrogates, which are no characters
        last = 0xD800
    return text[:-1] + (chr(last - 1) + "\U0010ffff" if last else "")


def holds_at(grant: Grant, path: str) -> bool:
    """Whether it is for this path, and not only for something below it."""
    return f"{path}/".startswith("/" if grant.path == "/" else f"{grant.path}/")
