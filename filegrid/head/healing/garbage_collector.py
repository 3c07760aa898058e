"""Garbage collection: delete unreferenced chunks after a grace period and a second check.

A chunk is deleted only if committed state proves that no later command can refer to it (R14).
Either a logged removal released it, or its session or upload ended without publishing it. Chunks
from a session that this log never opened are kept.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache
from itertools import islice

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.redundancy import UnreferencedChunk
from filegrid.head.servers.server import ServerRecord
from filegrid.head.state.schema import MAX_INTEGER
from filegrid.head.state.sessions import lineage_of
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.model import ChunkId, session_of
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2, head_pb2
from filegrid.runtime import Runtime

CHUNKS_PER_ORDER = 256
CHUNKS_PER_TICK = 400
"""The number of chunks checked per tick, ten times a second. That takes about 10 ms, or 100 ms on
an overloaded core (R5).
"""

FIRST_COPIED = 1024
"""The number of chunk ids that :func:`unreferenced_since` copies at first. It grows fourfold until
the copy is long enough.
"""

SAMPLE_CHUNKS = 4096
"""The sample size for estimates of the space that will be reclaimed."""

DISCARD_SECONDS = 60.0

MAX_UNEXPLAINED_FRACTION = 0.05
MAX_UNEXPLAINED = 1000
"""If the unpublished chunks of ended sessions exceed both limits, they are kept until an operator
confirms their deletion (R14).
"""

_log = Logger()


class GarbageCollector(Worker):
    """Deletes unreferenced chunks from the chunk servers.

    :param grace_seconds: how long a chunk must be unreferenced, in this head's own running time.
    :param forget: logs that released chunks are gone from all servers.
    :ivar held_back: the number of chunks that wait for an operator's confirmation.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        namespace: NamespaceView,
        *,
        grace_seconds: float,
        forget: Callable[[Sequence[ChunkId]], Awaitable[None]],
    ) -> None:
        self.held_back = 0
        self._runtime = runtime
        self._roster = fleet.roster
        self._redundancy = fleet.redundancy
        self._locations = fleet.locations
        self._namespace = namespace
        self._grace_seconds = grace_seconds
        self._forget = forget
        self._confirmed_until = -math.inf
        self._ordered: set[ChunkId] = set()
        self._left: deque[ChunkId] = deque()  # not yet checked in this pass
        self._unexplained: list[ChunkId] = []  # found during this pass
        self._orders = Tasks("deleting unreferenced chunks")

    async def stop(self) -> None:
        await self._orders.stop()

    def tick(self) -> None:
        """Delete the chunks that have stayed unreferenced for the grace period.

        Nothing is deleted until every server has reported to this leader (R17). Many chunks may
        have to stay, such as those of a long upload, so one pass over them is spread across many
        ticks.
        """
        if not self._roster.complete or not self._redundancy.settled:
            return
        if not self._left:
            self._left = deque(self._past_grace())
        explained, unexplained = self._recheck(
            [self._left.popleft() for _ in range(min(len(self._left), CHUNKS_PER_TICK))]
        )
        self._discard(explained)
        self._unexplained += unexplained
        if not self._left:  # the pass is complete
            unexplained, self._unexplained = self._unexplained, []
            is_too_many = len(unexplained) > MAX_UNEXPLAINED and (
                len(unexplained) > MAX_UNEXPLAINED_FRACTION * self._namespace.counts().chunks
            )
            self.held_back = len(unexplained) if is_too_many else 0
            if not is_too_many:  # recheck, as some were checked several ticks ago
                self._discard(self._recheck(unexplained[:CHUNKS_PER_TICK])[1])

    def _recheck(self, chunk_ids: Sequence[ChunkId]) -> tuple[list[ChunkId], list[ChunkId]]:
        """Check against the metadata that chunks are still unreferenced, and return those that are.

        :returns: two lists: the chunks whose removal was logged or confirmed, and those that ended
            sessions wrote but never committed to a file.
        """
        here = [one for one in chunk_ids if one not in self._ordered and self._can_collect(one)]
        if not here:  # the usual case
            return [], []
        records = self._namespace.records(here)
        publishable = set(self._namespace.publishable(here))
        was_opened = cache(self._namespace.session_was_opened)
        lineage = self._namespace.registers().lineage
        explained: list[ChunkId] = []
        unexplained: list[ChunkId] = []
        for chunk_id in here:
            record, session = records.get(chunk_id), session_of(chunk_id)
            if record is not None:
                if record.released_ms is not None:
                    explained.append(chunk_id)
            elif was_opened(session) and chunk_id not in publishable:
                known = self._redundancy.strays.get(chunk_id)
                by_operator = known is not None and known.since <= self._confirmed_until
                is_confirmed = lineage_of(session) < lineage or by_operator
                (explained if is_confirmed else unexplained).append(chunk_id)
        return explained, unexplained

    async def delete_unpublished(self, chunk_ids: Sequence[ChunkId]) -> None:
        """Delete chunks that this head wrote but never committed to a file, without a grace period.

        The session that wrote them must have ended. Chunks that their servers have not reported yet
        are left to normal garbage collection.
        """
        if not self._roster.complete or not self._redundancy.settled:
            return
        for start in range(0, len(chunk_ids), CHUNKS_PER_TICK):
            explained, unexplained = self._recheck(chunk_ids[start : start + CHUNKS_PER_TICK])
            self._discard(explained + unexplained)
            await self._runtime.sleep(0)

    def release_held_back(self) -> None:
        """Allow the deletion of the unreferenced chunks that are waiting for an operator's
        confirmation. Chunks found later are not covered.
        """
        self._confirmed_until = self._runtime.clock.seconds() - self._grace_seconds

    def _past_grace(self) -> list[ChunkId]:
        """Return the unreferenced chunks whose grace period is over, oldest first."""
        until = self._runtime.clock.seconds() - self._grace_seconds
        strays, forgettable = self._redundancy.strays, self._redundancy.forgettable
        return unreferenced_since(strays, until) + unreferenced_since(forgettable, until)

    def _can_collect(self, chunk_id: ChunkId) -> bool:
        """Return whether garbage collection can proceed for a chunk: either a live server holds it,
        or all servers are up and none holds it.
        """
        if chunk_id in self._redundancy.forgettable:
            return self._all_servers_available()
        return bool(self._live_holders(chunk_id))

    def reclaimable_bytes(self) -> Counter[str]:
        """Estimate the bytes that each server will reclaim, extrapolating from a sample if
        needed.
        """
        coming: Counter[str] = Counter()
        counted = self._namespace.released_before(MAX_INTEGER, SAMPLE_CHUNKS)
        for chunk in counted:
            coming.update(dict.fromkeys(self._locations.reporters(chunk.id), chunk.length))
        if len(counted) == SAMPLE_CHUNKS:
            _, size = self._namespace.count_released()
            share = size / sum(chunk.length for chunk in counted)
            coming = Counter({name: round(length * share) for name, length in coming.items()})
        return coming

    def removed(self) -> head_pb2.Removed:
        """Return the totals of permanently removed data that still occupies space."""
        chunks, size = self._namespace.count_released()
        waits = self._grace_seconds_left()
        return head_pb2.Removed(
            chunks=chunks,
            bytes=size,
            first_seconds=waits[0] if waits else 0.0,
            last_seconds=waits[-1] if waits else 0.0,
        )

    def reclaim_notice(self) -> str:
        """Return a message that explains when the space of removed files is reclaimed."""
        grace = f"after {_minutes(self._grace_seconds)}"
        rule = f"the space of removed files is reclaimed {grace}, in case they are still being read"
        if waits := self._grace_seconds_left():
            return f"{rule} (next in {_minutes(waits[0])})"
        return rule

    def _grace_seconds_left(self) -> list[float]:
        """Return the seconds until the oldest and the newest chunk of a removed file may be
        deleted.
        """
        strays, now = self._redundancy.strays, self._runtime.clock.seconds()
        found = []
        for known in (strays.values(), reversed(strays.values())):
            some = (one.since for one in islice(known, SAMPLE_CHUNKS) if one.released)
            if (since := next(some, None)) is not None:
                found.append(max(0.0, since + self._grace_seconds - now))
        return found

    def _live_holders(self, chunk_id: ChunkId) -> list[str]:
        holders = self._locations.reporters(chunk_id)
        return [name for name in holders if self._roster.state(name) is State.LIVE]

    def _discard(self, chunk_ids: list[ChunkId]) -> None:
        by_server: defaultdict[str, list[ChunkId]] = defaultdict(list)
        gone: list[ChunkId] = []
        for chunk_id in chunk_ids:
            holders = self._live_holders(chunk_id)
            for name in holders:
                by_server[name].append(chunk_id)
            if not holders:
                gone.append(chunk_id)
        for name, theirs in by_server.items():
            for start in range(0, len(theirs), CHUNKS_PER_ORDER):
                batch = theirs[start : start + CHUNKS_PER_ORDER]
                self._ordered.update(batch)
                self._orders.begin(self._order(self._roster[name], batch))
        if gone:  # _can_collect has checked that all servers are up
            self._ordered.update(gone)
            self._orders.begin(self._forget_deleted(gone))

    def _all_servers_available(self) -> bool:
        """Return whether every chunk server and disk is available.

        Otherwise, tombstones must be kept: a server or disk could return with the deleted chunks.
        """
        return not self._roster.lost_disks and all(
            self._roster.state(server.name) is State.LIVE or self._roster.is_gone(server.name)
            for server in self._roster
        )

    async def _order(self, server: ServerRecord, chunk_ids: list[ChunkId]) -> None:
        try:
            if server.link is None:
                return
            request = wire.DiscardChunks(order=self._roster.order(server), chunk_ids=chunk_ids)
            await server.link.call(request, frame_pb2.Done, timeout_seconds=DISCARD_SECONDS)
            _log.info(
                "deleted {count} unreferenced chunks from {server}",
                server=server.name,
                count=len(chunk_ids),
            )
        except GridError as error:
            _log.warn(
                "could not delete unreferenced chunks from {server}: {error}",
                server=server.name,
                error=error,
            )
        finally:
            self._ordered.difference_update(chunk_ids)
            self._redundancy.touch(chunk_ids)

    async def _forget_deleted(self, chunk_ids: list[ChunkId]) -> None:
        """Commit a log entry that drops the tombstones of these deleted chunks, which no server
        holds.
        """
        try:
            await self._forget(chunk_ids)
        except GridError as error:
            _log.warn("could not record the deletion of unreferenced chunks: {error}", error=error)
        finally:
            self._ordered.difference_update(chunk_ids)
            self._redundancy.touch(chunk_ids)


def unreferenced_since(known: Mapping[ChunkId, UnreferencedChunk], until: float) -> list[ChunkId]:
    """Return the chunks unreferenced since `until` or earlier. `known` must be oldest first.

    It bisects a copy, because checking millions of entries is ten times slower than copying them.
    """
    count = FIRST_COPIED
    while True:
        first = list(islice(known, count))
        if len(first) < count or known[first[-1]].since > until:
            return first[: bisect_right(first, until, key=lambda one: known[one].since)]
        count *= 4


def _minutes(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 100 else f"{seconds / 60:.0f} minutes"
