"""Open files that libfuse hides, as they are removed, or replaced by another.

libfuse gives them a hidden name first, and only then, where one was to be replaced, renames the
other. In the grid there are no hidden names. So for a moment nothing is done there: if the rename
comes, it replaces the file in one step, and at no time is there none; if not, the file is removed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.net.tasks import Tasks

REPLACED_SECONDS = 0.2
"""Within which the rename comes: it is the next thing that the same thread does, but others may be
busy meanwhile."""

HIDDEN = ".fuse_hidden"
"""What such names begin with."""

_log = Logger()


class Leaving:
    """Paths of which the last word is not spoken.

    :param remove: takes one out of the grid.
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
        """Remove it, unless :meth:`replaced` is said at once."""
        self._waiting[path] = []
        self._calls[path] = self._clock.callLater(REPLACED_SECONDS, self._begin, path)

    def is_replaced(self, path: str) -> bool:
        """Another file comes to be there; False where this was not going to leave."""
        call = self._calls.pop(path, None)
        if call is None:
            return False
        call.cancel()
        return True

    def over(self, path: str) -> None:
        """It has been removed, or replaced."""
        for one in self._waiting.pop(path, ()):
            one.callback(None)

    async def settled(self, path: str, *, below: bool = False) -> None:
        """Return once it is clear what has this path; with `below` also those in it."""
        within = f"{path.rstrip('/')}/" if below else "\0"
        for one in [one for one in self._waiting if one == path or one.startswith(within)]:
            if one in self._waiting:  # yet
                waiting: Deferred[None] = Deferred()
                self._waiting[one].append(waiting)
                await waiting

    async def finish(self) -> None:
        """Return once all have left."""
        await self.settled("/", below=True)
        await self._tasks.finish()

    def _begin(self, path: str) -> None:
        del self._calls[path]
        self._tasks.begin(self._leave(path))

    async def _leave(self, path: str) -> None:
        try:
            await self._remove(path)
        except GridError as error:
            _log.warn("{path} was open and could not be removed: {error}", path=path, error=error)
        finally:
            self.over(path)
