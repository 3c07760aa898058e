"""Everything that can be asked of a mounted folder."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from functools import partial

from filegrid.client import NANOSECONDS, Attributes, Capacity, Change, GridClient, Stat, lookup_path
from filegrid.errors import (
    AlreadyExists,
    FolderNotEmpty,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    VersionConflict,
)
from filegrid.mount.attribute_cache import MAX_KNOWN, Known
from filegrid.mount.hidden_files import HIDDEN, Leaving
from filegrid.mount.listing import Listing
from filegrid.mount.open_file import OpenFile
from filegrid.mount.read_ahead import Ahead
from filegrid.net.tasks import Tasks

ROOM_SECONDS = 2.0
"""For which an answer about the room serves: file managers ask all the time."""


_GONE = frozenset({"moved", "removed"})
"""Changes that have the version of what was there before."""


class Tree:
    """A folder of the grid, as the kernel sees it. Its paths begin at the mount point.

    Methods raise OSError, which all errors that a program may expect of a file system are, or
    another GridError.

    :param top: the folder that is mounted.
    :ivar changed: told of paths at which somebody else has changed something, and whether the
        file that was there is open here.
    """

    def __init__(self, client: GridClient, top: str = "/") -> None:
        self._client = client
        self._top = lookup_path(top).rstrip("/")
        self.changed: Callable[..., None] = lambda path, *, replaced=False: None
        self._known = Known(client, self._top or "/", self._told)
        self._ahead = Ahead()
        self._files: dict[str, OpenFile] = {}  # by their paths in the grid
        self._cached: dict[str, bytes] = {}  # contents of which the kernel may have kept pages
        self._room: tuple[float, Capacity] | None = None
        self._leaving = Leaving(client.runtime.clock, self._remove)
        self._tasks = Tasks("following open files")

    async def start(self) -> None:
        """:raises NoSuchPath, NotAFolder: where there is no such folder."""
        if not (await self._client.stat(self._top or "/")).is_folder:
            raise NotAFolder("only folders can be mounted", self._top)
        self._known.start()

    async def stop(self) -> None:
        """What is open and was not published is given up."""
        await self._leaving.finish()
        await self._known.stop()
        await self._tasks.stop()
        for file in [*self._files.values()]:
            await file.close()

    # Looking

    async def look(self, path: str) -> Stat:
        """What has this path; a folder with the time at which its names were changed last."""
        place = self._place(path)
        if place not in self._files:
            await self._leaving.settled(place)
        if place in self._files:
            return self._files[place].stat
        stat = await self._known.find(place)
        if stat is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return self._as_now(stat)

    def listing(self, path: str) -> Listing:
        """What is in a folder."""
        place = self._place(path)
        new_files = partial(self._new_files, place)
        return Listing(partial(self._page, place), new_files, self._as_now)

    async def room(self) -> Capacity:
        now = self._client.runtime.clock.seconds()
        if self._room is None or now - self._room[0] > ROOM_SECONDS:
            self._room = now, await self._client.capacity(self._top or "/")
        return self._room[1]

    # Contents

    async def open(self, path: str, *, truncate: bool = False) -> tuple[OpenFile, bool]:
        """A file to read or change; :meth:`release` it.

        :returns: also whether what the kernel has kept of the file is still what it holds.
        """
        place = self._place(path)
        await self._leaving.settled(place)
        file = self._files.get(place)
        if file is None:
            try:
                content = await self._client.open_read(place)
            except NoSuchPath:
                self._known.drop(place)  # the kernel looks the name up again
                raise
            opened = OpenFile(self._client, place, content, self.room, self._ahead, self._noted)
            file = self._files.setdefault(place, opened)  # unless somebody else was quicker
        file.users += 1
        known = self._known.at_hand(place)
        if known is not None and known.version < file.stat.version:  # of which nobody has told yet
            self._known.changed(place, file.stat)
            self.changed(path)
        is_kept = self._cached.get(place) == file.stat.content_id
        self._keeps(place, file.stat)
        if truncate:
            await self._truncate_opened(file)
        return file, is_kept

    async def create(
        self, path: str, mode: int, *, is_exclusive: bool = False, truncate: bool = False
    ) -> OpenFile:
        """Open a new file, which appears in the grid when it is published; :meth:`release` it.

        :param is_exclusive: publishing fails if another client has created the path (O_EXCL).
        :param truncate: publishing replaces a file that another client has created (O_TRUNC).
        :raises AlreadyExists: if neither option is set and the grid has the path: open it instead.
        """
        place = self._place(path)
        await self._leaving.settled(place)
        if not (is_exclusive or truncate or place in self._files):
            self._known.drop(place)  # a cached "not found" lags behind other clients
            if await self._known.find(place) is not None:
                raise AlreadyExists("another client has created it", place)
        if (file := self._files.get(place)) is None:
            file = self._files[place] = OpenFile(
                self._client,
                place,
                None,
                self.room,
                self._ahead,
                self._noted,
                mode=mode & 0o777,
                is_exclusive=is_exclusive,
            )
        file.users += 1
        if truncate:
            await self._truncate_opened(file)
        return file

    async def release(self, file: OpenFile) -> None:
        """One of those who had it open has closed it. What was not published by then, as somebody
        wrote to it by a mapping, is published now."""
        file.users -= 1
        if file.users:
            return
        try:
            await file.publish()
        except BaseException:
            self._cached.pop(file.path, None)  # the kernel has seen what nobody will see again
            raise
        finally:
            if not file.users:  # nobody has opened it meanwhile
                if self._files.get(file.path) is file:
                    del self._files[file.path]
                await file.close()

    async def truncate(self, path: str, size: int, file: OpenFile | None = None) -> None:
        """:param file: where whoever asks has it open, and publishes it later."""
        if file is not None:
            await file.truncate(size)
            return
        file, _ = await self.open(path)
        try:
            await file.truncate(size)
            await file.publish()
        finally:
            await self.release(file)

    # Names

    async def make_folder(self, path: str, mode: int) -> None:
        place = self._place(path)
        await self._leaving.settled(place)
        self._known.making(place)
        try:
            stat = await self._client.mkdir(place, attributes=Attributes(mode=mode & 0o777))
        except BaseException:
            self._known.drop(place, below=True)
            raise
        self._is_now(place, stat)

    async def make_link(self, path: str, target: str) -> None:
        place = self._place(path)
        await self._leaving.settled(place)
        self._is_now(place, await self._client.symlink(target, place))

    async def remove(self, path: str) -> None:
        """A file or an empty folder."""
        place = self._place(path)
        await self._leaving.settled(place, below=True)
        file = self._files.get(place)
        if file is not None and file.is_removed:
            return  # it has a hidden name, and is closed soon
        if any(one != place and not self._files[one].is_removed for one in self._open_in(place)):
            raise FolderNotEmpty("files in it are open", place)
        await self._remove(place)

    async def rename(self, path: str, target: str, *, replace: bool = True) -> None:
        """:param replace: a file that is there, or an empty folder."""
        place, goal = self._place(path), self._place(target)
        if goal.rpartition("/")[2].startswith(HIDDEN) and place in self._files:
            await self._hide(place, goal)
            return
        is_leaving = replace and self._leaving.is_replaced(goal)
        try:
            if not is_leaving:
                await self._leaving.settled(goal)
            await self._leaving.settled(place, below=True)
            for one in self._open_in(place):  # the grid can only rename what it has
                await self._files[one].publish()
            stat = await self._client.rename(place, goal, overwrite=replace)
            for one in self._open_in(place):
                file = self._files.pop(one)
                file.path = goal + one[len(place) :]
                self._files[file.path] = file
            self._is_now(place, None, below=stat.is_folder)
            self._is_now(goal, stat, below=stat.is_folder)
            self._cached[goal] = self._cached.pop(place, b"")
        finally:
            if is_leaving:
                self._leaving.over(goal)

    async def set_aside(self, path: str, hidden: str) -> None:
        """Others have replaced or removed this file, and who has it open here keeps what it was."""
        place, goal = self._place(path), self._place(hidden)
        file = self._files.get(place)
        # What was changed here is told when it is published; and it may be another one by now.
        if file is None or file.is_changed or file.replaced != file.stat.content_id:
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY), path)
        del self._files[place]
        file.path, file.is_removed, file.is_outdated = goal, True, True
        self._files[goal] = file
        self._known.drop(place)

    async def say(
        self, path: str, *, mode: int | None = None, modified_ns: int | None = None
    ) -> None:
        """Of a file or folder: who may do what with it, or when it was changed."""
        place = self._place(path)
        await self._leaving.settled(place)
        said = Attributes(mode=mode, modified_ns=modified_ns, changed_ns=self._now_ns())
        file = self._files.get(place)
        if file is not None and (file.is_removed or await file.add_attributes(said)):
            return
        known = self._known.at_hand(place)
        set_attributes = partial(
            self._client.set_attributes,
            mode=mode,
            modified_ns=modified_ns,
            changed_ns=said.changed_ns,
        )
        try:
            stat = await set_attributes(known._replace(path=place) if known else place)
        except VersionConflict:  # the cached version was out of date
            stat = await set_attributes(place)
        self._known.changed(place, stat)
        if file is not None:
            file.update_stat(stat)

    async def sync(self, path: str) -> None:
        """Return once all that was done to the names in a folder is in the grid."""
        await self._leaving.settled(self._place(path), below=True)

    # Inside

    def _place(self, path: str) -> str:
        """Where this is in the grid."""
        return (self._top + path).rstrip("/") or "/"

    async def _truncate_opened(self, file: OpenFile) -> None:
        try:
            await file.truncate(0)
        except BaseException:
            await self.release(file)
            raise

    async def _page(self, place: str, after: str) -> tuple[list[Stat], str | None]:
        moment = self._known.moment
        page, following = await self._client.list_page(place, after)
        self._known.listed(moment, page)
        return [one for one in page if one.path not in self._leaving], following

    def _as_now(self, stat: Stat) -> Stat:
        """What the grid said a moment ago, with what was done here since. The kernel believes each
        length that it hears, and would append to a file there."""
        file = self._files.get(stat.path)
        if file is not None:
            return file.stat._replace(path=stat.path)
        stat = self._known.at_hand(stat.path) or stat
        if stat.is_folder:
            at_ns = self._known.folder_ns(stat.path)
            return stat._replace(
                modified_ns=max(stat.dated_ns, at_ns), changed_ns=max(changed_ns(stat), at_ns)
            )
        return stat

    def _open_in(self, place: str) -> list[str]:
        """The paths of open files there: itself, or all that are below it."""
        return [one for one in self._files if one == place or one.startswith(f"{place}/")]

    def _new_files(self, place: str) -> list[Stat]:
        within = f"{place.rstrip('/')}/"
        return [
            file.stat
            for path, file in self._files.items()
            if file.is_new and not file.is_removed and path.rpartition("/")[0] + "/" == within
        ]

    def _is_now(self, place: str, stat: Stat | None, *, below: bool = False) -> None:
        """We have made, moved or removed it."""
        self._known.changed(place, stat, below=below)
        self._known.touched(place, self._now_ns())

    def _now_ns(self) -> int:
        return round(self._client.runtime.wall_seconds() * NANOSECONDS)

    def _noted(self, file: OpenFile, stat: Stat, is_foreign: bool) -> None:
        """Record the new version of an open file.

        :param is_foreign: another client wrote the version, so the kernel's attributes are stale.
        """
        if is_foreign:
            self.changed(self._path(file.path))
        if self._known.at_hand(file.path):
            self._known.changed(file.path, stat)
        else:
            self._is_now(file.path, stat)
        self._keeps(file.path, stat)
        told, file.told = file.told, None
        if told is not None and (told.kind in _GONE or told.version > stat.version):
            self._known.drop(file.path)  # others were quicker than the answer to us
            self._tasks.begin(self._follow(file, told))

    def _keeps(self, place: str, stat: Stat) -> None:
        if len(self._cached) >= MAX_KNOWN:
            self._cached.clear()
        self._cached[place] = stat.content_id

    async def _remove(self, place: str) -> None:
        await self._client.remove(place)
        self._is_now(place, None)  # and nothing was below it

    async def _hide(self, place: str, hidden: str) -> None:
        """It is removed, or replaced, and somebody has it open: see :mod:`.leaving`."""
        file = self._files[place]
        if file.is_sent:  # which can only be read again as what has the path
            await file.publish()
        self._files.pop(place, None)  # it may be closed by now
        file.is_removed = True
        file.path = hidden
        self._files[hidden] = file
        if not file.is_new:
            self._leaving.add(place)

    def _told(self, change: Change, is_known: bool) -> None:
        for place in filter(None, (change.path, change.source)):
            file = self._files.get(place)
            is_gone = change.kind == "removed" or place == change.source
            if file is None:
                if not is_known:
                    self.changed(self._path(place))
            elif is_gone or file.stat.version != change.version:
                file.told = change
                self._tasks.begin(self._follow(file, change))

    def _path(self, place: str) -> str:
        """What the kernel calls it."""
        return place[len(self._top) :] or "/"

    async def _follow(self, file: OpenFile, change: Change) -> None:
        """Somebody has changed what an open file was, perhaps: look what has its path now."""
        place, old = file.path, file.stat
        try:
            content = await self._client.open_read(place)
        except (NoSuchPath, NotAFolder, IsAFolder):
            content = None
        if file.path != place or file.is_changed or file.stat.content_id != old.content_id:
            return  # we have gone on meanwhile
        if content is not None and content.stat.content_id == old.content_id:
            file.update_stat(content.stat)
        elif content is None or change.kind != "appended":
            file.replaced = old.content_id
            self.changed(self._path(place), replaced=True)
            return
        elif content.stat.version == change.version:  # else more is going to be told
            file.follow_append(content)  # whoever reads a log to its end goes on there
        self.changed(self._path(place))


def changed_ns(stat: Stat) -> int:
    """When its contents or attributes were changed last; nobody can set this time, so it tells
    programs that make backups what has come here with an old one."""
    return stat.came_ns if stat.changed_ns is None else stat.changed_ns
