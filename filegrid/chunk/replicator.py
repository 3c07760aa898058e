"""Re-replication: copy chunks from other chunk servers when the leader orders it.

A copy is reported only after it has been read back from disk and verified. Small chunks from the
same source are copied as a batch, with one request, one sync and one read-back. A chunk that fails
in a batch is retried on its own, from each source in turn.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from twisted.internet.defer import Deferred, DeferredSemaphore, TimeoutError
from twisted.logger import Logger

from filegrid.chunk import small_batch
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.load import Meter
from filegrid.chunk.receiver import begin, receiver_for
from filegrid.chunk.scrub import Scrub
from filegrid.chunk.small_writer import Writer
from filegrid.chunk.throttle import RepairThrottle
from filegrid.chunk.volumes import Volumes
from filegrid.errors import Busy, GridError, IntegrityError, NoSuchChunk, Unavailable, to_fault
from filegrid.model import Address, Chunk
from filegrid.net.chunks.local_read import open_local
from filegrid.net.chunks.read import fetch_chunks
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import gather, shielded
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes, Runtime

MAX_CONCURRENT_COPIES = 4
"""The number of concurrent copies (batches or single chunks) across all orders, so that one is
received while another is synced and read back. A batch is held in memory, twice while it is
assembled.
"""

BATCH_BYTES = 1024 * 1024
"""The read size when copying from a local file. With less, thread hand-offs dominate the cost."""

SILENCE_SECONDS = 8.0
"""If a source sends nothing for this long, the next source is tried."""

_log = Logger()


class Replicator:
    """Executes the leader's orders to copy chunks to this server."""

    def __init__(
        self,
        runtime: Runtime,
        store: Volumes,
        inventory: Inventory,
        pool: DataPool,
        meter: Meter,
        scrub: Scrub,
        throttle: RepairThrottle,
    ) -> None:
        self._runtime = runtime
        self._store = store
        self._inventory = inventory
        self._pool = pool
        self._meter = meter
        self._scrub = scrub
        self._throttle = throttle
        self._slots = DeferredSemaphore(MAX_CONCURRENT_COPIES)

    async def copy(self, copies: Iterable[wire.ChunkCopy]) -> wire.Copied:
        """Fetch each chunk from the first source that has an intact replica, and store it."""
        answer = wire.Copied()
        groups = _groups(copies, self._store.small_bytes)
        await gather(self._copy_group(group, answer) for group in groups)
        return answer

    async def _copy_group(self, group: Sequence[wire.ChunkCopy], answer: wire.Copied) -> None:
        await self._slots.acquire()
        try:
            await self._throttle.ready()
            if len(group) > 1:
                await self._copy_batch(group, answer)
            for copy in group:
                if self._inventory.get(copy.chunk.id) is None:
                    await self._copy_single(copy, answer)
                else:
                    answer.copied.append(copy.chunk.id)
        finally:
            self._slots.release()

    async def _copy_batch(self, group: Sequence[wire.ChunkCopy], answer: wire.Copied) -> None:
        wanted = {
            Chunk.from_wire(copy.chunk): copy.origin
            for copy in group
            if self._inventory.get(copy.chunk.id) is None
        }
        if not wanted:
            return
        source = group[0].sources[0]
        address = Address.parse(source.address)
        try:
            with self._meter.transfer():
                found = await fetch_chunks(
                    self._pool, address, [*wanted], timeout_seconds=SILENCE_SECONDS
                )
        except Busy:
            return
        except GridError as error:
            answer.source_failures.add(server=source.server, fault=to_fault(error))
            for copy in group:
                copy.sources.append(copy.sources.pop(0))  # try the other sources first
            return
        parts = [
            (chunk, origin, data)
            for (chunk, origin), data in zip(wanted.items(), found, strict=True)
            if not isinstance(data, GridError)
        ]
        size = sum(len(data) for _, _, data in parts)
        self._throttle.spend(size, critical=group[0].critical)
        await shielded(self._keep(parts))

    async def _keep(self, parts: Sequence[tuple[Chunk, wire.ChunkOrigin, memoryview]]) -> None:
        errors = await self._runtime.threads.run(self._store.store, parts)
        kept = [part[0] for part, error in zip(parts, errors, strict=True) if error is None]
        await self._admit(kept)

    async def _copy_single(self, copy: wire.ChunkCopy, answer: wire.Copied) -> None:
        chunk = Chunk.from_wire(copy.chunk)
        error: GridError = Unavailable("the copy order lists no source", chunk.id.hex())
        for source in copy.sources:
            try:
                await self._copy_from(Address.parse(source.address), copy)
                answer.copied.append(chunk.id)
                return
            except (Unavailable, NoSuchChunk, IntegrityError) as failure:
                error = failure
                answer.source_failures.add(server=source.server, fault=to_fault(failure))
            except GridError as failure:  # a local failure: another source would not help
                error = failure
                break
        answer.failures.add(chunk_id=chunk.id, fault=to_fault(error))

    async def _copy_from(self, address: Address, copy: wire.ChunkCopy) -> None:
        """Copy a chunk from one source, through a file descriptor if the source is local.

        :raises IntegrityError: if the source's replica does not match the digest.
        """
        chunk = Chunk.from_wire(copy.chunk)
        try:
            local = await open_local(self._runtime, self._pool, address, chunk.id)
        except GridError:
            local = None  # fall back to the network, which reports any lasting error
        if local is None:
            await self._copy_remote(address, copy, chunk)
            return
        file, lent = local
        # Use one thread per source, so that a hung disk blocks only copies from that source.
        lane = self._runtime.threads.lane(f"files of {address}")
        try:
            with self._meter.transfer():
                await self._copy_file(partial(lane.run, file.pread), lent.offset, copy, chunk)
            return
        except IntegrityError:
            pass  # compaction may have moved the chunk, so fetch it over the network
        except Exception as error:
            self._store.blame(chunk.id, error)
            raise
        finally:
            file.close()
        await self._copy_remote(address, copy, chunk)

    async def _copy_file(
        self,
        pread: Callable[[int, int], Deferred[bytes]],
        start: int,
        copy: wire.ChunkCopy,
        chunk: Chunk,
    ) -> None:
        """Copy from a local source's open file, in which the chunk's data begins at `start`."""
        threads = self._runtime.threads
        writer = await begin(threads, self._store, chunk.id, copy.origin, chunk.length)
        try:
            while left := chunk.length - writer.length:
                reading = pread(min(BATCH_BYTES, left), start + writer.length)
                try:
                    data = await reading.addTimeout(SILENCE_SECONDS, self._runtime.clock)
                except (OSError, TimeoutError) as error:
                    what = f"cannot read the source server's chunk file ({error})"
                    raise Unavailable(what, chunk.id.hex()) from error
                if not data:
                    raise IntegrityError(
                        "the source server's chunk file is truncated", chunk.id.hex()
                    )
                await threads.run(_add, writer, data)
                self._throttle.spend(len(data), critical=copy.critical, nearby=True)
                await self._throttle.ready()
            await shielded(self._seal(writer, chunk))
        except Exception:
            await threads.run(writer.discard)
            raise

    async def _seal(self, writer: Writer, chunk: Chunk) -> None:
        await self._admit_one(await self._runtime.threads.run(writer.seal, chunk.digest))

    async def _copy_remote(self, address: Address, copy: wire.ChunkCopy, chunk: Chunk) -> None:
        """Copy a chunk over the network."""
        link = await self._pool.acquire(address)
        pause = partial(self._throttle.spend, critical=copy.critical)
        receiver = receiver_for(link, self._runtime.clock, self._meter, pause)
        try:
            with self._meter.transfer():
                writer = await begin(
                    self._runtime.threads, self._store, chunk.id, copy.origin, chunk.length
                )
                request = wire.ReadChunk(
                    chunk_id=chunk.id, length=chunk.length, without_digests=True
                )
                try:
                    exchange = link.open(request, timeout_seconds=SILENCE_SECONDS, sink=receiver)
                except GridError as error:  # the link closed meanwhile; run() raises this
                    receiver.data_lost(error)
                else:
                    exchange.answer.addCallbacks(
                        lambda _: receiver.finish(chunk.digest), lambda _: None
                    )  # a failure reaches the receiver through data_lost
                await receiver.run(writer, self._runtime.threads, None, self._admit_one)
        except Exception as error:
            receiver.close()
            self._pool.drop(link)
            if receiver.lost is not None and error is receiver.lost:
                # The source failed, perhaps because of its disk. Another source may succeed.
                raise Unavailable(receiver.lost.what, chunk.id.hex()) from error
            self._store.blame(chunk.id, error)
            raise
        self._pool.release(address, link)

    async def _admit_one(self, chunk: Chunk) -> None:
        (error,) = await self._admit([chunk])
        if error is not None:
            raise error

    async def _admit(self, chunks: Sequence[Chunk]) -> list[GridError | None]:
        """Read back new replicas, and add those that verify to the inventory (R16, R17).

        This must finish even if the order is cancelled, because an unlisted replica on disk would
        block the next attempt.
        """
        read_back = partial(self._store.verify_many, written=True)
        errors = await self._runtime.threads.run(read_back, chunks)
        good = []
        for chunk, error in zip(chunks, errors, strict=True):
            if error is None:
                good.append(chunk)
            elif isinstance(error, IntegrityError):
                _log.error(
                    "the new replica of {chunk} failed verification: {error}",
                    chunk=chunk.id.hex(),
                    error=error,
                )
                await self._runtime.threads.run(self._store.quarantine, chunk.id, str(error))
            else:
                await self._runtime.threads.run(self._store.remove, chunk.id)
        if good:
            self._inventory.add(*good)
            await self._scrub.verified(good)
            size = sum(chunk.length for chunk in good)
            self._meter.moved(network_bytes=size, disk_bytes=2 * size)
        return errors


def _add(writer: Writer, data: Bytes) -> None:
    writer.hash(data)
    writer.write([data])


def _groups(copies: Iterable[wire.ChunkCopy], small_bytes: int) -> Iterator[list[wire.ChunkCopy]]:
    """Group copy orders so that small chunks with the same preferred source server form batches,
    limited in bytes and count. Yield each other chunk as a group of one.
    """
    small: dict[str, list[wire.ChunkCopy]] = {}
    sizes: dict[str, int] = {}
    for copy in copies:
        length = copy.chunk.length
        if length > small_bytes or not copy.sources:
            yield [copy]
            continue
        source = copy.sources[0].address
        group = small.setdefault(source, [])
        size = sizes.get(source, 0) + length
        if group and (size > small_batch.MAX_BYTES or len(group) == small_batch.MAX_CHUNKS):
            yield group
            group, size = [], length
            small[source] = group
        group.append(copy)
        sizes[source] = size
    yield from small.values()
