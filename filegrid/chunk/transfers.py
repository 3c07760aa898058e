"""The data plane of a chunk server: chunks come in and go out, and are looked at."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import zip_longest

from google.protobuf.message import Message
from twisted.internet.defer import Deferred, DeferredLock, succeed
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.auth.tickets import session_part
from filegrid.chunk import small_batch
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.load import Meter
from filegrid.chunk.open_files import OpenFiles
from filegrid.chunk.reader import ChunkReader
from filegrid.chunk.receiver import Forwarder, begin, receiver_for
from filegrid.chunk.scrub import Scrub
from filegrid.chunk.ticket_check import Gate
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
from filegrid.net.tasks import claimed, shielded
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2, head_pb2
from filegrid.runtime import Bytes, Runtime
from filegrid.trace import part

PIECE_BYTES = 256 * 1024
"""Sent as one frame."""

SHORT_BYTES = 256 * 1024
"""Up to this much goes out in one piece; from memory it is read where we are, as a change of
threads takes longer."""

MAX_BATCH_BYTES = 512 * 1024
"""Read by one call of a thread; less, and handing over costs more than the work. A transfer holds
two."""

MAX_INSPECTED = 256
"""Replicas in one question: the answer fits in a frame's header."""

VERIFIED_TOGETHER = 16
"""Replicas read by one call of a thread: for small ones, handing over costs more than the work."""

READERS = CLIENTS | CHUNK_SERVERS
WRITERS = READERS | HEADS
"""Heads keep backups of the metadata on the chunk servers, and pass on what came with names."""

_log = Logger()


