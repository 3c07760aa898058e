"""Having short contents stored that came with their names (:mod:`filegrid.head.state.inline`).

They are safe as they are, on the disks of a majority of the heads. But heads are for names: so this
leader sends them to chunk servers soon, many in one parcel, and lets go of them once all replicas
are on disk. What is under way when the leader changes is collected there as any upload that came to
nothing (R14), and the next leader begins with what its state still has.
"""

from __future__ import annotations

import math
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

from twisted.logger import Logger

from filegrid.config.settings import Grid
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
from filegrid.net.tasks import Ends, Tasks, gather
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.chunk_pb2 import StoreChunks
from filegrid.protocol.wire.values_pb2 import ChunkRef
from filegrid.runtime import Runtime

QUIET_SECONDS = 1.0
MAX_WAIT_SECONDS = 10.0
"""They go once no more came for so long, and after the second at the latest: a burst of files does
not wait for what it left behind, and what is removed meanwhile is never sent."""

LATE_BYTES = 32 * 1024 * 1024
"""With more than these they do not wait."""

MAX_BACKLOG_BYTES = 64 * 1024 * 1024
"""Of contents with their names; above that new ones go to chunk servers at once."""

MAX_BACKLOG = 100_000
"""Likewise, of files: however short, each takes some 300 bytes of every head's memory."""

MAX_BYTES_PER_SECOND = 32 * 1024 * 1024
"""Likewise: the links between heads are for names and leases (R5)."""

COPIED_SECONDS = 0.1
"""After so long it is worth asking again for a copy."""

SESSION_SECONDS = 30.0
"""Where they come all the time: with a session ends what was stored for files that are gone."""

AGAIN_SECONDS = 2.0
"""After a round in which something could not be stored."""

_log = Logger()


