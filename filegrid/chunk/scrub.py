"""Scrubbing: read back and verify every replica on the server within a deadline.

The replica that has waited longest is always next, so a restart loses no progress. The rate follows
from the amount of data: a full pass takes ``PASS_FRACTION`` of the deadline, which leaves time to
pause while the server is busy. When the oldest replica nears its deadline, the scrub stops pausing
and speeds up.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from twisted.internet.defer import Deferred
from twisted.logger import Logger

from filegrid.chunk.inventory import Inventory
from filegrid.chunk.load import Meter
from filegrid.chunk.scrub_times import DueReplica, ScrubSummary, Verifications, open_verifications
from filegrid.config.client import DAY_SECONDS
from filegrid.errors import GridError
from filegrid.model import Chunk, ChunkId
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import head_pb2
from filegrid.runtime import Runtime
from filegrid.storage.disk import grid_errors

PASS_FRACTION = 0.7
"""The fraction of the scrub deadline that verifying every replica once takes without pauses."""

LATE_FRACTION = 0.85
"""A replica that has waited this fraction of the scrub deadline is verified even if the server is
busy.
"""

MAX_SPEEDUP = 10
"""The maximum factor by which an overdue scrub exceeds its normal read rate. A server that was down
for weeks must still serve clients.
"""

BUSY_TRANSFERS = 4
"""The number of active transfers at which the server counts as busy."""

SEEK_BYTES = 256 * 1024
"""The cost of opening a chunk, in bytes read. Without it, small chunks would not be throttled."""

MIN_TICK_SECONDS = 0.05
MAX_TICK_SECONDS = 1.0
"""The longest interval between scrub steps. With a longer one, the scrub would pause too late under
load.
"""

RETRY_SECONDS = 30.0
"""The delay before the scrub restarts after a database or disk error."""

_log = Logger()


def scrub_rate(*, cost_bytes: float, deadline_seconds: float, waited_seconds: float) -> float:
    """Return the read rate, in bytes per second, that scrubs every replica within
    `deadline_seconds`. It rises, up to a limit, as the oldest replica nears the deadline.

    :param cost_bytes: the total size of all replicas, plus a fixed seek cost for each.
    :param waited_seconds: how long the oldest replica has waited for verification.
    """
    usual = cost_bytes / (PASS_FRACTION * deadline_seconds)
    if waited_seconds < LATE_FRACTION * deadline_seconds:
        return usual
    left_seconds = max(deadline_seconds - waited_seconds, 1e-9)
    return min(MAX_SPEEDUP * usual, max(usual, cost_bytes / left_seconds))


class Scrub:
    """The background task that verifies replicas one at a time.

    :param days: the deadline. 0 disables scrubbing; other verifications are still recorded.
    :param rot_found: the number of damaged replicas found earlier.
    :param verify: reads whole replicas, quarantines damaged ones and reports good ones to
        :meth:`verified`. It returns None or an error for each replica.
    :param path: the database of verification times.
    :ivar rot_found: the number of damaged replicas found by any means since the server started.
    """

    def __init__(
        self,
        runtime: Runtime,
        inventory: Inventory,
        meter: Meter,
        *,
        days: float,
        rot_found: int,
        verify: Callable[[Sequence[Chunk]], Awaitable[list[GridError | None]]],
        path: str,
    ) -> None:
        self.rot_found = rot_found
        self._runtime = runtime
        self._inventory = inventory
        self._meter = meter
        self._deadline_seconds = days * DAY_SECONDS
        self._verify = verify
        self._path = path
        self._lane = runtime.threads.lane("scrub")
        self._times: Verifications | None = None  # used only in the lane
        self._summary = ScrubSummary(never=len(inventory))
        self._arrived: dict[bytes, bool] = {}  # True: added, False: removed; the last wins
        self._waited_seconds = 0.0
        self._credit_bytes = 0.0
        self._tasks = Tasks("scrubbing")
        self._unsubscribe: Callable[[], None] = lambda: None

    def start(self) -> None:
        self._unsubscribe = self._inventory.listen(self._changed)
        self._tasks.begin(self._run())

    async def stop(self) -> None:
        self._unsubscribe()
        await self._tasks.stop()
        await self._lane.run(self._close)

    @property
    def report(self) -> head_pb2.Scrubbed:
        """The scrub status reported to the heads."""
        return head_pb2.Scrubbed(
            never_verified=self._summary.never,
            oldest_verified_ms=self._summary.oldest_ms,
            rot_found=self.rot_found,
        )

    def last_verified_ms(self, chunks: Sequence[Chunk]) -> Deferred[list[int]]:
        """Return when each replica was last verified, or 0 if it has not been since it arrived."""
        return self._lane.run(self._last, chunks)

    async def verified(self, chunks: Sequence[Chunk]) -> None:
        """Record that these replicas passed verification, whether by the scrub or on request."""
        try:
            with grid_errors(self._path):
                await self._flush()  # they may have only just arrived
                await self._lane.run(self._note, chunks)
        except (GridError, sqlite3.Error) as error:
            _log.warn("could not record a verification time: {error}", error=error)

    def _now_ms(self) -> int:
        return int(self._runtime.wall_seconds() * 1000)

    def _changed(self, change: wire.Changes) -> None:
        self._arrived.update((ref.id, True) for ref in change.added)
        self._arrived.update((chunk_id, False) for chunk_id in change.removed)
        self._arrived.update((chunk_id, False) for chunk_id in change.damaged)
        self.rot_found += len(change.damaged)

    # The scrub loop.

    async def _run(self) -> None:
        tick_seconds = max(MIN_TICK_SECONDS, min(MAX_TICK_SECONDS, self._deadline_seconds / 200))
        while True:
            try:
                with grid_errors(self._path):
                    self._arrived.clear()
                    await self._lane.run(self._begin, self._inventory.ids())
                    while True:
                        await self._tick(tick_seconds)
                        await self._runtime.sleep(tick_seconds)
            except (GridError, sqlite3.Error) as error:
                _log.warn("scrubbing is paused after an error: {error}", error=error)
                await self._lane.run(self._close)
                await self._runtime.sleep(RETRY_SECONDS)

    async def _tick(self, elapsed_seconds: float) -> None:
        await self._flush()
        if not self._deadline_seconds:
            return
        cost_bytes = self._inventory.bytes + SEEK_BYTES * len(self._inventory)
        due = await self._next()
        earned_bytes = elapsed_seconds * scrub_rate(
            cost_bytes=cost_bytes,
            deadline_seconds=self._deadline_seconds,
            waited_seconds=self._waited_seconds,
        )
        # Credit does not accumulate during a pause, which would cause a burst afterwards.
        self._credit_bytes = min(self._credit_bytes, 0.0) + earned_bytes
        while due is not None and self._credit_bytes > 0 and not self._must_wait():
            await self._scrub_one(due)
            due = await self._next()

    def _must_wait(self) -> bool:
        is_late = self._waited_seconds >= LATE_FRACTION * self._deadline_seconds
        return self._meter.transfers >= BUSY_TRANSFERS and not is_late

    async def _next(self) -> DueReplica | None:
        due = await self._lane.run(self._first)
        self._waited_seconds = max(0.0, (self._now_ms() - due.since_ms) / 1000) if due else 0.0
        return due

    async def _scrub_one(self, due: DueReplica) -> None:
        chunk = self._inventory.get(due.chunk_id)
        if chunk is None:  # it was just removed
            self._arrived[due.chunk_id] = False
            await self._flush()
            return
        self._credit_bytes -= chunk.length + SEEK_BYTES
        (error,) = await self._verify([chunk])
        if error is not None:  # a success was already reported to verified()
            await self._lane.run(self._tried, chunk.id)
        await self._flush()

    async def _flush(self) -> None:
        """Write the buffered additions and removals of replicas to the database of scrub times."""
        if self._arrived:
            arrived, self._arrived = self._arrived, {}
            try:
                await self._lane.run(self._note_changes, arrived)
            except BaseException:
                self._arrived = arrived | self._arrived  # retry on the next flush
                raise

    # These methods run in the lane's thread.

    def _begin(self, here: list[ChunkId]) -> None:
        self._times = open_verifications(self._runtime.disk, self._path)
        self._times.begin(here, self._now_ms())
        self._summary = self._times.summary()

    def _close(self) -> None:
        times, self._times = self._times, None
        if times is not None:
            times.close()

    def _first(self) -> DueReplica | None:
        return self._times.next() if self._times is not None else None

    def _last(self, chunks: Sequence[Chunk]) -> list[int]:
        if self._times is not None:
            with suppress(sqlite3.Error):
                return [self._times.last(chunk.id) or 0 for chunk in chunks]
        return [0] * len(chunks)

    def _note(self, chunks: Sequence[Chunk]) -> None:
        if self._times is not None:
            self._times.verified([chunk.id for chunk in chunks], self._now_ms())
            self._summary = self._times.summary()

    def _tried(self, chunk_id: ChunkId) -> None:
        if self._times is not None:
            self._times.tried(chunk_id, self._now_ms())

    def _note_changes(self, arrived: dict[bytes, bool]) -> None:
        if self._times is None:
            return
        came = [chunk_id for chunk_id, here in arrived.items() if here]
        gone = [chunk_id for chunk_id, here in arrived.items() if not here]
        self._times.change(came, gone, self._now_ms())
        self._summary = self._times.summary()