class Transfers:
    """Moves chunks between the store and those who ask, clients and peers.

    :ivar scrub: keeps when each replica was verified last.
    """

    scrub: Scrub

    def __init__(
        self,
        runtime: Runtime,
        store: Volumes,
        inventory: Inventory,
        pool: DataPool,
        meter: Meter,
        gate: Gate,
        *,
        name: str,
    ) -> None:
        self._runtime = runtime
        self._store = store
        self._inventory = inventory
        self._pool = pool
        self._meter = meter
        self._gate = gate
        self._name = name
        self._verifying = DeferredLock()
        self._open_files = OpenFiles(runtime.clock, inventory)

    def close(self) -> None:
        """The files that are open in case somebody reads on."""
        self._open_files.close()

    # Coming in.

    @answers(WRITERS, wire.WriteChunk)
    async def write(self, caller: Caller, request: wire.WriteChunk) -> wire.Written:
        """Store a chunk and pass it on (R16: answered once it is durable here and behind us)."""
        self._gate.check_writer(caller.peer, request.chunk_id, request.ticket)
        intake = receiver_for(caller.link, self._runtime.clock, self._meter)
        caller.receive_into(intake)
        onward = _Onward(list(request.next))
        try:
            with self._meter.transfer(caller.peer.name):
                await self._open_next(onward, request, caller.call.timeout_ms / 1000)
                writer = await begin(
                    self._runtime.threads,
                    self._store,
                    ChunkId(request.chunk_id),
                    request.origin,
                    request.most_bytes,
                )
                forward = Forwarder(onward.link, onward.exchange) if onward.exchange else None
                chunk = await intake.run(writer, self._runtime.threads, forward, self._admit)
        except Exception as error:
            self._store.blame(ChunkId(request.chunk_id), error)
            intake.close()
            onward.drop(self._pool)
            raise
        copies = 2 if onward.exchange else 1
        self._meter.moved(network_bytes=copies * chunk.length, disk_bytes=chunk.length)
        with part("next server", is_others=True):
            written = await onward.outcome(self._pool)
        written.stored.insert(0, self._name)
        written.length, written.digest = chunk.length, chunk.digest
        return written

    async def _admit(self, chunk: Chunk) -> None:
        self._inventory.add(chunk)

    @answers(WRITERS, wire.StoreChunks)
    async def store(self, caller: Caller, request: wire.StoreChunks) -> wire.Stored:
        """Store small chunks that come together (R16: answered once they are durable here)."""
        chunks = [Chunk.from_wire(one.chunk) for one in request.chunks]
        for chunk_id in {session_part(chunk.id): chunk.id for chunk in chunks}.values():
            self._gate.check_writer(caller.peer, chunk_id, request.ticket)
        size = sum(chunk.length for chunk in chunks)
        if size > small_batch.MAX_BYTES or len(chunks) > small_batch.MAX_CHUNKS:
            raise InvalidRequest(f"{len(chunks)} chunks of {size} bytes at once", self._name)
        coming = small_batch.SmallBatch(self._runtime.clock, size)
        caller.receive_into(coming)
        with self._meter.transfer(caller.peer.name):
            with part("receiving", is_others=True):
                data, at = await coming.whole(), 0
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
        """To the end, also where the client is gone: what is on disk must be known here."""
        errors = await self._runtime.threads.run(self._store.store, parts)
        stored = [part[0] for part, error in zip(parts, errors, strict=True) if error is None]
        if stored:
            self._inventory.add(*stored)
        return errors

    async def _open_next(
        self, onward: _Onward, request: wire.WriteChunk, waited_for: float
    ) -> None:
        """Begin the same write at the next server; where that fails, go on without those behind.

        :param waited_for: how many seconds of our silence end the write.
        """
        if not request.next:
            return
        hop, *rest = request.next
        try:
            onward.address = Address.parse(hop.address)
            onward.link = await self._pool.acquire(onward.address)
        except GridError as error:
            onward.error, onward.unreached = error, True
            return
        try:
            same = wire.WriteChunk(
                chunk_id=request.chunk_id,
                origin=request.origin,
                next=rest,
                most_bytes=request.most_bytes,
            )
            silence_seconds = max_silence_seconds(len(rest), waited_for or math.inf)
            onward.began(onward.link.open(same, timeout_seconds=silence_seconds))
        except GridError as error:
            onward.error = error

    # Going out.

    @answers(READERS, wire.ReadChunk)
    async def read(self, caller: Caller, request: wire.ReadChunk) -> frame_pb2.Done:
        """Send block digests and blocks as they are on disk: the reader verifies (R21)."""
        self._gate.check_reader(caller.peer, request.chunk_id, request.ticket)
        chunk = self._find(request.chunk_id)
        length = 0
        for start, size in _ranges(request):
            length += size
            if start % BLOCK_BYTES or start + size > chunk.length:
                raise InvalidRequest(
                    f"bytes {start}+{size} of a chunk of {chunk.length}",
                    chunk.id.hex(),
                    advice="begin at a multiple of 64 KiB and end within the chunk",
                )
        if request.others and not (request.without_digests and length <= SHORT_BYTES):
            raise InvalidRequest("several ranges are short, and without digests", chunk.id.hex())
        with self._meter.transfer(caller.peer.name):
            try:
                await self._send(caller, request, chunk)
            except IntegrityError:
                await self.condemn(chunk, "its block digests are damaged")
                raise
        self._meter.moved(network_bytes=length, disk_bytes=length)
        return frame_pb2.Done()

    @answers(WRITERS, wire.FetchChunks)
    async def fetch(self, caller: Caller, request: wire.FetchChunks) -> wire.Fetched:
        """Send whole small chunks as they are on disk: the reader verifies (R21)."""
        answer, chunks = wire.Fetched(), []
        for chunk_id, ticket in zip_longest(request.chunk_ids, request.tickets, fillvalue=b""):
            try:
                self._gate.check_reader(caller.peer, chunk_id, ticket)
                chunks.append(self._find(chunk_id))
            except GridError as error:
                answer.failures.add(chunk_id=chunk_id, fault=to_fault(error))
        size, count = sum(chunk.length for chunk in chunks), len(request.chunk_ids)
        if size > small_batch.MAX_BYTES or count > small_batch.MAX_CHUNKS:
            raise InvalidRequest(f"{count} chunks of {size} bytes at once", self._name)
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
        reader = await claimed(run(self._open, chunk, for_repair), ChunkReader.close)
        reading: Deferred[bytes] = succeed(b"")
        try:
            if not request.without_digests:
                reading = run(reader.block_digests)
                await caller.send(await reading, frame_pb2.Data.SECTION_BLOCK_DIGESTS)
            reading = run(reader.pread, min(most, end - offset), offset)
            while offset < end:
                view = memoryview(await reading)
                offset += len(view)
                if offset < end:  # while this goes out, the next is read
                    reading = run(reader.pread, min(most, end - offset), offset)
                for start in range(0, len(view), PIECE_BYTES):
                    await caller.send(view[start : start + PIECE_BYTES])
        finally:
            reading.addBoth(lambda _: reader.close())

    async def _send_short(self, caller: Caller, request: wire.ReadChunk, chunk: Chunk) -> None:
        """All at once with the answer; what is in memory of an open file comes without a thread."""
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
        """To the end, also where nobody waits for it any more: the file is kept, or closed."""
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
                reader.give_way()
            except BaseException:
                reader.close()
                raise
        return reader

    @answers(READERS, wire.LendChunk)
    async def lend(self, caller: Caller, request: wire.LendChunk) -> wire.Lent:
        """Let a reader on this machine read a chunk's file itself; it verifies as ever (R21)."""
        self._gate.check_reader(caller.peer, request.chunk_id, request.ticket)
        lending = self._runtime.lending
        if lending is None:
            raise InvalidRequest("this server lends no files", self._name)
        chunk = self._find(request.chunk_id)
        for_repair = caller.peer.role is Role.CHUNK
        opening = self._runtime.threads.run(self._open, chunk, for_repair)
        reader = await claimed(opening, ChunkReader.close)
        if reader.shares_file and self._gate.needs_ticket(caller.peer):
            reader.close()
            raise NotPermitted("there are chunks of others in its file", chunk.id.hex())
        if not for_repair:
            self._meter.lent()
        return reader.lend(lending)

    @answers(READERS, wire.InspectChunks)
    async def inspect(self, caller: Caller, request: wire.InspectChunks) -> wire.Inspection:
        """Where replicas lie and, where asked, whether all of each is as it should be."""
        if len(request.chunk_ids) > MAX_INSPECTED:
            raise InvalidRequest(f"at most {MAX_INSPECTED} chunks can be inspected at once")
        for chunk_id, ticket in zip_longest(request.chunk_ids, request.tickets, fillvalue=b""):
            self._gate.check_reader(caller.peer, chunk_id, ticket)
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
            if isinstance(place, GridError):  # it went meanwhile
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
        """Clients have their turn one after the other: it is long work for the disk."""
        if caller.peer.role is Role.HEAD:
            return await self.verify(chunks)
        await self._verifying.acquire()
        try:
            return await self.verify(chunks)
        finally:
            self._verifying.release()

    async def verify(self, chunks: Sequence[Chunk]) -> list[GridError | None]:
        """Read all of these replicas and compare; damaged ones are condemned.

        :returns: for each None where it is good, an :class:`IntegrityError` or
            :class:`NoSuchChunk` where it is not, or another error where the disk failed, which
            says nothing about the replica.
        """
        outcomes: list[GridError | None] = []
        for start in range(0, len(chunks), VERIFIED_TOGETHER):
            some = chunks[start : start + VERIFIED_TOGETHER]
            errors = await self._runtime.threads.run(self._store.verify_many, some)
            good = []
            for chunk, error in zip(some, errors, strict=True):
                if error is None:
                    good.append(chunk)
                    self._meter.moved(disk_bytes=chunk.length)
                elif isinstance(error, (IntegrityError, NoSuchChunk)):
                    await self.condemn(chunk, str(error))
                else:
                    _log.warn("{id} was not verified: {error}", id=chunk.id.hex(), error=error)
            await self.scrub.verified(good)
            outcomes += errors
        return outcomes

    async def condemn(self, chunk: Chunk, reason: str) -> None:
        """Serve it no more, tell the heads, and set its file aside."""
        if self._inventory.condemn(chunk.id) is None:
            return  # somebody else found it at the same time, or it was removed
        _log.error("{chunk} is damaged: {reason}", chunk=chunk.id.hex(), reason=reason)
        await self._runtime.threads.run(self._store.quarantine, chunk.id, reason)

    def _find(self, chunk_id: bytes) -> Chunk:
        chunk = self._inventory.get(chunk_id)
        if chunk is None:
            raise NoSuchChunk("this server does not hold the chunk", chunk_id.hex())
        return chunk


