"""Short-circuit reads: chunks of this machine, read from their files without their servers.

A chunk server on the reader's own machine hands over the open file of a chunk, after the same
authorization as for a read. The reader checks every block as ever (R21). Wherever that does not
work out, bytes come over the network, and nobody is told.
"""

from __future__ import annotations

from twisted.internet.defer import TimeoutError
from twisted.internet.interfaces import IDelayedCall

from filegrid.client.servers.backoff import Avoided
from filegrid.client.servers.digest_cache import DigestCache
from filegrid.errors import GridError, IntegrityError, NotPermitted, TicketRefused, Unavailable
from filegrid.hashing import BlockVerifier
from filegrid.lru import LruCache
from filegrid.model import BLOCK_BYTES, DIGEST_BYTES, Address, Chunk, ChunkId, blocks_in
from filegrid.net.chunks.local_read import open_local
from filegrid.net.rpc.dial import DataPool
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire.head_pb2 import Replica
from filegrid.runtime import Bytes, LentFile, Runtime

MAX_LOANS = 64
"""Files kept open for the next read."""

IDLE_SECONDS = 30.0
"""A file that nobody read for so long is closed: as long as it is open, its space is not free."""

DISTANT_SECONDS = 300.0
"""A server that is elsewhere, or does not lend, is asked again after so long."""

READ_SECONDS = 5.0
"""A disk that gives nothing for so long is left for another replica."""

BATCH_BYTES = 4 * 1024 * 1024
"""Read and checked by one call of a thread: handing over costs as much as half a MiB."""

INLINE_BYTES = 4 * BLOCK_BYTES
"""Up to this many bytes that are in memory are taken where we are: a thread would take longer."""


