"""Periodic metadata backups that the leader stores on the grid's own chunk servers.

They allow recovery from the chunk servers alone if all heads are lost. A backup is written like a
file: in its own session, as new chunks, published by one log entry. If the leader fails or is
replaced midway, the session expires, the chunks are garbage-collected (R14), and the next leader
makes the backup. The schedule is based on the log time of the newest backup (R9).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.logger import Logger

from filegrid.errors import Cancelled, GridError
from filegrid.head.recovery.backups import Backup, Backups
from filegrid.head.servers.chunk_writer import ChunkWriter
from filegrid.head.servers.internal_session import InternalSession
from filegrid.head.state.redundancy_scheme import RedundancyScheme
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.model import BLOCK_BYTES, Address, Chunk, ChunkId, Digest, digest_over
from filegrid.net.chunks.write import store_chunk
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2, head_pb2, values_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.runtime import Runtime
from filegrid.storage.backup_file import STORED_AS

MAX_KEPT = 24

MIN_CHUNK_BYTES = 16 * 1024 * 1024
"""The smallest chunk size of a backup, so that its manifest fits in one log entry."""

MAX_CHUNKS = 4096

BYTES_PER_SECOND = 32 * 1024 * 1024
"""The throttle on writing a backup, which shares the process with clients' changes."""

REPORTED_SECONDS = 1.0
"""The time within which chunk servers report newly stored chunks."""

RETRY_MS = 60_000
"""The retry delay after a failed backup, unless the backup interval is shorter."""

_log = Logger()


