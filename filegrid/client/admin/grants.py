"""Who may do what in which folder, for those who grant it."""

from __future__ import annotations

from dataclasses import dataclass

from filegrid.client.rpc.session import Session
from filegrid.errors import InvalidRequest
from filegrid.model import Right
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done

LEVELS = tuple(str(right) for right in Right if right)
"""What can be granted, each with those before it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grant:
    """It holds for the folder `path` and all below it."""

    who: str
    """The name in a certificate, or a key's; ``*`` is everybody."""
    level: str
    path: str
    connected: bool
    """Whether a key has this name, or somebody with such a certificate is connected now."""


def right_of(level: str) -> Right:
    """:raises InvalidRequest: where it is none."""
    if level not in LEVELS:
        raise InvalidRequest(f"a level is one of {', '.join(LEVELS)}", repr(level))
    return Right[level.upper()]


async def set_grant(session: Session, who: str, right: Right, path: str) -> None:
    """:param right: NONE takes it away."""
    await session.change(values_pb2.SetGrant(path=path, who=who, right=right.value), Done)


async def list_grants(session: Session, path: str) -> list[Grant]:
    """Sorted by path and name."""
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
