"""Write the head's own chunks: flushed inline data, merged extents and metadata backups.

Each write belongs to an internal session. If the head crashes or loses leadership before it has
published a chunk, the session expires and the chunk is garbage collected (R14).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeAlias

from filegrid.errors import Cancelled, GridError, IntegrityError, NoSpace, Unavailable
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.internal_session import InternalSession
from filegrid.head.servers.placement import Candidate, place
from filegrid.head.state.redundancy_scheme import RedundancyScheme
from filegrid.levels import Level, supported_level
from filegrid.model import Address, Chunk, ChunkId, Digest
from filegrid.net.chunks.write_batch import store_batch
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import gather
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin, Hop, StoreChunks, WriteChunk, Written
from filegrid.protocol.wire.values_pb2 import SPREAD_HOST, Spread
from filegrid.runtime import Runtime

MAX_ATTEMPTS = 3
"""Attempts to write one chunk. Each uses a new id (R15) and avoids the servers that failed."""

AVOID_SECONDS = 10.0
"""How long the head sends no batches of chunks to a server that failed to store one. If too few
servers remain, no batches are sent at all: their chunks could not be published, and would take up
space until collected.
"""

BATCH_SILENCE_SECONDS = 8.0
"""A batch fails on a server that makes no progress for this long."""

Send: TypeAlias = Callable[[Hop, WriteChunk], Awaitable[tuple[Written, Digest]]]
"""Sends a chunk's bytes to the first server of a pipeline. Returns that server's answer and the
digest that the chunk must have."""


class ChunkWriter:
    """Places chunks, sends them, and checks that enough servers have stored them (R16).

    :param new_session: returns an internal session that is not open yet.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        pool: DataPool,
        *,
        min_replicas: int,
        new_session: Callable[[], InternalSession],
    ) -> None:
        self._runtime = runtime
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._pool = pool
        self._min_replicas = min_replicas
        self._new_session = new_session
        self._avoided_until: dict[str, float] = {}

    async def open_session(self) -> InternalSession:
        """Open a client-like session in which this head allocates ids for its own chunks and
        commits them. The caller closes it.
        """
        session = self._new_session()
        await session.open()
        return session

    async def write(
        self,
        session: InternalSession,
        scheme: RedundancyScheme,
        origin: ChunkOrigin,
        length: int,
        send: Send,
    ) -> Chunk:
        """Write one chunk through a pipeline of servers, retrying on other servers if it fails.

        :raises GridError: if the chunk cannot be placed, or the error of the last attempt.
        """
        failed: set[str] = set()
        error = GridError("no attempt was made")
        for _ in range(MAX_ATTEMPTS):
            await session.renew()
            first, *rest = (self.hop(one.name) for one in self._place_chunk(scheme, length, failed))
            chunk_id = ChunkId(session.new_id())
            request = WriteChunk(chunk_id=chunk_id, origin=origin, next=rest, most_bytes=length)
            try:
                written, digest = await send(first, request)
            except Cancelled:
                raise
            except GridError as failure:
                failed.add(first.server)
                error = failure
                continue
            stored, quorum = len(set(written.stored)), scheme.write_quorum(self._min_replicas)
            if (written.length, written.digest) != (length, digest):
                failed.add(first.server)
                error = IntegrityError("the stored chunk has the wrong digest", first.server)
            elif stored < quorum:
                failed.update(one.server for one in written.failures)
                why = "; ".join(f"{one.server}: {one.fault.what}" for one in written.failures)
                error = Unavailable(f"only {stored} of {quorum} replicas were stored ({why})")
            else:
                return Chunk(chunk_id, length, digest)
        raise error

    async def write_batch(
        self,
        scheme: RedundancyScheme,
        spread: Spread.ValueType,
        request: StoreChunks,
        body: memoryview,
    ) -> dict[ChunkId, GridError]:
        """Send a batch of small chunks to one set of servers in parallel, without retrying.

        :returns: the chunks that at least one of the servers did not store, and why.
        :raises Unavailable: if too few servers accept batches.
        :raises NoSpace: if too few of those servers have enough free space.
        """
        failed: dict[ChunkId, GridError] = {}

        async def send(name: str) -> None:
            address = Address.parse(self._roster[name].address)
            try:
                missing = await store_batch(
                    self._pool, address, request, body, BATCH_SILENCE_SECONDS
                )
            except Cancelled:
                raise
            except GridError as error:
                missing = {ChunkId(one.chunk.id): error for one in request.chunks}
            if missing:
                self._avoided_until[name] = self._runtime.clock.seconds() + AVOID_SECONDS
                failed.update(missing)

        await gather(send(one.name) for one in self._place_batch(scheme, spread, len(body)))
        return failed

    def batch_candidates(self) -> list[Candidate]:
        """Return the writable servers that accept batches of small chunks from a head, and have not
        failed to store one recently.
        """
        now = self._runtime.clock.seconds()
        self._avoided_until = {name: end for name, end in self._avoided_until.items() if end > now}
        return [
            one
            for one in self._capacity.candidates()
            if one.name not in self._avoided_until
            and (link := self._roster[one.name].link) is not None
            and supported_level(link.peer_hello) >= Level.INLINE
        ]

    def hop(self, name: str) -> Hop:
        """Return the name and address of a server, as a pipeline lists them."""
        return Hop(server=name, address=self._roster[name].address)

    def _place_chunk(
        self, scheme: RedundancyScheme, length: int, failed: set[str]
    ) -> list[Candidate]:
        """Choose servers for a new chunk, using those in `failed` only if the others are too
        few.
        """
        candidates = self._capacity.candidates()
        others = [one for one in candidates if one.name not in failed]
        try:
            return self._place(others, scheme, length)
        except (NoSpace, Unavailable):
            return self._place(candidates, scheme, length)

    def _place_batch(
        self, scheme: RedundancyScheme, spread: Spread.ValueType, length: int
    ) -> list[Candidate]:
        candidates = self.batch_candidates()
        if spread == SPREAD_HOST:
            candidates = [one.apart() for one in candidates]
        return self._place(candidates, scheme, length)

    def _place(
        self, candidates: Sequence[Candidate], scheme: RedundancyScheme, length: int
    ) -> list[Candidate]:
        """Choose at least a write quorum of servers. Repair adds the missing replicas later."""
        quorum = scheme.write_quorum(self._min_replicas)
        chosen = place(candidates, scheme.replicas, chunk_bytes=length, random=self._runtime.random)
        if len(chosen) >= quorum:
            return chosen
        if len(candidates) >= quorum:
            raise NoSpace(
                f"too few chunk servers have {length} bytes of free space ({quorum} required)",
                advice="add space, or remove files with 'filegrid rm --now'",
            )
        raise Unavailable(
            f"too few chunk servers accept writes ({len(candidates)} available, {quorum} required)"
        )
