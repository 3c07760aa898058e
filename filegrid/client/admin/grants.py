"""Set and list the grants that give users permissions on folders."""

from __future__ import annotations

from dataclasses import dataclass

from filegrid.client.rpc.session import Session
from filegrid.errors import InvalidRequest
from filegrid.model import Right
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done

LEVELS = tuple(str(right) for right in Right if right)
"""The permission levels. Each includes those before it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """A user's permission on the folder `path` and everything below it."""

    who: str
    """The name of a certificate or an access key, or ``*`` for all users."""
    level: str
    path: str
    connected: bool
    """Whether an access key has this name, or a client with such a certificate is connected."""


def right_of(level: str) -> Right:
    """Parse the name of a permission level.

    :raises InvalidRequest: if it is unknown.
    """
    if level not in LEVELS:
        raise InvalidRequest(
            f"the permission level must be one of {', '.join(LEVELS)}", repr(level)
        )
    return Right[level.upper()]


async def set_grant(session: Session, who: str, right: Right, path: str) -> None:
    """Set a user's grant on a folder; `Right.NONE` removes it."""
    await session.change(values_pb2.SetGrant(path=path, who=who, right=right.value), Done)


async def list_grants(session: Session, path: str) -> list[Grant]:
    """Return the grants that apply at or below `path`, sorted by path and name."""
    found: list[Grant] = []
    request, more = head_pb2.ListGrants(path=path), True
    while more:
        page = await session.call(request, head_pb2.Grants)
        found += [
            Grant(who=one.who, level=str(Right(one.right)), path=one.path, connected=one.is_here)
            for one in page.grants
        ]
        request.after_folder, request.after_who, more = page.next_folder, page.next_who, page.more
    return sorted(found, key=lambda one: (one.path, one.who))