class Settling(Worker):
    """One leader's.

    :param voters: how many heads have a vote.
    :param level: of the log.
    :param has_room: whether the heads' disks and their log have room for contents.
    :param ends: asked what the work failed with: it reads the state.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Grid,
        namespace: NamespaceView,
        writer: ChunkWriter,
        *,
        voters: Callable[[], int],
        level: Callable[[], int],
        has_room: Callable[[], bool],
        ends: Ends,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._namespace = namespace
        self._writer = writer
        self._voters = voters
        self._level = level
        self._has_room = has_room
        self._most_replicas = 0
        self._is_stale = True  # what is known of the state: contents and bytes that wait
        self._contents = 0
        self._backlog_bytes = 0
        self._allowed_bytes = float(MAX_BYTES_PER_SECOND)
        self._allowed_at = runtime.clock.seconds()
        self._came_at = -math.inf
        self._since = math.inf
        self._again_at = -math.inf
        self._wanted: dict[bytes, None] = {}
        self._tasks = Tasks("settling short contents", ends)

    async def stop(self) -> None:
        await self._tasks.stop()

    # What comes

    @property
    def inline_bytes(self) -> int:
        """How long files may be that are published with their contents; 0 for none."""
        able = self._voters() > 1 and self._level() >= Level.INLINE
        return self._settings.inline_bytes if able else 0

    def admit(self, length: int) -> int:
        """Take in the contents of a file.

        :returns: how many replicas it may want: so many heads at least will have it (R16).
        :raises Busy: where they have to go to chunk servers at once.
        """
        now = self._runtime.clock.seconds()
        gained = (now - self._allowed_at) * MAX_BYTES_PER_SECOND
        self._allowed_bytes = min(self._allowed_bytes + gained, MAX_BYTES_PER_SECOND)
        self._allowed_at = now
        if not (self._most_replicas and length <= self.inline_bytes):
            raise Busy("the heads take no contents of this length")
        if (
            self.is_full
            or self._backlog_bytes + length > MAX_BACKLOG_BYTES
            or self._allowed_bytes < length
        ):
            raise Busy("the heads have enough contents to pass on")
        self._came_at = now
        self._allowed_bytes -= length
        self._backlog_bytes += length
        self._contents += 1
        self._is_stale = True  # also where nothing comes of it
        return self._most_replicas

    @property
    def is_full(self) -> bool:
        """Whether there are enough of them here."""
        return self._backlog_bytes >= MAX_BACKLOG_BYTES or self._contents >= MAX_BACKLOG

    def need_for_copy(self, content_id: bytes) -> None:
        """A copy of what waits here has bytes of its own, and later it shares a chunk.

        :raises Busy: where this one still waits.
        """
        if self._namespace.waiting_places(content_id):
            self.need(content_id)
            raise Busy("it is on its way to chunk servers", retry_after_seconds=COPIED_SECONDS)

    def _judge(self) -> int:
        """How many replicas a file may want whose contents a majority of the heads has."""
        voters = self._voters()
        majority, least = voters // 2 + 1, self._settings.min_replicas
        size = self._backlog_bytes + MAX_BYTES  # what is here already has to go there as well
        able = [one for one in self._writer.batch_candidates() if one.has_room(size)]
        if not self.inline_bytes or len(able) < least or not self._has_room():
            return 0
        return voters if majority >= least else majority

    # What goes

    def applied(
        self, entries: Sequence[journal.Entry], outcomes: Sequence[journal.Outcome]
    ) -> None:
        """The state has changed."""
        self._is_stale = True

    def _look(self) -> None:
        self._is_stale = False
        registers = self._namespace.registers()
        self._contents, self._backlog_bytes = registers.inline_contents, registers.inline_bytes

    def tick(self) -> None:
        """See how things are, and begin where it is time."""
        if self._is_stale:
            self._look()
        now = self._runtime.clock.seconds()
        self._most_replicas = self._judge()
        self._since = min(self._since, now) if self._contents else math.inf
        is_due = (
            now - max(self._since, self._came_at) >= QUIET_SECONDS
            or now - self._since >= MAX_WAIT_SECONDS
            or self._backlog_bytes > LATE_BYTES
        )
        if is_due and self._since <= now and now >= self._again_at:
            self._begin()

    def need(self, content_id: bytes) -> None:
        """Somebody waits for this to be on chunk servers."""
        if len(self._wanted) < MAX_FLUSHED_FILES:
            self._wanted[content_id] = None
        if self._runtime.clock.seconds() >= self._again_at:
            self._begin()

    def _begin(self) -> None:
        if not len(self._tasks):
            self._tasks.begin(self._work())

    async def _work(self) -> None:
        seconds = self._runtime.clock.seconds
        self._again_at = seconds() + AGAIN_SECONDS  # whatever it fails with
        try:
            await self._settle_all(seconds() + SESSION_SECONDS)
            self._since, self._again_at = math.inf, -math.inf
        except Cancelled:
            return  # the term has ended
        except GridError as error:
            self._again_at = seconds() + AGAIN_SECONDS
            _log.warn("short contents stay with their names: {error}", error=error)

    async def _settle_all(self, ends_at: float) -> None:
        deposit = await self._writer.open_session()
        try:
            for page in self._pages():
                await self._settle(deposit, page)
                if self._runtime.clock.seconds() > ends_at:
                    break
        except GridError:
            await deposit.close()  # what was stored in vain may go
            raise
        await deposit.close()

    def _pages(self) -> Iterator[Sequence[UnflushedChunk]]:
        """All that is there, and first what somebody waits for. What comes meanwhile gathers for
        the next time."""
        places = self._namespace.waiting_places()
        while places or self._wanted:
            if self._wanted:
                content_id = next(iter(self._wanted))
                del self._wanted[content_id]
                page = self._namespace.waiting_places(content_id)
            else:
                page, places = places[:MAX_FLUSHED_FILES], places[MAX_FLUSHED_FILES:]
            yield self._namespace.waiting(page)

    async def _settle(self, deposit: InternalSession, page: Sequence[UnflushedChunk]) -> None:
        """Store these, and have the log name the chunks.

        :raises GridError: where not all could be stored; those that could be are settled.
        """
        alike: dict[tuple[int, int], list[UnflushedChunk]] = {}
        for one in page:
            alike.setdefault((one.origin.replication, one.spread), []).append(one)
        failures: list[GridError] = []
        for (replication, _), together in alike.items():
            parcels = []
            while together:
                count = count_fitting((len(one.data), one.origin.ByteSize()) for one in together)
                parcels.append(_Parcel(deposit, together[:count]))
                together = together[count:]
            stored = await gather(self._store(parcel, failures) for parcel in parcels)
            command = journal.Command(settle=journal.Settle(replication=replication))
            for one, chunk in chain.from_iterable(stored):
                content_id, position = one.place
                command.settle.settled.add(content_id=content_id, position=position, chunk=chunk)
            if command.settle.settled:
                await deposit.change(command)
        if failures:
            raise failures[0]

    async def _store(
        self, parcel: _Parcel, failures: list[GridError]
    ) -> list[tuple[UnflushedChunk, ChunkRef]]:
        """Write a batch, and return the chunks that all of its servers have on disk (R16)."""
        first = parcel.waiting[0]
        scheme = decode_scheme(first.origin.replication)
        try:
            failed = await self._writer.write_batch(
                scheme, first.spread, parcel.request, parcel.body
            )
        except (NoSpace, Unavailable) as error:
            failures.append(error)
            return []
        if failed:
            parcel.check()
            failures.append(next(iter(failed.values())))
        return [(one, chunk) for one, chunk in parcel if chunk.id not in failed]


class _Parcel:
    """Chunks that go to the same servers, each under a new id (R15)."""

    def __init__(self, deposit: InternalSession, waiting: Sequence[UnflushedChunk]) -> None:
        self.waiting = waiting
        self.body = memoryview(b"".join([one.data for one in waiting]))
        self.request = StoreChunks()
        for one in waiting:
            chunk = self.request.chunks.add(origin=one.origin).chunk
            chunk.id, chunk.length, chunk.digest = deposit.new_id(), len(one.data), one.digest

    def __iter__(self) -> Iterator[tuple[UnflushedChunk, ChunkRef]]:
        sent = (one.chunk for one in self.request.chunks)
        return zip(self.waiting, sent, strict=True)

    def check(self) -> None:
        """Chunk servers take no other bytes than were hashed when they came; so it is only looked
        at here where they did not take them.

        :raises sqlite3.DatabaseError: where the state has others.
        """
        for one in self.waiting:
            if digest_of(one.data) != one.digest:
                raise sqlite3.DatabaseError(
                    f"other contents of {one.origin.path} than were written"
                )
