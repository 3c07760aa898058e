"""Work on the state: in a thread of its own, or at once where that is sooner."""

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
from filegrid.storage.disk import says_full

T = TypeVar("T")

MAX_APPLIED = 256
"""Entries in one transaction."""

MAX_AT_ONCE = 32
"""Entries that a leader applies in one turn of the reactor, some milliseconds. Their clients go on
while it applies the next ones; with fewer each costs more, here and there."""

HOLD_SECONDS = 0.0
"""After which a transaction is committed that was left open: once the answers are on their way. A
head that starts again knows of its state what is so, and of its log not what was committed."""

SHARED_SECONDS = 0.03
"""Likewise, at the latest, while more entries are on their way."""

LONG_TURN_SECONDS = 0.05
SLOW_SECONDS = 10.0
"""Once few changes took the first and waited in it, as where Linux holds up all who write to a busy
disk, none are applied in the reactor's thread for the second: the lease is renewed there (R5)."""

ROOM_SECONDS = 5.0
"""After which it is tried again whether a disk has room that had none."""

_log = Logger()


def count_waits() -> float:
    """How often this thread has waited, for a disk or a lock: not for a processor that others use,
    which another thread would not get either. No two counts are the same where nobody knows."""
    if not hasattr(resource, "RUSAGE_THREAD"):
        return math.nan
    return resource.getrusage(resource.RUSAGE_THREAD).ru_nvcsw


class StateWork:
    """Used in the reactor's thread.

    :param failure: why this head ends, where it does: the state may lack something then.
    :param fail: told why it has to.
    :ivar leads: whether somebody waits here for what is applied.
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
        self._in_lane = 0  # works that are under way there
        self._committing: IDelayedCall | None = None
        self._is_shared = False  # whether that waits for more entries
        self._slow_until = -math.inf
        self._full_until = -math.inf

    @property
    def most(self) -> int:
        """Entries that :meth:`apply` takes at a time."""
        return MAX_AT_ONCE if self._is_quick else MAX_APPLIED

    async def apply(self, entries: Sequence[Entry]) -> list[Outcome]:
        """As :meth:`Namespace.apply`."""
        if not self._is_quick or not all(is_cheap(entry.command) for entry in entries):
            return await self.run(self._namespace.apply, entries)
        with self._timed():
            return self._namespace.apply(entries, hold=True)

    async def run(self, work: Callable[..., T], *arguments: object) -> T:
        """Work on the state in its lane, while this thread reads what was committed."""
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
        """Whether there was no room a moment ago: so it is likely still."""
        return self._clock.seconds() < self._full_until

    async def run_if_room(self, work: Callable[[], T]) -> T | None:
        """As :meth:`run`, for what a head can do without. On a full disk it goes on: the log keeps
        all that the database lacks (R8), and removals go through (R22).

        :returns: None where the disk is full.
        """
        try:
            return await self.run(work)
        except sqlite3.OperationalError as error:
            if not says_full(error):
                raise
        now = self._clock.seconds()
        if now > self._full_until + ROOM_SECONDS:  # it was not said before
            _log.error("the disk is full: until there is room the log grows, and is not cut")
        self._full_until = now + ROOM_SECONDS
        return None

    @asynccontextmanager
    async def whole(self) -> AsyncIterator[None]:
        """Inside, who opens the database finds all that was applied there."""
        self._namespace.copies += 1
        try:  # its thread goes on, also where nobody waits for the copy any more
            await shielded(self.run(self._namespace.complete))
            yield
        finally:
            self._namespace.copies -= 1

    def commit_soon(self, *, more_come: bool) -> None:
        """:param more_come: whether the log has entries that could share the transaction."""
        if not self._namespace.is_held:
            return
        seconds = SHARED_SECONDS if more_come else HOLD_SECONDS
        if self._committing is None:
            self._committing = self._clock.callLater(seconds, self.commit)
        elif self._is_shared and not more_come:
            self._committing.reset(seconds)
        self._is_shared = more_come

    def commit(self) -> None:
        """Let others who open the state see all that was applied."""
        committing, self._committing = self._committing, None
        if committing is not None and committing.active():
            committing.cancel()
        try:
            with self._timed():
                self._namespace.commit()
        except Exception as error:
            self._fail(error)

    @property
    def _is_quick(self) -> bool:
        """Whether what few wait for is applied at once: to change threads, twice, takes longer."""
        is_able = self.leads and not self._in_lane and self._failure() is None
        return is_able and self._clock.seconds() >= self._slow_until

    @contextmanager
    def _timed(self) -> Iterator[None]:
        begun_at, waits = self._clock.seconds(), count_waits()
        yield
        took_long = self._clock.seconds() - begun_at > LONG_TURN_SECONDS
        if took_long and count_waits() != waits:
            self._slow_until = begun_at + SLOW_SECONDS
