"""Send a large chunk through a pipeline of chunk servers."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from filegrid.client.local.payload import Payload
from filegrid.client.servers.context import ClientContext
from filegrid.client.write.allocation import Allocator
from filegrid.client.write.attempt import Attempt
from filegrid.errors import (
    Cancelled,
    GridError,
    IntegrityError,
    TicketRefused,
    from_fault,
)
from filegrid.model import Address, Chunk, ChunkId, Digest
from filegrid.net.chunks.write import store_chunk
from filegrid.net.tasks import gather
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import head_pb2
from filegrid.runtime import Bytes


class Pipeline:
    """Sends one chunk to its first server, which forwards it to the others.

    :param reached: called with the offset up to which the chunk has been sent.
    """

    def __init__(
        self,
        context: ClientContext,
        allocator: Allocator,
        origin: wire.ChunkOrigin,
        payload: Payload,
        reached: Callable[[int], None],
    ) -> None:
        self._context = context
        self._allocator = allocator
        self._origin = origin
        self._payload = payload
        self._reached = reached
        self._is_direct = False  # forwarding failed once, so send to each server separately

    async def send(self) -> Attempt:
        """Make one attempt to write the chunk, to the next list of chunk servers from the leader.

        :raises GridError: if there is no placement, or the payload cannot be read.
        """
        targets = await self._allocator.targets(self._payload.length)
        chains = (
            [[one] for one in targets] if self._is_direct else self._context.routes.plan(targets)
        )
        try:
            return await self._write(chains)
        except _SourceFailed as failure:
            raise failure.error from None

    async def _write(self, chains: Sequence[Sequence[head_pb2.Target]]) -> Attempt:
        chunk_id = ChunkId(self._allocator.session.unique_id())
        sent = await gather(self._send(chunk_id, chain) for chain in chains)
        failures = {server: error for one in sent for server, error in one.failures.items()}
        blamed = {server for one in sent for server in one.blamed}
        digests = {one.digest for one in sent if one.digest is not None}
        required = self._allocator.required_replicas
        if not digests:
            return Attempt(None, 0, required, failures, next(iter(failures.values())), blamed)
        if len(digests) > 1:
            changed = IntegrityError("the data changed while it was being sent")
            return Attempt(None, 0, required, failures, changed, blamed)
        self._is_direct |= any(one.stored and one.failures for one in sent)
        stored = {server for one in sent for server in one.stored}
        chunk = Chunk(id=chunk_id, length=self._payload.length, digest=digests.pop())
        return Attempt(chunk, len(stored), required, failures, avoid=blamed)

    async def _send(self, chunk_id: ChunkId, pipeline: Sequence[head_pb2.Target]) -> _Sent:
        """Send the chunk down one chain of servers; their failures are returned, not raised."""
        payload = self._payload
        first, *rest = pipeline
        request = wire.WriteChunk(
            chunk_id=chunk_id,
            origin=self._origin,
            next=[wire.Hop(server=target.server, address=target.address) for target in rest],
            most_bytes=payload.length,
            ticket=self._allocator.session.ticket,
        )
        try:
            written, digest = await store_chunk(
                self._context.pool,
                Address.parse(first.address),
                request,
                partial(self._read, payload),
                self._reached,
                self._context.cap_timeout,
            )
        except Cancelled:
            raise
        except TicketRefused as refusal:  # the ticket expired; the next placement brings a new one
            return _Sent(failures={first.server: refusal}, blamed=())
        except GridError as error:
            self._context.report(first.server, error)
            return _Sent(failures={first.server: error}, blamed={first.server})
        if written.digest != digest or written.length != payload.length:
            other = IntegrityError(
                "the chunk server stored data that differs from what was sent", first.server
            )
            return _Sent(failures={first.server: other}, blamed={first.server})
        failures = {one.server: from_fault(one.fault) for one in written.failures}
        blamed: set[str] = set()
        if failures:  # servers after the first failure were merely not reached
            failed = written.failures[0]
            via = ""
            if failed.unreached:
                # Its predecessor could not reach it, but this client may be able to.
                names = [target.server for target in pipeline]
                via = names[names.index(failed.server) - 1]
                self._context.routes.learn(via, failed.server)
            else:
                blamed.add(failed.server)
            self._context.report(failed.server, failures[failed.server], via=via)
        return _Sent(digest=digest, stored=written.stored, failures=failures, blamed=blamed)

    async def _read(self, payload: Payload, offset: int, length: int) -> Bytes:
        if payload.in_memory:
            return payload.read(offset, length)
        try:
            return await self._context.runtime.threads.run(payload.read, offset, length)
        except GridError as error:
            raise _SourceFailed(error) from error


@dataclass(frozen=True, slots=True, kw_only=True)
class _Sent:
    """The result of sending a chunk through one pipeline.

    :ivar digest: the digest of the stored data; None if no server stored it.
    :ivar failures: the error of each server that did not store it.
    :ivar blamed: the servers to avoid as a result.
    """

    digest: Digest | None = None
    stored: Sequence[str] = ()
    failures: Mapping[str, GridError]
    blamed: Collection[str]


class _SourceFailed(Exception):
    """The payload could not be read, so trying another chunk server would not help."""

    def __init__(self, error: GridError) -> None:
        super().__init__(str(error))
        self.error = error
