"""Backups of the metadata that the leading head keeps on the grid's own chunk servers.

The loss of all heads can then be repaired from the chunk servers alone. A backup is written as a
file is: under a session of its own, in new chunks, published by one entry of the log. If this head
dies or loses the lead on the way, the session runs out, what was written is collected (R14), and
the next leader makes the backup that is due. When one is due the log tells: its newest backup
says at which log time it was kept (R9).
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
"""However short the grid's chunks are: the manifest has to fit into one entry of the log."""

MAX_CHUNKS = 4096

BYTES_PER_SECOND = 32 * 1024 * 1024
"""Users' changes go through the same process, and must not wait for a backup."""

REPORTED_SECONDS = 1.0
"""Within this the chunk servers have told what they stored."""

AGAIN_MS = 60_000
"""After a failure; sooner where backups are made more often than that."""

_log = Logger()


class ScheduledBackups(Worker):
    """One leader's.

    :param name: this head's name, for events.
    :param scheme: the redundancy of the backups' chunks.
    :param interval_seconds: between two backups; 0: none is made.
    :param log_time_ms: what the log's own time is now.
    :param take_back: removes those of these chunks that nothing names.
    :param tell: notes an event.
    :ivar failure: why the last try came to nothing; empty where it did not.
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
        take_back: Callable[[Sequence[ChunkId]], Awaitable[None]],
        tell: Callable[[Event.Kind.ValueType, str, str], None],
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
        self._take_back = take_back
        self._tell = tell
        self._again_ms = 0
        self._tasks = Tasks("keeping a backup in the grid")

    def housekeep(self) -> None:
        """Begin a backup where one is due."""
        now_ms = self._log_time_ms()
        if not self._interval_ms or len(self._tasks) or now_ms < self._again_ms:
            return
        kept = self._namespace.backups()
        due_ms = (kept[-1].log_time_ms if kept else 0) + self._interval_ms
        if now_ms < due_ms:
            self._again_ms = due_ms
            return
        self._again_ms = now_ms + min(AGAIN_MS, self._interval_ms)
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
            _log.error("no backup could be kept in the grid: {error}", error=error)
            if not self.failure:
                self._tell(Event.KIND_BACKUP_FAILED, self._name, str(error))
            self.failure = str(error)
            return
        if self.failure:
            self._tell(Event.KIND_BACKUP_KEPT, self._name, "")
        self.failure = ""

    async def _store(self, backup: Backup) -> None:
        deposit = await self._writer.open_session()
        tried: list[ChunkId] = []
        try:
            kept = await self._publish(deposit, backup, tried)
        except Cancelled:
            raise
        except GridError:
            await self._end(deposit, tried)
            raise
        await self._end(deposit, [one for one in tried if one not in kept])

    async def _end(self, deposit: InternalSession, in_vain: list[ChunkId]) -> None:
        """What was written in vain goes at once: it may be as much as all of the metadata."""
        await deposit.close()
        if in_vain:
            await self._runtime.sleep(REPORTED_SECONDS)
            await self._take_back(in_vain)

    async def _publish(
        self, deposit: InternalSession, backup: Backup, tried: list[ChunkId]
    ) -> set[ChunkId]:
        """Returns the chunks that it has now."""
        chunk_bytes = max(self._chunk_bytes, MIN_CHUNK_BYTES)
        least = -(-backup.length // MAX_CHUNKS)
        chunk_bytes = max(chunk_bytes, -(-least // BLOCK_BYTES) * BLOCK_BYTES)
        count = -(-backup.length // chunk_bytes)
        origin = chunk_pb2.ChunkOrigin(
            content_id=deposit.new_id(),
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
            chunks.append(await self._store_chunk(deposit, origin, backup, start, end, tried))
        content = values_pb2.Publish(
            content_id=origin.content_id,
            chunks=[chunk.to_wire() for chunk in chunks],
            size=backup.length,
            digest=digest_over(chunk.digest for chunk in chunks),
            replication=self._scheme.encode(),
            chunk_bytes=chunk_bytes,
        )
        keep = journal.KeepBackup(content=content, most=MAX_KEPT)
        await deposit.change(journal.Command(keep_backup=keep))
        return {chunk.id for chunk in chunks}

    async def _store_chunk(
        self,
        deposit: InternalSession,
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

        return await self._writer.write(deposit, self._scheme, origin, end - start, send)
