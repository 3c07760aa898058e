"""Create, list and revoke share links, which give access to people without an account."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from hashlib import sha256
from urllib.parse import quote

from filegrid.client.rpc.session import Session
from filegrid.errors import InvalidRequest
from filegrid.model import Right
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done

TOKEN_BYTES = 18
"""The length of a link's random token: unguessable, and 24 characters when encoded."""

WEEK_SECONDS = 7 * 24 * 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """A link that lets its holder read a file or folder, or add files to a folder."""

    id: str
    path: str
    """The current path of the shared item; empty while it is in the trash."""
    kind: str
    """The kind of the shared item: ``file`` or ``folder``."""
    level: str
    """The permission: ``read``, or ``add`` to upload files without seeing the folder's contents."""
    made_by: str
    made: float
    """The creation time. Like `expires`, it is in seconds since 1970."""
    expires: float
    link: str = ""
    """The URL path, ``/share/...``, which works on any gateway. It is set only when the link is
    created, because the grid does not store the token.
    """


async def share(session: Session, path: str, *, lasts_seconds: float, upload: bool) -> Share:
    if not 0 < lasts_seconds < 2**40:
        raise InvalidRequest(
            "the lifetime of a share link must be greater than 0 and less than 2**40 seconds", path
        )
    token = secrets.token_urlsafe(TOKEN_BYTES)
    token_hash = sha256(token.encode()).digest()
    right = Right.ADD if upload else Right.READ
    lasts_ms = max(1, round(lasts_seconds * 1000))
    request = wire.AddShare(token_hash=token_hash, path=path, right=right.value, lasts_ms=lasts_ms)
    await session.change(request, Done)
    share_id = token_hash.hex()
    async for made in _listed(session, share_id[:9]):  # the new link sorts right after this
        if share_id.startswith(made.id):
            name = "" if made.kind == "folder" else quote(made.path.rpartition("/")[2], safe="")
            return replace(made, link=f"/share/{token}/{name}")
    raise InvalidRequest("the share link expired or was revoked as soon as it was created", path)


async def list_shares(session: Session) -> list[Share]:
    """Return the share links, sorted by path and creation time."""
    found = [one async for one in _listed(session)]
    return sorted(found, key=lambda one: (one.path, one.made))


async def remove_share(session: Session, share: str) -> None:
    await session.change(wire.RemoveShare(share=share), Done)


async def _listed(session: Session, after: str = "") -> AsyncIterator[Share]:
    while True:
        page = await session.call(wire.ListShares(after=after), wire.Shares)
        for one in page.shares:
            yield Share(
                id=one.id,
                path=one.path,
                kind="folder" if one.is_folder else "file",
                level=str(Right(one.right)),
                made_by=one.made_by,
                made=one.made_ms / 1000,
                expires=one.ends_ms / 1000,
            )
        if not (after := page.after):
            return
