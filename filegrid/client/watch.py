"""What others change, told as it comes."""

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
"""After which a head answers that nothing has happened: what thousands who wait cost then."""

MAX_NUMBER = 2**63 - 1


class Change(NamedTuple):
    """Something that was done to a file or folder, or to the grid itself."""

    number: int
    """What to go on after, as ``since``; that of the next change is greater."""
    kind: str
    """``made``, ``replaced``, ``appended``, ``removed``, ``moved``, ``attributes`` or ``restored``;
    of the grid itself what was asked for, like ``add_head``."""
    path: str
    """Where it is now; where it was, if it was removed; empty of the grid itself."""
    source: str
    """Where it was, if it was moved."""
    is_folder: bool
    """Where one was moved, removed or restored, all below it came or went by this one change."""
    version: int
    """As in :class:`~filegrid.client.stat.Stat`."""
    at: float
    """Seconds since 1970, by the clock of the head that led."""
    who: str
    """The name of a certificate or a key; empty: the grid itself."""
    host: str
    """From where."""
    text: str
    """What else there is to say."""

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
    """The changes of a path, in order, each at least once; for ``async for``.

    It may be gone through again after an error, as after the grid could not be reached for a while:
    it goes on where it was.

    :ivar wait_seconds: after which it is asked again where nothing has happened. Until then nobody
        notices that the head which was asked says nothing any more.
    """

    def __init__(self, session: Session, path: str, since: int | None, *, follow: bool) -> None:
        if since is not None and not 0 <= since <= MAX_NUMBER:
            raise InvalidRequest("since is the number of a change", str(since))
        self.wait_seconds = WAIT_SECONDS
        self._session = session
        self._path = path
        self._follow = follow
        self._since = since
        self._page: deque[Change] = deque()
        self._page_end = 0
        self._is_behind = True  # there may be more already

    @property
    def since(self) -> int | None:
        """To go on from here later; it also rises while nothing happens to the path. None: it has
        not begun."""
        return self._since

    def __await__(self) -> Generator[Any, Any, Watch]:
        return self.begin().__await__()

    async def begin(self) -> Watch:
        """Tell all that happens from now on, if it has not begun yet."""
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
        """The next one; None at the end of what is not to be followed."""
        while not self._page:
            if not (self._follow or self._is_behind):
                return None
            await self._ask()
        change = self._page.popleft()
        self._since = change.number if self._page else self._page_end
        return change

    async def _ask(self) -> None:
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
    """As :class:`Watch`, for ``for``: each step waits for the next change."""

    def __init__(self, runner: Runner, watch: Watch) -> None:
        self._runner = runner
        self._watch = watch

    @property
    def since(self) -> int:
        """As :attr:`Watch.since`."""
        return self._watch.since or 0

    def __iter__(self) -> BlockingWatch:
        return self

    def __next__(self) -> Change:
        change = self._runner.run(self._watch.next)
        if change is None:
            raise StopIteration
        return change
