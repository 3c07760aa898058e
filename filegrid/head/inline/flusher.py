"""Flush inline data (:mod:`filegrid.head.state.inline`) to the chunk servers.

Inline data is already durable on a majority of the heads, but heads are meant for metadata. The
leader therefore soon sends it to chunk servers in batches, and drops it once all replicas are on
disk. If the leader changes, chunks in flight are garbage-collected like any abandoned upload (R14),
and the next leader flushes whatever is still unflushed.
"""

from __future__ import annotations

import math
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from twisted.logger import Logger

from filegrid.config.settings import GridSettings
from filegrid.errors import Busy, Cancelled, GridError, NoSpace, Unavailable
from filegrid.head.servers.chunk_writer import ChunkWriter
from filegrid.head.servers.internal_session import InternalSession
from filegrid.head.state.commands import MAX_FLUSHED_FILES
from filegrid.head.state.inline_view import UnflushedChunk
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.levels import Level
from filegrid.model import digest_of
from filegrid.net.chunks.write_batch import MAX_BYTES, count_fitting
from filegrid.net.tasks import FatalCheck, Tasks, gather
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.chunk_pb2 import StoreChunks
from filegrid.protocol.wire.values_pb2 import ChunkRef
from filegrid.runtime import Runtime

QUIET_SECONDS = 1.0
MAX_WAIT_SECONDS = 10.0
"""A flush starts after `QUIET_SECONDS` without new inline data, or after this at the latest.

The delay keeps flushing from slowing a burst of writes, and files removed meanwhile are never sent.
"""

FLUSH_NOW_BYTES = 32 * 1024 * 1024
"""The amount of unflushed data above which a flush starts immediately."""

MAX_BACKLOG_BYTES = 64 * 1024 * 1024
"""The limit on unflushed bytes. Above it, clients must write directly to chunk servers."""

MAX_BACKLOG_FILES = 100_000
"""The limit on unflushed files, each of which takes about 300 bytes on every head."""

MAX_BYTES_PER_SECOND = 32 * 1024 * 1024
"""The throttle on inline writes, which protects metadata and lease traffic between heads (R5)."""

COPY_RETRY_SECONDS = 0.1
"""The retry delay for a copy whose source is still being flushed."""

SESSION_SECONDS = 30.0
"""The longest flush session under continuous load. Ending it lets chunks that were stored for
since-deleted files be garbage-collected.
"""

RETRY_SECONDS = 2.0
"""The retry delay after a failed flush."""

_log = Logger()


