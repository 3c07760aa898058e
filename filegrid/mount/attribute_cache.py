"""What is known of paths, so that the grid is not asked for each of the kernel's questions.

It is kept as long as the grid tells of every change, and dropped with each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from twisted.logger import Logger

from filegrid.client import NANOSECONDS, Change, GridClient, Stat, lookup_path
from filegrid.errors import Cancelled, GridError, HistoryGone, NoSuchPath, NotAFolder
from filegrid.lru import LruCache
from filegrid.net.tasks import Tasks

MAX_KNOWN = 50_000
"""Paths, with some 600 bytes each."""

AGAIN_SECONDS = 5.0
"""After the grid could not tell of changes, until it is asked again."""

WAIT_SECONDS = 3.0
"""As of a watch: while a head is cut off, what is known may be outdated for some ten seconds."""

_NEW_NAMES = frozenset({"made", "moved", "removed", "restored"})
"""Changes after which a folder holds other names."""

_OLD_VERSIONS = _NEW_NAMES - {"made"}
"""Changes that bring something to a path, or take it away, as it was before."""

_log = Logger()


class Known:
    """What the grid said of paths.

    :param top: the folder of which changes are told.
    :param told: called with each change that somebody makes there, and whether what came of it was
        known already, as it is of our own.
    """

    def __init__(self, client: GridClient, top: str, told: Callable[[Change, bool], None]) -> None:
        self._client = client
        self._top = top
        self._told = told
        # None means that the path does not exist.
        self._stats: LruCache[str, Stat | None] = LruCache(
            MAX_KNOWN, on_evict=lambda path, _: self._whole.discard(_folder_of(path))
        )
        self._folder_ns: dict[str, int] = {}
        self._whole: set[str] = set()  # folders in which there is nothing but what is known,
        self._unsure: set[str] = set()  # or has one of these paths
        self._is_told = False
        self._drops = 0
        self._tasks = Tasks("following the changes of a mounted folder")

    def start(self) -> None:
        self._tasks.begin(self._follow())

    async def stop(self) -> None:
        await self._tasks.stop()

    async def find(self, path: str) -> Stat | None:
        """What has this path; None where nothing has.

        :raises InvalidPath: where nothing can have it.
        """
        if path in self._stats:
            return self._stats.peek(path)
        if self._is_missing(path):
            lookup_path(path)  # or it says what is wrong with it, as the grid would
            return None
        drops = self._drops
        found: Stat | None
        try:
            found = await self._client.stat(path)
        except (NoSuchPath, NotAFolder):
            found = None
        if drops == self._drops:  # or it may be older than a change that was told meanwhile
            self._keep(path, found)
        return found

    def at_hand(self, path: str) -> Stat | None:
        """What is known to have this path."""
        return self._stats.peek(path)

    @property
    def moment(self) -> int:
        """To say with :meth:`listed` when a question was asked."""
        return self._drops

    def listed(self, moment: int, stats: Iterable[Stat]) -> None:
        """What a folder holds, as the grid said it when asked at that moment."""
        if moment == self._drops:
            for stat in stats:
                self._keep(stat.path, stat)

    def changed(self, path: str, stat: Stat | None, *, below: bool = False) -> None:
        """We have changed something, and this is what the path names now.

        :param below: something else may be at the paths below it, too.
        """
        self._forget(path, below=below)
        self._keep(path, stat)

    def making(self, path: str) -> None:
        """We are about to make a folder there, so nothing is in it until we or others say so: for
        whoever unpacks files into it the grid is not asked whether each name is free.

        Said before it is asked for: what others do there then is told later in any case.
        """
        if self._is_told:
            self._whole.add(path)
            self._bound_whole()

    def drop(self, path: str, *, below: bool = False) -> None:
        """Ask anew what is there."""
        self._forget(path, below=below)
        if _folder_of(path) in self._whole:
            self._unsure.add(path)
            self._bound_whole()

    def _forget(self, path: str, *, below: bool) -> None:
        self._drops += 1
        self._stats.pop(path)
        if below:
            self._whole.discard(path)
            within = f"{path.rstrip('/')}/"
            for one in [one for one in self._stats if one.startswith(within)]:
                self._stats.pop(one)
            self._whole = {one for one in self._whole if not one.startswith(within)}

    def _is_missing(self, path: str) -> bool:
        """Whether it is known that nothing has this path."""
        if path in self._stats:
            return self._stats.peek(path) is None
        return _folder_of(path) in self._whole and path not in self._unsure

    def _bound_whole(self) -> None:
        if len(self._whole) + len(self._unsure) > MAX_KNOWN:
            self._forget_whole()

    def _forget_whole(self) -> None:
        self._whole.clear()
        self._unsure.clear()

    def touched(self, path: str, at_ns: int) -> None:
        """The folder of this path holds other names since then."""
        folder = _folder_of(path)
        if len(self._folder_ns) >= MAX_KNOWN:
            self._folder_ns.clear()
        self._folder_ns[folder] = max(at_ns, self._folder_ns.get(folder, 0))

    def folder_ns(self, path: str) -> int:
        """When the names in a folder were changed last, as far as that was seen; else 0."""
        return self._folder_ns.get(path, 0)

    def _keep(self, path: str, stat: Stat | None) -> None:
        if not self._is_told:
            return
        self._stats.put(path, stat)
        self._unsure.discard(path)

    async def _follow(self) -> None:
        watch = self._client.watch(self._top)
        while True:
            watch.wait_seconds = WAIT_SECONDS
            try:
                await watch  # after an error it goes on where it was: open files need all changes
                self._is_told = True
                self._drops += 1  # what was asked before this may be outdated untold
                async for change in watch:
                    self._take(change)
            except Cancelled:
                return
            except HistoryGone:
                watch = self._client.watch(self._top)
            except GridError as error:
                _log.info("nothing is kept in mind while no changes are told: {why}", why=error)
            self._is_told = False
            self._drops += 1
            self._stats.clear()
            self._forget_whole()
            await self._client.runtime.sleep(AGAIN_SECONDS)

    def _take(self, change: Change) -> None:
        if change.kind in _NEW_NAMES:
            for path in filter(None, (change.path, change.source)):
                self.touched(path, round(change.at * NANOSECONDS))
        known = self._stats.peek(change.path)
        is_known = known is not None and (
            known.version == change.version
            # We have changed it further since.
            or (known.version > change.version and change.kind not in _OLD_VERSIONS)
        )
        if not is_known or change.kind == "removed":
            is_ours = change.kind == "made" and change.path in self._whole  # and not answered yet
            self.drop(change.path, below=change.is_folder and not is_ours)
            if change.source:
                self.drop(change.source, below=change.is_folder)
        if change.kind == "made":  # with those folders above it that were missing
            above = change.path
            while above := above.rpartition("/")[0]:
                if self._is_missing(above):
                    self.drop(above)
        self._told(change, is_known)


def _folder_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"
