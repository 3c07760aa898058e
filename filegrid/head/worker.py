"""The interface of the leader's background workers."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from filegrid.net.tasks import Tasks
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome


class Worker:
    """Background work that lasts for one term of one leader.

    A subclass overrides the hooks that it needs. The synchronous hooks run on the reactor and must
    return quickly, so they start longer work as tasks, which :meth:`stop` cancels.
    """

    def tick(self) -> None:
        """Do urgent work. Called ten times a second while the leader serves."""

    def housekeep(self) -> None:
        """Do less urgent work. Called twice a second while the leader serves."""

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """React to log entries that were just applied. This may be called before the leader serves
        requests.
        """

    async def stop(self) -> None:
        """Cancel all tasks and wait for them to end. Called once, after the term."""


class Periodic(Worker):
    """A worker that runs jobs repeatedly, starting them all again once `tasks` has none running."""

    def __init__(self, tasks: Tasks, *jobs: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._tasks = tasks
        self._jobs = jobs

    def housekeep(self) -> None:
        if not len(self._tasks):
            for job in self._jobs:
                self._tasks.begin(job())

    async def stop(self) -> None:
        await self._tasks.stop()
