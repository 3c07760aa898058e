"""Change notifications, delivered by long polling."""

from __future__ import annotations

from collections import deque
from collections.abc import Generator
from typing import Any, NamedTuple

from filegrid.client.core.runner import Runner
from filegrid.client.rpc.session import Session
from filegrid.client.stat import MILLISECONDS
from filegrid.errors import InvalidRequest
from filegrid.protocol.wire import history_pb2 as wire

WAIT_SECONDS = 50.0
"""The long-poll timeout. It determines the load that thousands of idle watchers put on a head."""

MAX_NUMBER = 2**63 - 1


class Change(NamedTuple):
    """One change to a file, a folder or the grid itself."""

    number: int
    """The sequence number, which increases with each change. Pass it as ``since`` to resume."""
    kind: str
    """One of ``made``, ``replaced``, ``appended``, ``removed``, ``moved``, ``attributes`` and
    ``restored``, or the name of an administrative operation, such as ``add_head``.
    """
    path: str
    """The path after the change, or the path that was removed; empty for a change to the grid."""
    source: str
    """The previous path, if the entry was moved."""
    is_folder: bool
    """Whether the entry is a folder. One move, removal or restore covers all of its contents."""
    version: int
    """The :attr:`Stat.version` of the entry."""
    at: float
    """The time of the change, in seconds since 1970, by the leader's clock."""
    who: str
    """The name of the certificate or access key; empty if the grid itself made the change."""
    host: str
    """The host from which the change was requested."""
    text: str
    """Further details, as text."""

    @classmethod
    def from_wire(cls, change: wire.Change) -> Change:
        return cls(
            number=change.number,
            kind=change.kind,
            path=change.path,
            source=change.source,
            is_folder=change.is_folder,
            version=change.version,
            at=change.at_ms / MILLISECONDS,
            who=change.who,
            host=change.host,
            text=change.text,
        )


class Watch:
    """An asynchronous iterator that yields the changes to a path in order, each at least once.

    After an error, such as an outage of the grid, iterating again resumes where it stopped.

    :ivar wait_seconds: the long-poll timeout. A head that stops responding is not detected before
        it expires.
    """

    def __init__(self, session: Session, path: str, since: int | None, *, follow: bool) -> None:
        if since is not None and not 0 <= since <= MAX_NUMBER:
            raise InvalidRequest("since must be the number of a change", str(since))
        self.wait_seconds = WAIT_SECONDS
        self._session = session
        self._path = path
        self._follow = follow
        self._since = since
        self._page: deque[Change] = deque()
        self._page_end = 0
        self._is_behind = True  # more changes may be available without waiting

    @property
    def since(self) -> int | None:
        """The position to resume from later, or None if the watch has not started.

        It advances even while the path does not change.
        """
        return self._since

    def __await__(self) -> Generator[Any, Any, Watch]:
        return self.begin().__await__()

    async def begin(self) -> Watch:
        """Start the watch at the current position, unless it has started already, and return it."""
        if self._since is None:
            now = await self._session.call(wire.GetHistory(path=self._path), wire.History)
            self._since = now.after
        return self

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> Change:
        change = await self.next()
        if change is None:
            raise StopAsyncIteration
        return change

    async def next(self) -> Change | None:
        """Return the next change. If `follow` is false, return None once no earlier changes are
        left.
        """
        while not self._page:
            if not (self._follow or self._is_behind):
                return None
            await self._poll()
        change = self._page.popleft()
        self._since = change.number if self._page else self._page_end
        return change

    async def _poll(self) -> None:
        await self.begin()
        request = wire.GetHistory(path=self._path, after=self._since)
        page = None
        if not self._is_behind:
            request.wait_ms = round(self.wait_seconds * MILLISECONDS)
            page = await self._session.wait(request, wire.History, self.wait_seconds)
            request.wait_ms = 0
        if page is None:
            page = await self._session.call(request, wire.History)
        self._is_behind = page.more
        self._page.extend(map(Change.from_wire, page.changes))
        self._page_end = page.after
        if not self._page:
            self._since = page.after


class BlockingWatch:
    """An iterator that yields the changes to a path in order, each at least once.

    Each step blocks until there is a change. After an error, iterating again resumes where it
    stopped.
    """

    def __init__(self, runner: Runner, watch: Watch) -> None:
        self._runner = runner
        self._watch = watch

    @property
    def since(self) -> int:
        """The position to pass as ``since`` to resume later. It advances even without changes."""
        return self._watch.since or 0

    def __iter__(self) -> BlockingWatch:
        return self

    def __next__(self) -> Change:
        change = self._runner.run(self._watch.next)
        if change is None:
            raise StopIteration
        return change
