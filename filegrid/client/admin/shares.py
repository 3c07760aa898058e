"""Links for people without an account."""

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
"""Nobody guesses it, and in a link it is 24 letters."""

WEEK_SECONDS = 7 * 24 * 3600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Share:
    """A link that lets whoever has it read a file or folder, or add files to a folder."""

    id: str
    path: str
    """Where it leads now; empty while that is in the trash."""
    kind: str
    """``file`` or ``folder``."""
    level: str
    """``read``, or ``add``: files can be put there, and nothing is seen."""
    made_by: str
    made: float
    """Seconds since 1970, as is `expires`."""
    expires: float
    link: str = ""
    """What comes behind the address of any gateway: ``/share/...``. Told when it is made, and never
    again, as the grid does not keep it."""


async def share(session: Session, path: str, *, lasts_seconds: float, upload: bool) -> Share:
    if not 0 < lasts_seconds < 2**40:
        raise InvalidRequest("a link lasts for some time", path)
    token = secrets.token_urlsafe(TOKEN_BYTES)
    token_hash = sha256(token.encode()).digest()
    right = Right.ADD if upload else Right.READ
    lasts_ms = max(1, round(lasts_seconds * 1000))
    request = wire.AddShare(token_hash=token_hash, path=path, right=right.value, lasts_ms=lasts_ms)
    await session.change(request, Done)
    share_id = token_hash.hex()
    async for made in _listed(session, share_id[:9]):  # what begins with this comes next
        if share_id.startswith(made.id):
            name = "" if made.kind == "folder" else quote(made.path.rpartition("/")[2], safe="")
            return replace(made, link=f"/share/{token}/{name}")
    raise InvalidRequest("somebody has ended this link already", path)


async def list_shares(session: Session) -> list[Share]:
    """In the order of their paths."""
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
