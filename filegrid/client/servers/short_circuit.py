"""Short-circuit reads: read chunk files on the client's own machine directly.

A local chunk server passes the chunk's file descriptor after the same authorization as for a normal
read. The client still verifies every block (R21). On any failure it silently falls back to the
network.
"""

from __future__ import annotations

from twisted.internet.defer import TimeoutError
from twisted.internet.interfaces import IDelayedCall

from filegrid.client.servers.backoff import ServerBackoff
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

MAX_OPEN_FILES = 64
"""The number of chunk files kept open for later reads."""

IDLE_SECONDS = 30.0
"""An idle file is closed after this time, because an open file's space cannot be reclaimed."""

DISTANT_SECONDS = 300.0
"""How long to skip a server that is remote or does not pass descriptors."""

READ_SECONDS = 5.0
"""The timeout of a disk read, after which another replica is tried."""

BATCH_BYTES = 4 * 1024 * 1024
"""The bytes read and verified in one thread call. The call itself costs as much as 0.5 MiB."""

MAX_CACHED_READ_BYTES = 4 * BLOCK_BYTES
"""The largest page cache read that runs on the reactor, where it is faster than in a thread."""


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
        """Read the chunk's block digests. The call blocks.

        :raises IntegrityError: if they do not match the chunk's digest.
        """
        length = blocks_in(self.chunk.length) * DIGEST_BYTES
        return BlockVerifier(self.chunk, self._file.pread(length, self._lent.digests_offset))

    def read(self, offset: int, length: int) -> bytes:
        """Read and verify whole blocks. The call blocks.

        :raises IntegrityError: if they do not match their digests.
        :raises OSError: if they cannot be read.
        """
        data = self._file.pread(length, self._lent.offset + offset)
        self._check(offset, length, data)
        return data

    def read_cached(self, offset: int, length: int) -> Bytes | None:
        """Read and verify whole blocks if they are in the page cache; otherwise return None."""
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
        """Close the file once its last reader has finished."""
        self._ended = True
        self._close_unused()

    def _close_unused(self) -> None:
        if self._ended and not self._users:
            self._file.close()

    def _check(self, offset: int, length: int, data: Bytes) -> None:
        assert self.verifier is not None
        if len(data) < length:
            raise IntegrityError("the chunk file is truncated", self.chunk.id.hex())
        self.verifier.check(offset // BLOCK_BYTES, data)


class ShortCircuit:
    """The state for reading chunk files on this machine directly: a cache of the file descriptors
    that local chunk servers have passed, and the servers that pass none.
    """

    def __init__(self, runtime: Runtime, pool: DataPool, digests: DigestCache) -> None:
        self._runtime = runtime
        self._pool = pool
        self._digests = digests
        self._distant = ServerBackoff(runtime.clock, DISTANT_SECONDS)
        self._small_bytes = 0  # the largest chunk size for which a descriptor was refused
        self._short_circuit: LruCache[ChunkId, tuple[LocalChunk, IDelayedCall]] = LruCache(
            MAX_OPEN_FILES, on_evict=lambda _, entry: _release(*entry)
        )

    def distant(self) -> set[str]:
        """Return the chunk servers that recently passed no file descriptor, usually because they
        are on another machine.
        """
        return self._distant.servers()

    async def borrow(
        self, replica: Replica, chunk: Chunk, ticket: bytes = b""
    ) -> LocalChunk | None:
        """Return a replica's chunk file, opened through a descriptor from a chunk server on this
        machine, or None if it must be read over the network.

        :param ticket: authorizes the read, if the grid requires tickets.
        :raises TicketRefused: if the ticket is refused, as it would be over the network too.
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
            local_chunk = None  # the network read either succeeds or reports the error
        if local_chunk is None:
            self._distant.add([replica.server])
            return None
        if chunk.id in self._short_circuit:  # another reader opened it concurrently
            local_chunk.end()
            return self._touch(chunk.id)
        timer = self._runtime.clock.callLater(IDLE_SECONDS, self.forget, chunk.id)
        self._short_circuit.put(chunk.id, (local_chunk, timer))
        return local_chunk

    def forget(self, chunk_id: ChunkId) -> None:
        """Remove a chunk's file from the cache of open descriptors, and close it once no read uses
        it.
        """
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
    """A read of one range of a local chunk file.

    It has the same interface as :class:`~filegrid.client.read.replica.ReplicaRead`.

    :param offset: the start of the range, a multiple of 64 KiB.
    :param end: the end of the range, a multiple of 64 KiB or the chunk's length.
    :ivar offset: the position of the next byte to read.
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
        """Return the next whole blocks, verified.

        :raises IntegrityError: if they do not match their digests.
        :raises Unavailable: if they cannot be read.
        """
        length = min(BATCH_BYTES, self._end - self.offset)
        self._local_chunk.use()
        try:
            data: Bytes | None = None
            if length <= MAX_CACHED_READ_BYTES:
                data = self._local_chunk.read_cached(self.offset, length)
            if data is None:
                reading = self._runtime.threads.run(self._local_chunk.read, self.offset, length)
                data = await reading.addTimeout(READ_SECONDS, self._runtime.clock)
        except IntegrityError:
            self._short_circuit.forget(self.chunk.id)
            raise
        except (OSError, TimeoutError) as error:
            self._short_circuit.forget(self.chunk.id)
            raise Unavailable(
                f"cannot read the chunk file ({error})", self.replica.server
            ) from None
        finally:
            self._local_chunk.leave()
        self.offset += length
        return [memoryview(data)]

    def drop(self) -> None:
        """Do nothing, because no request is in flight between calls of :meth:`next`."""