class InlineFlusher(Worker):
    """The leader's worker that throttles inline writes and flushes their data to chunk servers.

    :param voters: returns the number of voting heads.
    :param level: returns the log's feature level.
    :param has_room: returns whether the heads' disks and log have space for inline data.
    :param ends: called with a failed flush's error, which may show that the state is corrupt.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: GridSettings,
        namespace: NamespaceView,
        writer: ChunkWriter,
        *,
        voters: Callable[[], int],
        level: Callable[[], int],
        has_room: Callable[[], bool],
        ends: FatalCheck,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._namespace = namespace
        self._writer = writer
        self._voters = voters
        self._level = level
        self._has_room = has_room
        self._max_replicas = 0
        self._is_stale = True  # whether the two backlog counters must be reloaded
        self._contents = 0
        self._backlog_bytes = 0
        self._allowed_bytes = float(MAX_BYTES_PER_SECOND)
        self._allowed_at = runtime.clock.seconds()
        self._last_admitted_at = -math.inf
        self._since = math.inf
        self._retry_at = -math.inf
        self._priority: dict[bytes, None] = {}
        self._tasks = Tasks("flushing inline data", ends)

    async def stop(self) -> None:
        await self._tasks.stop()

    # Admission

    @property
    def inline_bytes(self) -> int:
        """The size of the largest file that may be written inline, that is, through the heads' log
        instead of directly to chunk servers; 0 if that is disabled.
        """
        able = self._voters() > 1 and self._level() >= Level.INLINE
        return self._settings.inline_bytes if able else 0

    def admit(self, length: int) -> int:
        """Accept or refuse a write of `length` bytes that would be stored inline on the heads.

        :returns: the highest replication that the file may request, given how many heads will store
            it (R16).
        :raises Busy: if the client must write to chunk servers instead.
        """
        now = self._runtime.clock.seconds()
        gained = (now - self._allowed_at) * MAX_BYTES_PER_SECOND
        self._allowed_bytes = min(self._allowed_bytes + gained, MAX_BYTES_PER_SECOND)
        self._allowed_at = now
        if not (self._max_replicas and length <= self.inline_bytes):
            raise Busy("the heads do not accept inline data of this size")
        if (
            self.is_full
            or self._backlog_bytes + length > MAX_BACKLOG_BYTES
            or self._allowed_bytes < length
        ):
            raise Busy("the heads are throttling inline data until more of it is flushed")
        self._last_admitted_at = now
        self._allowed_bytes -= length
        self._backlog_bytes += length
        self._contents += 1
        self._is_stale = True  # reload even if the write is never applied
        return self._max_replicas

    @property
    def is_full(self) -> bool:
        """Whether the small-file data on the heads that awaits a flush to chunk servers is at its
        limit.
        """
        return self._backlog_bytes >= MAX_BACKLOG_BYTES or self._contents >= MAX_BACKLOG_FILES

    def flush_before_copy(self, content_id: bytes) -> None:
        """Start moving a file's inline data from the heads to chunk servers before the file is
        copied, so that the copy can share its chunk instead of duplicating the data.

        :raises Busy: if the file is still unflushed.
        """
        if self._namespace.unflushed_keys(content_id):
            self.prioritize(content_id)
            raise Busy(
                "the file's inline data is still being flushed to chunk servers",
                retry_after_seconds=COPY_RETRY_SECONDS,
            )

    def _replication_limit(self) -> int:
        """Return the highest replication factor that a file stored inline on the heads may request,
        or 0 if no inline writes can be accepted now.
        """
        voters = self._voters()
        majority, min_replicas = voters // 2 + 1, self._settings.min_replicas
        size = self._backlog_bytes + MAX_BYTES  # the existing backlog must fit too
        able = [one for one in self._writer.batch_candidates() if one.has_room(size)]
        if not self.inline_bytes or len(able) < min_replicas or not self._has_room():
            return 0
        return voters if majority >= min_replicas else majority

    # Flushing

    def applied(
        self, entries: Sequence[journal.Entry], outcomes: Sequence[journal.Outcome]
    ) -> None:
        """Mark the counts of unflushed files and bytes as stale after log entries were applied."""
        self._is_stale = True

    def _reload_backlog(self) -> None:
        self._is_stale = False
        registers = self._namespace.registers()
        self._contents, self._backlog_bytes = registers.inline_contents, registers.inline_bytes

    def tick(self) -> None:
        """Update the limits on inline writes, and start a flush to the chunk servers if one is
        due.
        """
        if self._is_stale:
            self._reload_backlog()
        now = self._runtime.clock.seconds()
        self._max_replicas = self._replication_limit()
        self._since = min(self._since, now) if self._contents else math.inf
        is_due = (
            now - max(self._since, self._last_admitted_at) >= QUIET_SECONDS
            or now - self._since >= MAX_WAIT_SECONDS
            or self._backlog_bytes > FLUSH_NOW_BYTES
        )
        if is_due and self._since <= now and now >= self._retry_at:
            self._begin()

    def prioritize(self, content_id: bytes) -> None:
        """Flush a file's inline data ahead of other files', because a client is waiting for it."""
        if len(self._priority) < MAX_FLUSHED_FILES:
            self._priority[content_id] = None
        if self._runtime.clock.seconds() >= self._retry_at:
            self._begin()

    def _begin(self) -> None:
        if not len(self._tasks):
            self._tasks.begin(self._work())

    async def _work(self) -> None:
        seconds = self._runtime.clock.seconds
        self._retry_at = seconds() + RETRY_SECONDS  # also covers unexpected errors
        try:
            await self._flush_all(seconds() + SESSION_SECONDS)
            self._since, self._retry_at = math.inf, -math.inf
        except Cancelled:
            return  # the term has ended
        except GridError as error:
            self._retry_at = seconds() + RETRY_SECONDS
            _log.warn("could not flush inline data; it remains on the heads: {error}", error=error)

    async def _flush_all(self, ends_at: float) -> None:
        session = await self._writer.open_session()
        try:
            for page in self._pages():
                await self._flush(session, page)
                if self._runtime.clock.seconds() > ends_at:
                    break
        except GridError:
            await session.close()  # lets unused chunks be collected
            raise
        await session.close()

    def _pages(self) -> Iterator[Sequence[UnflushedChunk]]:
        """Yield the unflushed inline chunks in pages, starting with those that clients wait for.

        Data that arrives meanwhile waits for the next flush.
        """
        keys = self._namespace.unflushed_keys()
        while keys or self._priority:
            if self._priority:
                content_id = next(iter(self._priority))
                del self._priority[content_id]
                page = self._namespace.unflushed_keys(content_id)
            else:
                page, keys = keys[:MAX_FLUSHED_FILES], keys[MAX_FLUSHED_FILES:]
            yield self._namespace.unflushed(page)

    async def _flush(self, session: InternalSession, page: Sequence[UnflushedChunk]) -> None:
        """Write inline data to chunk servers, and commit the new chunk ids.

        :raises GridError: if some chunks could not be stored; the others are still committed.
        """
        by_placement: dict[tuple[int, int], list[UnflushedChunk]] = {}
        for one in page:
            by_placement.setdefault((one.origin.replication, one.spread), []).append(one)
        failures: list[GridError] = []
        for (replication, _), together in by_placement.items():
            batches = []
            while together:
                count = count_fitting((len(one.data), one.origin.ByteSize()) for one in together)
                batches.append(_Batch(session, together[:count]))
                together = together[count:]
            stored = await gather(self._store(batch, failures) for batch in batches)
            command = journal.Command(settle=journal.Settle(replication=replication))
            for one, chunk in chain.from_iterable(stored):
                content_id, position = one.key
                command.settle.settled.add(content_id=content_id, position=position, chunk=chunk)
            if command.settle.settled:
                await session.change(command)
        if failures:
            raise failures[0]

    async def _store(
        self, batch: _Batch, failures: list[GridError]
    ) -> list[tuple[UnflushedChunk, ChunkRef]]:
        """Write a batch of inline data to chunk servers, and return the chunks that all of those
        servers have on disk (R16).
        """
        first = batch.unflushed[0]
        scheme = decode_scheme(first.origin.replication)
        try:
            failed = await self._writer.write_batch(scheme, first.spread, batch.request, batch.body)
        except (NoSpace, Unavailable) as error:
            failures.append(error)
            return []
        if failed:
            batch.check()
            failures.append(next(iter(failed.values())))
        return [(one, chunk) for one, chunk in batch if chunk.id not in failed]


class _Batch:
    """Small files' data to be flushed to one set of chunk servers in one request. Each chunk gets a
    new id, because an id is never reused for another write attempt (R15).
    """

    def __init__(self, session: InternalSession, unflushed: Sequence[UnflushedChunk]) -> None:
        self.unflushed = unflushed
        self.body = memoryview(b"".join([one.data for one in unflushed]))
        self.request = StoreChunks()
        for one in unflushed:
            chunk = self.request.chunks.add(origin=one.origin).chunk
            chunk.id, chunk.length, chunk.digest = session.new_id(), len(one.data), one.digest

    def __iter__(self) -> Iterator[tuple[UnflushedChunk, ChunkRef]]:
        sent = (one.chunk for one in self.request.chunks)
        return zip(self.unflushed, sent, strict=True)

    def check(self) -> None:
        """Verify this batch's inline data against its digests, after a chunk server has rejected
        some.

        Chunk servers verify digests themselves, so a successful write needs no check here.

        :raises sqlite3.DatabaseError: if the stored inline data is corrupt.
        """
        for one in self.unflushed:
            if digest_of(one.data) != one.digest:
                raise sqlite3.DatabaseError(
                    f"the inline data of {one.origin.path} does not match its digest"
                )
