"""Cache file attributes, so that not every kernel request needs a request to the grid.

The grid's change feed invalidates entries. Nothing is cached while the feed is unavailable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from twisted.logger import Logger

from filegrid.client import NANOSECONDS, Change, GridClient, Stat, lookup_path
from filegrid.errors import Cancelled, GridError, HistoryGone, NoSuchPath, NotAFolder
from filegrid.lru import LruCache
from filegrid.net.tasks import Tasks

MAX_CACHED_PATHS = 50_000
"""The maximum number of cached paths, at about 600 bytes each."""

RETRY_SECONDS = 5.0
"""The delay before reconnecting to the change feed after an error."""

WAIT_SECONDS = 3.0
"""The long-poll timeout of the change feed. If a head is cut off, the cache may be stale for about
ten seconds.
"""

_NEW_NAMES = frozenset({"made", "moved", "removed", "restored"})
"""The kinds of change that alter the names in a folder."""

_OLD_VERSIONS = _NEW_NAMES - {"made"}
"""The kinds of change that move, remove or restore an entry without giving it a new version."""

_log = Logger()


class AttributeCache:
    """The cached attributes of paths below a mounted folder, including paths known not to exist.

    :param top: the folder to watch for changes.
    :param on_change: called with each change below `top`, and whether the cache already had its
        result, as it does for this mount's own changes.
    """

    def __init__(
        self, client: GridClient, top: str, on_change: Callable[[Change, bool], None]
    ) -> None:
        self._client = client
        self._top = top
        self._on_change = on_change
        # None means that the path does not exist.
        self._stats: LruCache[str, Stat | None] = LruCache(
            MAX_CACHED_PATHS, on_evict=lambda path, _: self._complete.discard(_folder_of(path))
        )
        self._folder_ns: dict[str, int] = {}
        self._complete: set[str] = set()  # folders whose entries are all cached,
        self._unsure: set[str] = set()  # apart from these paths
        self._is_watching = False
        self._drops = 0
        self._tasks = Tasks("following the changes of a mounted folder")

    def start(self) -> None:
        self._tasks.begin(self._follow())

    async def stop(self) -> None:
        await self._tasks.stop()

    async def find(self, path: str) -> Stat | None:
        """Return the stat of a path, or None if it does not exist.

        :raises InvalidPath: if the path is invalid.
        """
        if path in self._stats:
            return self._stats.peek(path)
        if self._is_missing(path):
            lookup_path(path)  # raises for an invalid path, as the grid would
            return None
        drops = self._drops
        found: Stat | None
        try:
            found = await self._client.stat(path)
        except (NoSuchPath, NotAFolder):
            found = None
        if drops == self._drops:  # otherwise a concurrent change may have outdated it
            self._keep(path, found)
        return found

    def cached(self, path: str) -> Stat | None:
        """Return the cached stat of a path, or None, without asking the grid."""
        return self._stats.peek(path)

    @property
    def moment(self) -> int:
        """A counter that increases whenever cached attributes are invalidated. Read it before
        requesting a folder listing and pass it to :meth:`listed`, which then ignores a listing that
        may be stale.
        """
        return self._drops

    def listed(self, moment: int, stats: Iterable[Stat]) -> None:
        """Cache the attributes from a folder listing, unless a concurrent change may have made them
        stale.

        :param moment: the value of the invalidation counter :attr:`moment` before the listing was
            requested.
        """
        if moment == self._drops:
            for stat in stats:
                self._keep(stat.path, stat)

    def changed(self, path: str, stat: Stat | None, *, below: bool = False) -> None:
        """Cache the new attributes of a path that this mount has changed; None means that it no
        longer exists.

        :param below: also discard the cached attributes of all paths below it.
        """
        self._forget(path, below=below)
        self._keep(path, stat)

    def expect_empty_folder(self, path: str) -> None:
        """Mark a folder that is about to be created as empty.

        Creating files in it, as when unpacking an archive, then needs no lookup per name. Call this
        before the mkdir request, so that the change feed reports any later change by another
        client.
        """
        if self._is_watching:
            self._complete.add(path)
            self._bound_complete()

    def drop(self, path: str, *, below: bool = False) -> None:
        """Discard the cached attributes of a path, so that the next lookup asks the grid.

        :param below: also discard those of all paths below it.
        """
        self._forget(path, below=below)
        if _folder_of(path) in self._complete:
            self._unsure.add(path)
            self._bound_complete()

    def _forget(self, path: str, *, below: bool) -> None:
        self._drops += 1
        self._stats.pop(path)
        if below:
            self._complete.discard(path)
            within = f"{path.rstrip('/')}/"
            for one in [one for one in self._stats if one.startswith(within)]:
                self._stats.pop(one)
            self._complete = {one for one in self._complete if not one.startswith(within)}

    def _is_missing(self, path: str) -> bool:
        """Return whether the cache knows that a path does not exist."""
        if path in self._stats:
            return self._stats.peek(path) is None
        return _folder_of(path) in self._complete and path not in self._unsure

    def _bound_complete(self) -> None:
        if len(self._complete) + len(self._unsure) > MAX_CACHED_PATHS:
            self._forget_complete()

    def _forget_complete(self) -> None:
        self._complete.clear()
        self._unsure.clear()

    def record_folder_change(self, path: str, at_ns: int) -> None:
        """Record that an entry was added to or removed from the parent folder of `path` at the time
        `at_ns`.
        """
        folder = _folder_of(path)
        if len(self._folder_ns) >= MAX_CACHED_PATHS:
            self._folder_ns.clear()
        self._folder_ns[folder] = max(at_ns, self._folder_ns.get(folder, 0))

    def folder_ns(self, path: str) -> int:
        """Return when an entry was last seen to be added to or removed from a folder, in
        nanoseconds since 1970, or 0.
        """
        return self._folder_ns.get(path, 0)

    def _keep(self, path: str, stat: Stat | None) -> None:
        if not self._is_watching:
            return
        self._stats.put(path, stat)
        self._unsure.discard(path)

    async def _follow(self) -> None:
        watch = self._client.watch(self._top)
        while True:
            watch.wait_seconds = WAIT_SECONDS
            try:
                await watch  # resumes after an error, because open files need every change
                self._is_watching = True
                self._drops += 1  # lookups already in flight may have missed a change
                async for change in watch:
                    self._apply(change)
            except Cancelled:
                return
            except HistoryGone:
                watch = self._client.watch(self._top)
            except GridError as error:
                _log.info(
                    "attribute caching is off until the change feed is available again: {why}",
                    why=error,
                )
            self._is_watching = False
            self._drops += 1
            self._stats.clear()
            self._forget_complete()
            await self._client.runtime.sleep(RETRY_SECONDS)

    def _apply(self, change: Change) -> None:
        if change.kind in _NEW_NAMES:
            for path in filter(None, (change.path, change.source)):
                self.record_folder_change(path, round(change.at * NANOSECONDS))
        known = self._stats.peek(change.path)
        is_known = known is not None and (
            known.version == change.version
            # This mount has changed it again since.
            or (known.version > change.version and change.kind not in _OLD_VERSIONS)
        )
        if not is_known or change.kind == "removed":
            # our mkdir is still in flight
            is_ours = change.kind == "made" and change.path in self._complete
            self.drop(change.path, below=change.is_folder and not is_ours)
            if change.source:
                self.drop(change.source, below=change.is_folder)
        if change.kind == "made":  # missing parent folders may have been created too
            above = change.path
            while above := above.rpartition("/")[0]:
                if self._is_missing(above):
                    self.drop(above)
        self._on_change(change, is_known)


def _folder_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"
