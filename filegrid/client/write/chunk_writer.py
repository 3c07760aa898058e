"""Store one chunk: place it, send it, count the replicas, and retry until there are enough."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from filegrid.client.core.retry import RetryBudget, as_timeout
from filegrid.client.local.payload import Payload
from filegrid.client.servers.context import MAX_TICKETS, ClientContext
from filegrid.client.size_limits import is_batched
from filegrid.client.write.allocation import Allocator
from filegrid.client.write.attempt import Attempt
from filegrid.client.write.pipeline import Pipeline
from filegrid.errors import GridError, TicketRefused, Unavailable
from filegrid.model import Chunk
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin


class ChunkWriter:
    """Stores the chunks of one upload.

    :param origin: the header fields that all chunks of the upload have in common.
    :param moved: called with each further number of bytes sent; resent bytes do not count.
    """

    def __init__(
        self,
        context: ClientContext,
        allocator: Allocator,
        origin: ChunkOrigin,
        moved: Callable[[int], None],
    ) -> None:
        self._context = context
        self._allocator = allocator
        self._origin = origin
        self._moved = moved

    async def store(self, place: ChunkOrigin, payload: Payload) -> Chunk:
        """Write a chunk and return once it is durable on enough servers (R16).

        Each attempt gets its own list of chunk servers and a new chunk id, because an id is never
        reused (R15).

        :param place: the header fields that are specific to this chunk, such as its index in the
            file.
        :raises Unavailable: if no attempt succeeded within the timeout.
        :raises NoSpace: if no server has space for the chunk.
        :raises SourceChanged: if the local file changed.
        """
        origin = ChunkOrigin()
        origin.MergeFrom(self._origin)
        origin.MergeFrom(place)
        context, allocator = self._context, self._allocator
        send: Callable[[], Awaitable[Attempt]]
        if is_batched(payload.length, in_memory=payload.in_memory):
            send = await context.write_batcher.sender(
                allocator.session, allocator.replication, origin, payload.read(0, payload.length)
            )
            retries = _Retries(context.session.retry_budget(), self._moved)
        else:
            retries = _Retries(context.session.retry_budget(), self._moved)
            send = Pipeline(context, allocator, origin, payload, retries.reached).send
        while True:
            attempt = await send()
            if attempt.chunk is not None and attempt.replicas >= attempt.required_replicas:
                retries.reached(payload.length)
                return attempt.chunk
            allocator.avoid(attempt.avoid)
            await retries.pause(attempt.error or _too_few_replicas(attempt))


class _Retries:
    """The retry budget of one chunk, renewed whenever an attempt sends more of it than any earlier
    one.
    """

    def __init__(self, retry_budget: RetryBudget, moved: Callable[[int], None]) -> None:
        self._retry_budget = retry_budget
        self._moved = moved
        self._furthest = 0
        self._refused_tickets = 0

    def reached(self, offset: int) -> None:
        """Record that an attempt has sent the chunk up to `offset`."""
        if offset > self._furthest:
            self._moved(offset - self._furthest)
            self._furthest = offset
            self._retry_budget.renew()

    async def pause(self, error: GridError) -> None:
        """Wait before the next attempt to write the chunk.

        :raises GridError: `error`, once the time or attempts allowed for retries are used up.
        """
        if isinstance(error, TicketRefused):  # the next placement brings a new ticket
            self._refused_tickets += 1
            if self._refused_tickets >= MAX_TICKETS:
                raise error
        elif not await self._retry_budget.pause(error.retry_after_seconds):
            raise as_timeout(error)


def _too_few_replicas(attempt: Attempt) -> Unavailable:
    reasons = "; ".join(f"{server}: {error.what}" for server, error in attempt.failures.items())
    return Unavailable(
        f"too few chunk servers stored the chunk: {attempt.replicas} of the"
        f" {attempt.required_replicas} required ({reasons})",
        retry_after_seconds=attempt.retry_after_seconds,
    )
