"""Defer the removal of open files that libfuse hides.

Before libfuse removes or replaces an open file, it renames the file to a hidden name. The grid
never stores such names, so the mount waits briefly. If a rename onto the path follows, it replaces
the file atomically. Otherwise the file is removed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.net.tasks import Tasks

REPLACED_SECONDS = 0.2
"""How long the removal of an open file is delayed in case a rename replaces it. That rename is the
same libfuse thread's next call, but load may delay it.
"""

HIDDEN = ".fuse_hidden"
"""The prefix of libfuse's hidden names."""

_log = Logger()


class PendingRemovals:
    """The paths of open files whose removal from the grid is briefly delayed, in case a rename is
    about to replace them atomically.

    :param remove: removes a path from the grid.
    """

    def __init__(self, clock: IReactorTime, remove: Callable[[str], Awaitable[None]]) -> None:
        self._clock = clock
        self._remove = remove
        self._calls: dict[str, IDelayedCall] = {}
        self._waiting: dict[str, list[Deferred[None]]] = {}
        self._tasks = Tasks("removing open files")

    def __contains__(self, path: str) -> bool:
        return path in self._waiting

    def add(self, path: str) -> None:
        """Remove an unlinked open file from the grid after a short delay, unless
        :meth:`is_replaced` reports first that a rename replaces it.
        """
        self._waiting[path] = []
        self._calls[path] = self._clock.callLater(REPLACED_SECONDS, self._begin, path)

    def is_replaced(self, path: str) -> bool:
        """Cancel the delayed removal of the open file at `path`, because a rename replaces it.
        Return False if none was scheduled.
        """
        call = self._calls.pop(path, None)
        if call is None:
            return False
        call.cancel()
        return True

    def over(self, path: str) -> None:
        """Mark the delayed removal of `path` as finished, because the file was removed or replaced,
        and wake the operations that wait for it.
        """
        for one in self._waiting.pop(path, ()):
            one.callback(None)

    async def wait_for_removal(self, path: str, *, below: bool = False) -> None:
        """Wait for the pending removal of `path`, if any. With `below`, also wait for those of the
        paths below it.
        """
        within = f"{path.rstrip('/')}/" if below else "\0"
        for one in [one for one in self._waiting if one == path or one.startswith(within)]:
            if one in self._waiting:  # may have finished during an earlier wait
                waiting: Deferred[None] = Deferred()
                self._waiting[one].append(waiting)
                await waiting

    async def finish(self) -> None:
        """Wait until all delayed removals of open files have finished."""
        await self.wait_for_removal("/", below=True)
        await self._tasks.finish()

    def _begin(self, path: str) -> None:
        del self._calls[path]
        self._tasks.begin(self._remove_now(path))

    async def _remove_now(self, path: str) -> None:
        try:
            await self._remove(path)
        except GridError as error:
            _log.warn("could not remove the open file {path}: {error}", path=path, error=error)
        finally:
            self.over(path)