class ScheduledBackups(Worker):
    """The worker that stores periodic backups during one leadership term.

    :param name: this head's name, for events.
    :param scheme: the redundancy of the backups' chunks.
    :param interval_seconds: the time between backups; 0 disables them.
    :param log_time_ms: returns the current log time.
    :param delete_unreferenced: deletes those of the given chunks that are unreferenced.
    :param record_event: records an event.
    :ivar failure: the error of the last attempt; empty if it succeeded.
    """

    def __init__(
        self,
        runtime: Runtime,
        backups: Backups,
        namespace: NamespaceView,
        writer: ChunkWriter,
        pool: DataPool,
        *,
        name: str,
        chunk_bytes: int,
        scheme: RedundancyScheme,
        interval_seconds: int,
        log_time_ms: Callable[[], int],
        delete_unreferenced: Callable[[Sequence[ChunkId]], Awaitable[None]],
        record_event: Callable[[Event.Kind.ValueType, str, str], None],
    ) -> None:
        self.failure = ""
        self._runtime = runtime
        self._backups = backups
        self._namespace = namespace
        self._writer = writer
        self._pool = pool
        self._name = name
        self._chunk_bytes = chunk_bytes
        self._scheme = scheme
        self._interval_ms = 1000 * interval_seconds
        self._log_time_ms = log_time_ms
        self._delete_unreferenced = delete_unreferenced
        self._record_event = record_event
        self._next_attempt_ms = 0
        self._tasks = Tasks("storing a metadata backup in the grid")

    def housekeep(self) -> None:
        """Start a backup if one is due."""
        now_ms = self._log_time_ms()
        if not self._interval_ms or len(self._tasks) or now_ms < self._next_attempt_ms:
            return
        kept = self._namespace.backups()
        due_ms = (kept[-1].log_time_ms if kept else 0) + self._interval_ms
        if now_ms < due_ms:
            self._next_attempt_ms = due_ms
            return
        self._next_attempt_ms = now_ms + min(RETRY_MS, self._interval_ms)
        self._tasks.begin(self._keep())

    async def stop(self) -> None:
        await self._tasks.stop()

    def status(self) -> head_pb2.BackupStatus:
        kept = self._namespace.backups()
        return head_pb2.BackupStatus(
            interval_seconds=self._interval_ms // 1000,
            kept=len(kept),
            last_ms=kept[-1].wall_ms if kept else 0,
            last_bytes=kept[-1].bytes if kept else 0,
            failure=self.failure,
        )

    async def _keep(self) -> None:
        try:
            backup = await self._backups.make()
            try:
                await self._store(backup)
            finally:
                await self._backups.drop(backup)
        except Cancelled:
            return  # the term has ended
        except GridError as error:
            _log.error("could not store a metadata backup in the grid: {error}", error=error)
            if not self.failure:
                self._record_event(Event.KIND_BACKUP_FAILED, self._name, str(error))
            self.failure = str(error)
            return
        if self.failure:
            self._record_event(Event.KIND_BACKUP_KEPT, self._name, "")
        self.failure = ""

    async def _store(self, backup: Backup) -> None:
        session = await self._writer.open_session()
        tried: list[ChunkId] = []
        try:
            kept = await self._publish(session, backup, tried)
        except Cancelled:
            raise
        except GridError:
            await self._end(session, tried)
            raise
        await self._end(session, [one for one in tried if one not in kept])

    async def _end(self, session: InternalSession, unused: list[ChunkId]) -> None:
        """Close the session that wrote a metadata backup, and delete the chunks of failed attempts
        at once, since they can be as large as the backup.
        """
        await session.close()
        if unused:
            await self._runtime.sleep(REPORTED_SECONDS)
            await self._delete_unreferenced(unused)

    async def _publish(
        self, session: InternalSession, backup: Backup, tried: list[ChunkId]
    ) -> set[ChunkId]:
        """Write a metadata backup to chunk servers, record it in the log, and return its chunk
        ids.
        """
        chunk_bytes = max(self._chunk_bytes, MIN_CHUNK_BYTES)
        min_chunk_bytes = -(-backup.length // MAX_CHUNKS)
        chunk_bytes = max(chunk_bytes, -(-min_chunk_bytes // BLOCK_BYTES) * BLOCK_BYTES)
        count = -(-backup.length // chunk_bytes)
        origin = chunk_pb2.ChunkOrigin(
            content_id=session.new_id(),
            path=STORED_AS,
            chunk_bytes=chunk_bytes,
            chunk_count=count,
            replication=self._scheme.encode(),
            written_ms=round(self._runtime.wall_seconds() * 1000),
        )
        chunks = []
        for index in range(count):
            origin.index = index
            start = index * chunk_bytes
            end = min(backup.length, start + chunk_bytes)
            chunks.append(await self._store_chunk(session, origin, backup, start, end, tried))
        content = values_pb2.Publish(
            content_id=origin.content_id,
            chunks=[chunk.to_wire() for chunk in chunks],
            size=backup.length,
            digest=digest_over(chunk.digest for chunk in chunks),
            replication=self._scheme.encode(),
            chunk_bytes=chunk_bytes,
        )
        keep = journal.KeepBackup(content=content, most=MAX_KEPT)
        await session.change(journal.Command(keep_backup=keep))
        return {chunk.id for chunk in chunks}

    async def _store_chunk(
        self,
        session: InternalSession,
        origin: chunk_pb2.ChunkOrigin,
        backup: Backup,
        start: int,
        end: int,
        tried: list[ChunkId],
    ) -> Chunk:
        """Write the bytes of the backup from `start` up to `end` as one chunk.

        :param tried: the chunk id of each attempt is appended to this list.
        """

        async def read(offset: int, length: int) -> bytes:
            await self._runtime.sleep(length / BYTES_PER_SECOND)
            return await self._backups.pread(backup, length, start + offset)

        async def send(
            first: chunk_pb2.Hop, request: chunk_pb2.WriteChunk
        ) -> tuple[chunk_pb2.Written, Digest]:
            tried.append(ChunkId(request.chunk_id))
            return await store_chunk(self._pool, Address.parse(first.address), request, read)

        return await self._writer.write(session, self._scheme, origin, end - start, send)