class _Onward:
    """The write at the rest of the pipeline: under way, failed, or none."""

    link: Link
    address: Address

    def __init__(self, hops: Sequence[wire.Hop]) -> None:
        self._hops = hops
        self.exchange: Exchange | None = None
        self.error: GridError | None = None
        self.unreached = False  # as no connection came up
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
        """What those behind us stored, and who did not."""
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
        behind = Unavailable("the server before it in the pipeline failed")
        return [
            wire.HopFailure(
                server=hop.server,
                fault=to_fault(behind if place else self.error),
                unreached=self.unreached,
            )
            for place, hop in enumerate(self._hops)
        ]

    def drop(self, pool: DataPool) -> None:
        """We failed: those behind us must not keep what they have."""
        if self.exchange is not None:
            pool.drop(self.link)


def _state(error: GridError | None) -> head_pb2.ReplicaState.ValueType:
    """What reading a replica says of it."""
    if error is None:
        return head_pb2.REPLICA_STATE_GOOD
    if isinstance(error, IntegrityError):
        return head_pb2.REPLICA_STATE_CORRUPT
    if isinstance(error, NoSuchChunk):
        return head_pb2.REPLICA_STATE_MISSING
    return head_pb2.REPLICA_STATE_SUSPECT


def _ranges(request: wire.ReadChunk) -> list[tuple[int, int]]:
    """Where each that is wanted begins, and how long it is."""
    others = [(one.offset, one.length) for one in request.others]
    return [(request.offset, request.length), *others]