class LocalChunk:
    """An open chunk file of a server on this machine."""

    def __init__(self, replica: Replica, chunk: Chunk, file: LentFile, lent: wire.Lent) -> None:
        self.replica = replica
        self.chunk = chunk
        self.verifier: BlockVerifier | None = None
        self._file = file
        self._lent = lent
        self._users = 0
        self._ended = False

    def load_digests(self) -> BlockVerifier:
        """Blocks. :raises IntegrityError: where they are not what the chunk was made from."""
        length = blocks_in(self.chunk.length) * DIGEST_BYTES
        return BlockVerifier(self.chunk, self._file.pread(length, self._lent.digests_offset))

    def read(self, offset: int, length: int) -> bytes:
        """Whole blocks, checked. Blocks.

        :raises IntegrityError: where they do not match their digests.
        :raises OSError: where they cannot be read.
        """
        data = self._file.pread(length, self._lent.offset + offset)
        self._check(offset, length, data)
        return data

    def read_cached(self, offset: int, length: int) -> Bytes | None:
        """The same where it takes no waiting; else None."""
        data = self._file.pread_cached(length, self._lent.offset + offset)
        if data is not None:
            self._check(offset, length, data)
        return data

    def use(self) -> None:
        self._users += 1

    def leave(self) -> None:
        self._users -= 1
        self._close_unused()

    def end(self) -> None:
        """Close the file once nobody reads it any more."""
        self._ended = True
        self._close_unused()

    def _close_unused(self) -> None:
        if self._ended and not self._users:
            self._file.close()

    def _check(self, offset: int, length: int, data: Bytes) -> None:
        assert self.verifier is not None
        if len(data) < length:
            raise IntegrityError("the file of the chunk ends too early", self.chunk.id.hex())
        self.verifier.check(offset // BLOCK_BYTES, data)


class ShortCircuit:
    """The open files that we have, and which servers lend none."""

    def __init__(self, runtime: Runtime, pool: DataPool, digests: DigestCache) -> None:
        self._runtime = runtime
        self._pool = pool
        self._digests = digests
        self._distant = Avoided(runtime.clock, DISTANT_SECONDS)
        self._small_bytes = 0  # of chunks whose files are not lent
        self._short_circuit: LruCache[ChunkId, tuple[LocalChunk, IDelayedCall]] = LruCache(
            MAX_LOANS, on_evict=lambda _, entry: _release(*entry)
        )

    def distant(self) -> set[str]:
        """Servers that are known to be elsewhere."""
        return self._distant.servers()

    async def borrow(
        self, replica: Replica, chunk: Chunk, ticket: bytes = b""
    ) -> LocalChunk | None:
        """The file of this replica; None where it has to be read over the network.

        :param ticket: opens the chunk, where one is needed.
        :raises TicketRefused: where it does not; the network would be no way round it.
        """
        if self._runtime.lending is None:
            return None
        if (known := self._touch(chunk.id)) is not None:
            return known
        if replica.server in self._distant.servers() or chunk.length <= self._small_bytes:
            return None
        try:
            local_chunk = await self._borrow(replica, chunk, ticket)
        except TicketRefused:
            raise
        except NotPermitted:  # small chunks share files
            self._small_bytes = max(self._small_bytes, chunk.length)
            return None
        except (GridError, OSError):
            local_chunk = None  # whatever it is, a read over the network meets it too, or goes well
        if local_chunk is None:
            self._distant.add([replica.server])
            return None
        if chunk.id in self._short_circuit:  # another reader was as fast
            local_chunk.end()
            return self._touch(chunk.id)
        timer = self._runtime.clock.callLater(IDLE_SECONDS, self.forget, chunk.id)
        self._short_circuit.put(chunk.id, (local_chunk, timer))
        return local_chunk

    def forget(self, chunk_id: ChunkId) -> None:
        """The file is of no use any more."""
        if entry := self._short_circuit.pop(chunk_id):
            _release(*entry)

    def close(self) -> None:
        for chunk_id in list(self._short_circuit):
            self.forget(chunk_id)

    def _touch(self, chunk_id: ChunkId) -> LocalChunk | None:
        entry = self._short_circuit.get(chunk_id)
        if entry is None:
            return None
        local_chunk, timer = entry
        timer.reset(IDLE_SECONDS)
        return local_chunk

    async def _borrow(self, replica: Replica, chunk: Chunk, ticket: bytes) -> LocalChunk | None:
        address = Address.parse(replica.address)
        borrowed = await open_local(self._runtime, self._pool, address, chunk.id, ticket)
        if borrowed is None:
            return None
        local_chunk = LocalChunk(replica, chunk, *borrowed)
        local_chunk.verifier = self._digests.get(chunk.id)
        if local_chunk.verifier is None:
            try:
                local_chunk.verifier = await self._runtime.threads.run(local_chunk.load_digests)
            except BaseException:
                local_chunk.end()
                raise
            self._digests.put(chunk.id, local_chunk.verifier)
        return local_chunk


def _release(local_chunk: LocalChunk, idle_timer: IDelayedCall) -> None:
    if idle_timer.active():
        idle_timer.cancel()
    local_chunk.end()


class ShortCircuitRead:
    """One range of a borrowed chunk; as :class:`filegrid.client.read.replica.ReplicaRead`.

    :param offset: a multiple of 64 KiB.
    :param end: likewise, or the chunk's length.
    :ivar offset: of what comes next.
    """

    def __init__(
        self,
        runtime: Runtime,
        short_circuit: ShortCircuit,
        local_chunk: LocalChunk,
        offset: int,
        end: int,
    ) -> None:
        self.replica = local_chunk.replica
        self.chunk = local_chunk.chunk
        self._runtime = runtime
        self._short_circuit = short_circuit
        self._local_chunk = local_chunk
        self.offset = offset
        self._end = end

    async def next(self) -> list[memoryview]:
        """The next whole blocks, verified.

        :raises IntegrityError: where they are not what was written.
        :raises Unavailable: where they cannot be read.
        """
        length = min(BATCH_BYTES, self._end - self.offset)
        self._local_chunk.use()
        try:
            data: Bytes | None = None
            if length <= INLINE_BYTES:
                data = self._local_chunk.read_cached(self.offset, length)
            if data is None:
                reading = self._runtime.threads.run(self._local_chunk.read, self.offset, length)
                data = await reading.addTimeout(READ_SECONDS, self._runtime.clock)
        except IntegrityError:
            self._short_circuit.forget(self.chunk.id)
            raise
        except (OSError, TimeoutError) as error:
            self._short_circuit.forget(self.chunk.id)
            raise Unavailable(f"its file cannot be read ({error})", self.replica.server) from None
        finally:
            self._local_chunk.leave()
        self.offset += length
        return [memoryview(data)]

    def drop(self) -> None:
        """Nothing is under way between two calls of :meth:`next`."""
