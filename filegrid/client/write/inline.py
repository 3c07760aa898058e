"""Publish inline files: small files whose data goes to the heads with the publish request.

Many files can share one request. Each remains a separate change with its own sequence number and
outcome, so it has the same guarantees as a file that is written alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from filegrid.client.rpc.change_batches import MAX_CHANGES
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.context import ClientContext
from filegrid.client.size_limits import MAX_INLINE_REQUEST_BYTES
from filegrid.errors import Busy, GridError, NotInline
from filegrid.model import digests_of
from filegrid.protocol.wire.values_pb2 import Node, Publish


async def publish_inline(
    context: ClientContext, session: OpenedSession, request: Publish, data: bytes
) -> Node | None:
    """Publish a small file by sending its whole content, `data`, to the heads with its metadata.

    :returns: None if the heads declined the data, which must then go to chunk servers.
    """
    _attach(session, request, data)
    try:
        return await context.session.change(request, Node, session, fail_if_busy=bool(data))
    except (Busy, NotInline) as error:
        if isinstance(error, Busy) and not data:  # an empty file has no other route
            raise
        _record_refusal(context, session, request, error)
        return None


async def publish_inline_batch(
    context: ClientContext, session: OpenedSession, files: Sequence[tuple[Publish, bytes]]
) -> list[Node | GridError | None]:
    """Publish several small files by sending their data to the heads in a single request. They must
    be one batch from :func:`split_into_batches`.

    :returns: for each file its metadata, its error, or None if the heads declined the data.
    """
    for request, data in files:
        _attach(session, request, data)
    requests = [request for request, _ in files]
    outcomes = await context.session.change_together(requests, Node, session)
    for request, outcome in zip(requests, outcomes, strict=True):
        _record_refusal(context, session, request, outcome)
    return [None if isinstance(one, (Busy, NotInline)) else one for one in outcomes]


def split_into_batches(lengths: Sequence[int]) -> Iterator[slice]:
    """Split files of these lengths into consecutive runs that each fit into one request."""
    start = size = 0
    for index, length in enumerate(lengths):
        is_full = index - start == MAX_CHANGES or size + length > MAX_INLINE_REQUEST_BYTES
        if index > start and is_full:
            yield slice(start, index)
            start, size = index, 0
        size += length
    if lengths:
        yield slice(start, len(lengths))


def _attach(session: OpenedSession, request: Publish, data: bytes) -> None:
    request.data = data
    _, request.digest = digests_of(data, among_many=session.uploads > 1)


def _record_refusal(
    context: ClientContext, session: OpenedSession, request: Publish, outcome: object
) -> None:
    """If the heads declined to store a file's data with its metadata (inline), record that in the
    session, because they would decline the next file too.
    """
    now = context.runtime.clock.seconds()
    if isinstance(outcome, NotInline):
        session.record_inline_refusal(request.path, request.replication, now)
    elif isinstance(outcome, Busy):
        session.pause_inline(now)
