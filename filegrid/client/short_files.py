"""Short files into the grid: their contents go with their names.

Many at once go in one request. Each is a change of its own all the same, with its own number and
outcome: what holds for a file that is written alone holds for each of them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from filegrid.client.bundles import MAX_CHANGES
from filegrid.client.context import Context
from filegrid.client.opened_session import OpenedSession
from filegrid.errors import Busy, GridError, NotInline
from filegrid.model import digests_of
from filegrid.protocol.wire.values_pb2 import Attributes, Node, Publish

MAX_BYTES = 256 * 1024
"""Of one request: the links between heads are for leases as well, and over a slow uplink it has to
arrive while its sender waits."""


async def publish_along(
    context: Context, session: OpenedSession, request: Publish, data: bytes
) -> Node | None:
    """Publish a file with these, its whole contents.

    :param request: of a file for which :meth:`OpenedSession.takes_inline` is true.
    :returns: None where they have to go to chunk servers first.
    """
    _fill(session, request, data)
    try:
        return await context.session.change(request, Node, session, gives_way=bool(data))
    except (Busy, NotInline) as error:
        if isinstance(error, Busy) and not data:  # nor would the long way be open
            raise
        _learn(context, session, request, error)
        return None


def _fill(session: OpenedSession, request: Publish, data: bytes) -> None:
    request.data = data
    _, request.digest = digests_of(data, among_many=session.uploads > 1)


def _learn(context: Context, session: OpenedSession, request: Publish, said: object) -> None:
    """What a head has against contents holds for others as well: each would be refused once more.

    :param said: what came of the request.
    """
    now = context.runtime.clock.seconds()
    if isinstance(said, NotInline):
        session.refused_inline(request.path, request.replication, now)
    elif isinstance(said, Busy):
        session.had_enough(now)


class Short(NamedTuple):
    path: str
    data: bytes
    attributes: Attributes


async def publish_short(
    context: Context, files: Sequence[Short], *, replication: int | None, replace: bool
) -> list[Node | GridError | None]:
    """Make these files, at most as many as :func:`together` gives.

    :param replication, replace: as of :class:`Ingest`, whose `overwrite` is the latter.
    :returns: for each what it is now, or why it could not be made; None where its contents have to
        go to chunk servers first.
    """
    session, now = await context.session.opened(), context.runtime.clock.seconds()
    if not all(session.takes_inline(len(one.data), now, one.path, replication) for one in files):
        return [None] * len(files)
    requests = [
        Publish(
            path=one.path,
            content_id=session.begin_upload(),
            size=len(one.data),
            replication=replication or 0,
            chunk_bytes=session.chunk_bytes,
            replace=replace,
            attributes=one.attributes,
        )
        for one in files
    ]
    for request, one in zip(requests, files, strict=True):
        _fill(session, request, one.data)
    try:
        outcomes = await context.session.change_together(requests, Node, session)
    finally:
        for request in requests:
            session.end_upload(request.content_id)
    for request, outcome in zip(requests, outcomes, strict=True):
        _learn(context, session, request, outcome)
    return [None if isinstance(one, (Busy, NotInline)) else one for one in outcomes]


def together(lengths: Sequence[int]) -> Iterator[slice]:
    """Which of files of these lengths go in one request, from the first on."""
    start = size = 0
    for index, length in enumerate(lengths):
        if index > start and (index - start == MAX_CHANGES or size + length > MAX_BYTES):
            yield slice(start, index)
            start, size = index, 0
        size += length
    if lengths:
        yield slice(start, len(lengths))
