"""Run metadata database operations on a worker thread, or on the reactor if that is faster."""

from __future__ import annotations

import math
import resource
import sqlite3
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import TypeVar

from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.state.commands import is_cheap
from filegrid.head.state.namespace import Namespace
from filegrid.net.tasks import shielded
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime
from filegrid.storage.disk import is_disk_full

T = TypeVar("T")

MAX_APPLIED = 256
"""The most entries applied in one transaction."""

MAX_APPLIED_PER_TICK = 32
"""The most entries that a leader applies in one reactor tick, which takes a few milliseconds.

Their clients proceed while the next entries are applied. Smaller batches cost more per entry, on
both the leader and the clients.
"""

HOLD_SECONDS = 0.0
"""The delay before a database transaction is committed, so that responses are sent first.

The delay is minimal because a restarted head can trust its database, but does not know how much of
its log was committed.
"""

SHARED_SECONDS = 0.03
"""The longest delay before a database transaction is committed while more log entries are
coming.
"""

MAX_BLOCK_SECONDS = 0.05
SLOW_SECONDS = 10.0
"""How long to keep work off the reactor after it blocked there for `MAX_BLOCK_SECONDS`.

That happens when Linux throttles writers to a busy disk, and it endangers the lease, which the
reactor renews (R5).
"""

NO_SPACE_RETRY_SECONDS = 5.0
"""The retry delay after the disk was full."""

_log = Logger()


def count_waits() -> float:
    """Return how often this thread has blocked on a disk or a lock.

    Waits for a CPU are not counted, since another thread would wait too. If the platform has no
    such counter, return NaN, which is unequal to every count.
    """
    if not hasattr(resource, "RUSAGE_THREAD"):
        return math.nan
    return resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw


class StateExecutor:
    """The scheduler of metadata database operations, used on the reactor thread.

    :param failure: returns the head's fatal error, if any. The database may then be incomplete.
    :param fail: called with an error that must stop the head.
    :ivar leads: whether this head leads, so that clients are waiting for entries to be applied.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: Namespace,
        *,
        failure: Callable[[], GridError | None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self.leads = False
        self._clock = runtime.clock
        self._lane = runtime.threads.lane("state")
        self._namespace = namespace
        self._failure = failure
        self._fail = fail
        self._in_lane = 0  # the number of jobs in flight in the lane
        self._committing: IDelayedCall | None = None
        self._is_shared = False  # whether the commit is waiting for more entries
        self._slow_until = -math.inf
        self._full_until = -math.inf

    @property
    def batch_size(self) -> int:
        """The most log entries to apply to the metadata database in one call of :meth:`apply`."""
        return MAX_APPLIED_PER_TICK if self._applies_on_reactor else MAX_APPLIED

    async def apply(self, entries: Sequence[Entry]) -> list[Outcome]:
        """Apply entries to the namespace and return their outcomes."""
        fits_in_tick = self._applies_on_reactor and len(entries) <= MAX_APPLIED_PER_TICK
        if not fits_in_tick or not all(is_cheap(entry.command) for entry in entries):
            return await self.run(self._namespace.apply, entries)
        with self._timed():
            return self._namespace.apply(entries, hold=True)

    async def run(self, work: Callable[..., T], *arguments: object) -> T:
        """Run a function on the metadata database's thread. Meanwhile, reads on the reactor thread
        see the last committed transaction.
        """
        self.commit()
        if (failure := self._failure()) is not None:
            raise failure
        self._in_lane += 1
        try:
            return await self._lane.run(work, *arguments)
        finally:
            self._in_lane -= 1

    @property
    def was_full(self) -> bool:
        """Whether the disk was full recently, and so probably still is."""
        return self._clock.seconds() < self._full_until

    async def run_unless_full(self, work: Callable[[], T]) -> T | None:
        """Run a non-essential function on the database thread, tolerating a full disk.

        The head can continue, because the log retains all that the database lacks (R8), and
        removals still work (R22).

        :returns: the result, or None if the disk is full.
        """
        try:
            return await self.run(work)
        except sqlite3.OperationalError as error:
            if not is_disk_full(error):
                raise
        now = self._clock.seconds()
        if (
            now > self._full_until + NO_SPACE_RETRY_SECONDS
        ):  # log only the first failure of a series
            _log.error("the disk is full; the log cannot be compacted until space is freed")
        self._full_until = now + NO_SPACE_RETRY_SECONDS
        return None

    @asynccontextmanager
    async def complete_database(self) -> AsyncIterator[None]:
        """Keep small files' inline data, which is normally only in the log, in the metadata
        database while the `with` block copies the database.
        """
        self._namespace.copies += 1
        try:  # the thread continues even if the caller is cancelled
            await shielded(self.run(self._namespace.persist_inline))
            yield
        finally:
            self._namespace.copies -= 1

    def commit_soon(self, *, more_come: bool) -> None:
        """Schedule the commit of the SQLite transaction that holds the recently applied log
        entries.

        :param more_come: whether the log has further entries that could share the transaction.
        """
        if not self._namespace.is_held:
            return
        seconds = SHARED_SECONDS if more_come else HOLD_SECONDS
        if self._committing is None:
            self._committing = self._clock.callLater(seconds, self.commit)
        elif self._is_shared and not more_come:
            self._committing.reset(seconds)
        self._is_shared = more_come

    def commit(self) -> None:
        """Commit the open transaction, so that other connections see all applied entries."""
        committing, self._committing = self._committing, None
        if committing is not None and committing.active():
            committing.cancel()
        try:
            with self._timed():
                self._namespace.commit()
        except Exception as error:
            self._fail(error)

    @property
    def _applies_on_reactor(self) -> bool:
        """Whether small log entries are applied on the reactor, which saves two thread switches."""
        is_able = self.leads and not self._in_lane and self._failure() is None
        return is_able and self._clock.seconds() >= self._slow_until

    @contextmanager
    def _timed(self) -> Iterator[None]:
        begun_at, waits = self._clock.seconds(), count_waits()
        yield
        took_long = self._clock.seconds() - begun_at > MAX_BLOCK_SECONDS
        if took_long and count_waits() != waits:
            self._slow_until = begun_at + SLOW_SECONDS
