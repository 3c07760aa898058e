"""The data plane of a chunk server: write, read and inspect chunks."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import zip_longest

from google.protobuf.message import Message
from twisted.internet.defer import Deferred, DeferredLock, succeed
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.auth.tickets import session_scope
from filegrid.chunk import small_batch
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.load import Meter
from filegrid.chunk.open_files import OpenFiles
from filegrid.chunk.reader import ChunkReader
from filegrid.chunk.receiver import Forwarder, begin, receiver_for
from filegrid.chunk.scrub import Scrub
from filegrid.chunk.ticket_check import TicketChecker
from filegrid.chunk.volumes import Volumes
from filegrid.errors import (
    GridError,
    IntegrityError,
    InvalidRequest,
    NoSuchChunk,
    NotPermitted,
    Unavailable,
    to_fault,
)
from filegrid.model import BLOCK_BYTES, CHUNK_SERVERS, CLIENTS, HEADS, Address, Chunk, ChunkId, Role
from filegrid.net.chunks.write import max_silence_seconds
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.exchange import Exchange, expect
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import release_if_cancelled, shielded
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2, head_pb2
from filegrid.runtime import Bytes, Runtime
from filegrid.trace import part

PIECE_BYTES = 256 * 1024
"""The size of one outgoing data frame."""

SHORT_BYTES = 256 * 1024
"""Reads up to this size are sent in one piece. Cached data is read on the reactor thread, which is
faster than a thread hand-off.
"""

MAX_BATCH_BYTES = 512 * 1024
"""The size of one read in a worker thread. With less, the hand-off costs more than the read. A
transfer buffers two of these.
"""

MAX_INSPECTED = 256
"""The most replicas per inspection request, so that the response fits in a frame header."""

VERIFY_BATCH_CHUNKS = 16
"""The number of replicas verified per worker call, which amortizes the hand-off for small ones."""

READERS = CLIENTS | CHUNK_SERVERS
WRITERS = READERS | HEADS
"""The roles that may write. Heads write metadata backups and flush inline data."""

_log = Logger()


class Transfers:
    """The handlers that move chunks between the store and clients or other servers.

    :ivar scrub: records when each replica was last verified.
    """

    scrub: Scrub

    def __init__(
        self,
        runtime: Runtime,
        store: Volumes,
        inventory: Inventory,
        pool: DataPool,
        meter: Meter,
        gate: TicketChecker,
        *,
        name: str,
    ) -> None:
        self._runtime = runtime
        self._store = store
        self._inventory = inventory
        self._pool = pool
        self._meter = meter
        self._tickets = gate
        self._name = name
        self._verifying = DeferredLock()
        self._open_files = OpenFiles(runtime.clock, inventory)

    def close(self) -> None:
        """Close the cached chunk files."""
        self._open_files.close()

    # Writes.

    @answers(WRITERS, wire.WriteChunk)
    async def write(self, caller: Caller, request: wire.WriteChunk) -> wire.Written:
        """Store and forward a chunk. Respond once it is durable here and downstream (R16)."""
        self._tickets.check_writer(caller.peer, request.chunk_id, request.ticket)
        receiver = receiver_for(caller.link, self._runtime.clock, self._meter)
        caller.receive_into(receiver)
        downstream = _Downstream(list(request.next))
        try:
            with self._meter.transfer(caller.peer.name):
                await self._open_next(downstream, request, caller.call.timeout_ms / 1000)
                writer = await begin(
                    self._runtime.threads,
                    self._store,
                    ChunkId(request.chunk_id),
                    request.origin,
                    request.most_bytes,
                )
                forward = (
                    Forwarder(downstream.link, downstream.exchange) if downstream.exchange else None
                )
                chunk = await receiver.run(writer, self._runtime.threads, forward, self._admit)
        except Exception as error:
            self._store.blame(ChunkId(request.chunk_id), error)
            receiver.close()
            downstream.drop(self._pool)
            raise
        copies = 2 if downstream.exchange else 1
        self._meter.moved(network_bytes=copies * chunk.length, disk_bytes=chunk.length)
        with part("next server", is_others=True):
            written = await downstream.outcome(self._pool)
        written.stored.insert(0, self._name)
        written.length, written.digest = chunk.length, chunk.digest
        return written

    async def _admit(self, chunk: Chunk) -> None:
        self._inventory.add(chunk)

    @answers(WRITERS, wire.StoreChunks)
    async def store(self, caller: Caller, request: wire.StoreChunks) -> wire.Stored:
        """Store a batch of small chunks. Respond once they are durable on this server (R16)."""
        chunks = [Chunk.from_wire(one.chunk) for one in request.chunks]
        for chunk_id in {session_scope(chunk.id): chunk.id for chunk in chunks}.values():
            self._tickets.check_writer(caller.peer, chunk_id, request.ticket)
        size = sum(chunk.length for chunk in chunks)
        if size > small_batch.MAX_BYTES or len(chunks) > small_batch.MAX_CHUNKS:
            raise InvalidRequest(
                f"the batch of {len(chunks)} chunks and {size} bytes is too large", self._name
            )
        batch = small_batch.SmallBatch(self._runtime.clock, size)
        caller.receive_into(batch)
        with self._meter.transfer(caller.peer.name):
            with part("receiving", is_others=True):
                data, at = await batch.whole(), 0
            parts = []
            for chunk, one in zip(chunks, request.chunks, strict=True):
                parts.append((chunk, one.origin, data[at : at + chunk.length]))
                at += chunk.length
            errors = await shielded(self._keep(parts))
        self._meter.moved(network_bytes=size, disk_bytes=size)
        return wire.Stored(
            failures=[
                wire.CopyFailure(chunk_id=chunk.id, fault=to_fault(error))
                for chunk, error in zip(chunks, errors, strict=True)
                if error is not None
            ]
        )

    async def _keep(
        self, parts: Sequence[tuple[Chunk, wire.ChunkOrigin, memoryview]]
    ) -> list[GridError | None]:
        """Write a batch of small chunks to disk, and add the stored ones to the inventory. This
        must finish even if the client disconnects, so that no chunk on disk is unlisted.
        """
        errors = await self._runtime.threads.run(self._store.store, parts)
        stored = [part[0] for part, error in zip(parts, errors, strict=True) if error is None]
        if stored:
            self._inventory.add(*stored)
        return errors

    async def _open_next(
        self, downstream: _Downstream, request: wire.WriteChunk, waited_for: float
    ) -> None:
        """Start forwarding a chunk write to the next server in the write pipeline. If that fails,
        record the error in `downstream`; the local write continues.

        :param waited_for: how long the upstream sender waits for this server, in seconds.
        """
        if not request.next:
            return
        hop, *rest = request.next
        try:
            downstream.address = Address.parse(hop.address)
            downstream.link = await self._pool.acquire(downstream.address)
        except GridError as error:
            downstream.error, downstream.unreached = error, True
            return
        try:
            same = wire.WriteChunk(
                chunk_id=request.chunk_id,
                origin=request.origin,
                next=rest,
                most_bytes=request.most_bytes,
            )
            silence_seconds = max_silence_seconds(len(rest), waited_for or math.inf)
            downstream.began(downstream.link.open(same, timeout_seconds=silence_seconds))
        except GridError as error:
            downstream.error = error

    # Reads.

    @answers(READERS, wire.ReadChunk)
    async def read(self, caller: Caller, request: wire.ReadChunk) -> frame_pb2.Done:
        """Send the requested ranges of a chunk, and its block digests unless the request omits
        them. This server does not verify the data, because the reader does so end to end (R21).
        """
        self._tickets.check_reader(caller.peer, request.chunk_id, request.ticket)
        chunk = self._find(request.chunk_id)
        length = 0
        for start, size in _ranges(request):
            length += size
            if start % BLOCK_BYTES or start + size > chunk.length:
                raise InvalidRequest(
                    f"cannot read {size} bytes at offset {start} of a chunk of {chunk.length} "
                    "bytes",
                    chunk.id.hex(),
                    advice="the range must start at a multiple of 64 KiB and end within the chunk",
                )
        if request.others and not (request.without_digests and length <= SHORT_BYTES):
            raise InvalidRequest(
                "a read of several ranges must be short and must omit digests", chunk.id.hex()
            )
        with self._meter.transfer(caller.peer.name):
            try:
                await self._send(caller, request, chunk)
            except IntegrityError:
                await self.condemn(chunk, "its block digests failed verification")
                raise
        self._meter.moved(network_bytes=length, disk_bytes=length)
        return frame_pb2.Done()

    @answers(WRITERS, wire.FetchChunks)
    async def fetch(self, caller: Caller, request: wire.FetchChunks) -> wire.Fetched:
        """Send whole small chunks unverified, because the reader verifies them (R21)."""
        answer, chunks = wire.Fetched(), []
        for chunk_id, ticket in zip_longest(request.chunk_ids, request.tickets, fillvalue=b""):
            try:
                self._tickets.check_reader(caller.peer, chunk_id, ticket)
                chunks.append(self._find(chunk_id))
            except GridError as error:
                answer.failures.add(chunk_id=chunk_id, fault=to_fault(error))
        size, count = sum(chunk.length for chunk in chunks), len(request.chunk_ids)
        if size > small_batch.MAX_BYTES or count > small_batch.MAX_CHUNKS:
            raise InvalidRequest(
                f"the batch of {count} chunks and {size} bytes is too large", self._name
            )
        with self._meter.transfer(caller.peer.name):
            found = await self._runtime.threads.run(self._store.read_many, chunks)
        pieces = []
        for chunk, data in zip(chunks, found, strict=True):
            if isinstance(data, bytes):
                pieces.append(memoryview(data))
                continue
            answer.failures.add(chunk_id=chunk.id, fault=to_fault(data))
            if isinstance(data, IntegrityError):
                await self.condemn(chunk, str(data))
        caller.attach(pieces)
        self._meter.moved(network_bytes=size, disk_bytes=size)
        return answer

    async def _send(self, caller: Caller, request: wire.ReadChunk, chunk: Chunk) -> None:
        if request.length <= SHORT_BYTES:
            await self._send_short(caller, request, chunk)
            return
        run = self._runtime.threads.run
        offset, end = request.offset, request.offset + request.length
        most = self._meter.share_bytes(MAX_BATCH_BYTES)
        for_repair = caller.peer.role is Role.CHUNK
        reader = await release_if_cancelled(run(self._open, chunk, for_repair), ChunkReader.close)
        reading: Deferred[bytes] = succeed(b"")
        try:
            if not request.without_digests:
                reading = run(reader.block_digests)
                await caller.send(await reading, frame_pb2.Data.SECTION_BLOCK_DIGESTS)
            reading = run(reader.pread, min(most, end - offset), offset)
            while offset < end:
                view = memoryview(await reading)
                offset += len(view)
                if offset < end:  # read the next batch while this one is sent
                    reading = run(reader.pread, min(most, end - offset), offset)
                for start in range(0, len(view), PIECE_BYTES):
                    await caller.send(view[start : start + PIECE_BYTES])
        finally:
            reading.addBoth(lambda _: reader.close())

    async def _send_short(self, caller: Caller, request: wire.ReadChunk, chunk: Chunk) -> None:
        """Send a read of at most ``SHORT_BYTES`` together with the response, without a worker
        thread if the data is in the page cache.
        """
        found: list[Bytes] = []
        reader = self._open_files.get(chunk.id) if request.without_digests else None
        if reader is not None:
            for start, length in _ranges(request):
                data = reader.pread_cached(length, start)
                if data is None:
                    found.clear()
                    break
                found.append(data)
        if not found:
            digests, found = await shielded(self._read_short(request, chunk))
            if digests:
                await caller.send(digests, frame_pb2.Data.SECTION_BLOCK_DIGESTS)
        caller.attach([memoryview(data) for data in found])

    async def _read_short(self, request: wire.ReadChunk, chunk: Chunk) -> tuple[bytes, list[Bytes]]:
        """Read the requested ranges in a worker thread. This must finish even if the request is
        cancelled, so that the open file is cached or closed.
        """
        run = self._runtime.threads.run
        reader, digests, found = await run(self._open_and_read, request, chunk)
        self._open_files.keep(reader)
        return digests, found

    def _open_and_read(
        self, request: wire.ReadChunk, chunk: Chunk
    ) -> tuple[ChunkReader, bytes, list[Bytes]]:
        reader = self._store.open_reader(chunk)
        try:
            digests = b"" if request.without_digests else reader.block_digests()
            found: list[Bytes] = [reader.pread(size, at) for at, size in _ranges(request)]
            return reader, digests, found
        except BaseException:
            reader.close()
            raise

    def _open(self, chunk: Chunk, for_repair: bool) -> ChunkReader:
        reader = self._store.open_reader(chunk)
        if for_repair:
            try:
                reader.disable_read_ahead()
            except BaseException:
                reader.close()
                raise
        return reader

    @answers(READERS, wire.LendChunk)
    async def lend(self, caller: Caller, request: wire.LendChunk) -> wire.Lent:
        """Pass a chunk's file descriptor to a process on this machine, so that it can read the file
        directly. The reader verifies the data against the chunk's digest (R21).
        """
        self._tickets.check_reader(caller.peer, request.chunk_id, request.ticket)
        lending = self._runtime.lending
        if lending is None:
            raise InvalidRequest(
                "this server does not support passing file descriptors", self._name
            )
        chunk = self._find(request.chunk_id)
        for_repair = caller.peer.role is Role.CHUNK
        opening = self._runtime.threads.run(self._open, chunk, for_repair)
        reader = await release_if_cancelled(opening, ChunkReader.close)
        if reader.shares_file and self._tickets.needs_ticket(caller.peer):
            reader.close()
            raise NotPermitted(
                "cannot pass a file descriptor for a file that also holds other chunks",
                chunk.id.hex(),
            )
        if not for_repair:
            self._meter.record_local_read()
        return reader.lend(lending)

    @answers(READERS, wire.InspectChunks)
    async def inspect(self, caller: Caller, request: wire.InspectChunks) -> wire.Inspection:
        """Report the location of each replica, and verify it if the request asks for that."""
        if len(request.chunk_ids) > MAX_INSPECTED:
            raise InvalidRequest(f"at most {MAX_INSPECTED} chunks can be inspected at once")
        for chunk_id, ticket in zip_longest(request.chunk_ids, request.tickets, fillvalue=b""):
            self._tickets.check_reader(caller.peer, chunk_id, ticket)
        asked = [self._inventory.get(chunk_id) for chunk_id in request.chunk_ids]
        here = list(dict.fromkeys(chunk for chunk in asked if chunk is not None))
        errors: list[GridError | None] = [None] * len(here)
        if request.verify:
            errors = await self._verify_for(caller, here)
        found = {
            chunk: wire.Inspected(state=_state(error))
            for chunk, error in zip(here, errors, strict=True)
        }
        good = [chunk for chunk, error in zip(here, errors, strict=True) if error is None]
        places = await self._runtime.threads.run(self._store.locate, good)
        times = await self.scrub.last_verified_ms(good)
        for chunk, place, verified_ms in zip(good, places, times, strict=True):
            if isinstance(place, GridError):  # removed meanwhile
                found[chunk].state = _state(place)
                continue
            found[chunk].file, found[chunk].offset = place
            found[chunk].chunk.CopyFrom(chunk.to_wire())
            found[chunk].verified_ms = verified_ms
        missing = wire.Inspected(state=head_pb2.REPLICA_STATE_MISSING)
        return wire.Inspection(
            replicas=[missing if chunk is None else found[chunk] for chunk in asked]
        )

    async def _verify_for(self, caller: Caller, chunks: Sequence[Chunk]) -> list[GridError | None]:
        """Verify replicas for a caller. Requests that are not from a head run one at a time,
        because they load the disk heavily.
        """
        if caller.peer.role is Role.HEAD:
            return await self.verify(chunks)
        await self._verifying.acquire()
        try:
            return await self.verify(chunks)
        finally:
            self._verifying.release()

    async def verify(self, chunks: Sequence[Chunk]) -> list[GridError | None]:
        """Read and verify replicas, and quarantine the damaged ones.

        :returns: for each replica, None if it is good, :class:`IntegrityError` or
            :class:`NoSuchChunk` if it is bad, or another error if the disk failed, which does not
            imply that the replica is damaged.
        """
        outcomes: list[GridError | None] = []
        for start in range(0, len(chunks), VERIFY_BATCH_CHUNKS):
            some = chunks[start : start + VERIFY_BATCH_CHUNKS]
            errors = await self._runtime.threads.run(self._store.verify_many, some)
            good = []
            for chunk, error in zip(some, errors, strict=True):
                if error is None:
                    good.append(chunk)
                    self._meter.moved(disk_bytes=chunk.length)
                elif isinstance(error, (IntegrityError, NoSuchChunk)):
                    await self.condemn(chunk, str(error))
                else:
                    _log.warn("could not verify {id}: {error}", id=chunk.id.hex(), error=error)
            await self.scrub.verified(good)
            outcomes += errors
        return outcomes

    async def condemn(self, chunk: Chunk, reason: str) -> None:
        """Stop serving a damaged replica, report it to the heads, and quarantine its file."""
        if self._inventory.condemn(chunk.id) is None:
            return  # already reported by a concurrent request, or removed
        _log.error("{chunk} is damaged: {reason}", chunk=chunk.id.hex(), reason=reason)
        await self._runtime.threads.run(self._store.quarantine, chunk.id, reason)

    def _find(self, chunk_id: bytes) -> Chunk:
        chunk = self._inventory.get(chunk_id)
        if chunk is None:
            raise NoSuchChunk("this server does not hold the chunk", chunk_id.hex())
        return chunk


class _Downstream:
    """The state of forwarding a chunk to the remaining servers of the write pipeline: in flight,
    failed, or not needed because this server is the last.
    """

    link: Link
    address: Address

    def __init__(self, hops: Sequence[wire.Hop]) -> None:
        self._hops = hops
        self.exchange: Exchange | None = None
        self.error: GridError | None = None
        self.unreached = False  # True if connecting failed
        self._written: wire.Written | None = None
        self._ended: Deferred[None] | None = None

    def began(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self._ended = exchange.answer.addCallbacks(self._answered, self._failed)

    def _answered(self, answer: Message) -> None:
        self._written = expect(wire.Written, answer, self.link.peer)

    def _failed(self, failure: Failure) -> None:
        failure.trap(GridError)
        assert isinstance(failure.value, GridError)
        self.error = failure.value

    async def outcome(self, pool: DataPool) -> wire.Written:
        """Wait for the downstream servers, and return which stored the chunk and which failed."""
        if self._ended is not None:
            await self._ended
            if self._written is not None:
                pool.release(self.address, self.link)
                return self._written
            pool.drop(self.link)
        return wire.Written(failures=self._failures())

    def _failures(self) -> list[wire.HopFailure]:
        if self.error is None:
            return []
        behind = Unavailable("an earlier server in the write pipeline failed")
        return [
            wire.HopFailure(
                server=hop.server,
                fault=to_fault(behind if place else self.error),
                unreached=self.unreached,
            )
            for place, hop in enumerate(self._hops)
        ]

    def drop(self, pool: DataPool) -> None:
        """Abort the downstream write after a local failure, so that its data is discarded."""
        if self.exchange is not None:
            pool.drop(self.link)


def _state(error: GridError | None) -> head_pb2.ReplicaState.ValueType:
    """Return the replica state for the error from reading a replica: good if there is none, and
    otherwise corrupt, missing, or suspect for any other error.
    """
    if error is None:
        return head_pb2.REPLICA_STATE_GOOD
    if isinstance(error, IntegrityError):
        return head_pb2.REPLICA_STATE_CORRUPT
    if isinstance(error, NoSuchChunk):
        return head_pb2.REPLICA_STATE_MISSING
    return head_pb2.REPLICA_STATE_SUSPECT


def _ranges(request: wire.ReadChunk) -> list[tuple[int, int]]:
    """Return the offset and length of each requested range."""
    others = [(one.offset, one.length) for one in request.others]
    return [(request.offset, request.length), *others]
