"""The file system operations of a mounted folder, independent of FUSE."""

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
from filegrid.mount.attribute_cache import MAX_CACHED_PATHS, AttributeCache
from filegrid.mount.hidden_files import HIDDEN, PendingRemovals
from filegrid.mount.listing import Listing
from filegrid.mount.open_file import OpenFile
from filegrid.mount.read_ahead import ReadAhead
from filegrid.net.tasks import Tasks

CAPACITY_CACHE_SECONDS = 2.0
"""How long the free space is cached. File managers ask for it constantly."""


_GONE = frozenset({"moved", "removed"})
"""The kinds of change that carry the version of the entry that was moved or removed."""


class MountTree:
    """A folder of the grid as a file system. Paths are relative to the mount point.

    Methods raise OSError for ordinary file system errors, and GridError for all others.

    :param top: the mounted folder.
    :ivar changed: called with each path that another client has changed, and whether the file that
        it replaced is open here.
    """

    def __init__(self, client: GridClient, top: str = "/") -> None:
        self._client = client
        self._top = lookup_path(top).rstrip("/")
        self.changed: Callable[..., None] = lambda path, *, replaced=False: None
        self._attributes = AttributeCache(client, self._top or "/", self._on_change)
        self._ahead = ReadAhead()
        self._files: dict[str, OpenFile] = {}  # by grid path
        self._cached: dict[str, bytes] = {}  # the content id that the kernel may have cached
        self._capacity: tuple[float, Capacity] | None = None
        self._removals = PendingRemovals(client.runtime.clock, self._remove)
        self._tasks = Tasks("following open files")

    async def start(self) -> None:
        """Check the mounted folder and start watching it for changes.

        :raises NoSuchPath, NotAFolder: if the folder does not exist.
        """
        if not (await self._client.stat(self._top or "/")).is_folder:
            raise NotAFolder("only folders can be mounted", self._top)
        self._attributes.start()

    async def stop(self) -> None:
        """Finish the delayed removals of open files, and close all files. Changes that are not yet
        committed to the grid are discarded.
        """
        await self._removals.finish()
        await self._attributes.stop()
        await self._tasks.stop()
        for file in [*self._files.values()]:
            await file.close()

    # Lookups

    async def stat(self, path: str) -> Stat:
        """Return the stat of a path. A folder's mtime and ctime reflect the last observed addition
        or removal of an entry.
        """
        place = self._grid_path(path)
        if place not in self._files:
            await self._removals.wait_for_removal(place)
        if place in self._files:
            return self._files[place].stat
        stat = await self._attributes.find(place)
        if stat is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
        return self._refreshed(stat)

    def listing(self, path: str) -> Listing:
        """Return a listing of a folder."""
        place = self._grid_path(path)
        new_files = partial(self._new_files, place)
        return Listing(partial(self._page, place), new_files, self._refreshed)

    async def capacity(self) -> Capacity:
        now = self._client.runtime.clock.seconds()
        if self._capacity is None or now - self._capacity[0] > CAPACITY_CACHE_SECONDS:
            self._capacity = now, await self._client.capacity(self._top or "/")
        return self._capacity[1]

    # Contents

    async def open(self, path: str, *, truncate: bool = False) -> tuple[OpenFile, bool]:
        """Open a file for reading or writing. Close it with :meth:`release`.

        :returns: the file, and whether the kernel's cached pages of it are still valid.
        """
        place = self._grid_path(path)
        await self._removals.wait_for_removal(place)
        file = self._files.get(place)
        if file is None:
            try:
                content = await self._client.open_read(place)
            except NoSuchPath:
                self._attributes.drop(place)  # the kernel looks the name up again
                raise
            opened = OpenFile(
                self._client, place, content, self.capacity, self._ahead, self._on_new_version
            )
            file = self._files.setdefault(place, opened)  # a concurrent open may have won
        file.users += 1
        known = self._attributes.cached(place)
        if known is not None and known.version < file.stat.version:  # the change feed is behind
            self._attributes.changed(place, file.stat)
            self.changed(path)
        is_kept = self._cached.get(place) == file.stat.content_id
        self._record_kernel_content(place, file.stat)
        if truncate:
            await self._truncate_opened(file)
        return file, is_kept

    async def create(
        self, path: str, mode: int, *, is_exclusive: bool = False, truncate: bool = False
    ) -> OpenFile:
        """Open a new file, which appears in the grid only when it is published (committed), as on
        close or fsync. Close it with :meth:`release`.

        :param is_exclusive: publishing fails if another client has created the path (O_EXCL).
        :param truncate: publishing replaces a file that another client has created (O_TRUNC).
        :raises AlreadyExists: if neither option is set and the grid has the path: open it instead.
        """
        place = self._grid_path(path)
        await self._removals.wait_for_removal(place)
        if not (is_exclusive or truncate or place in self._files):
            self._attributes.drop(place)  # a cached "not found" lags behind other clients
            if await self._attributes.find(place) is not None:
                raise AlreadyExists("another client has created the file", place)
        if (file := self._files.get(place)) is None:
            file = self._files[place] = OpenFile(
                self._client,
                place,
                None,
                self.capacity,
                self._ahead,
                self._on_new_version,
                mode=mode & 0o777,
                is_exclusive=is_exclusive,
            )
        file.users += 1
        if truncate:
            await self._truncate_opened(file)
        return file

    async def release(self, file: OpenFile) -> None:
        """Close one handle of a file.

        Closing the last handle commits any remaining changes to the grid, such as writes through a
        memory mapping.
        """
        file.users -= 1
        if file.users:
            return
        try:
            await file.publish()
        except BaseException:
            self._cached.pop(file.path, None)  # the kernel's pages hold data that was lost
            raise
        finally:
            if not file.users:  # unless it was reopened meanwhile
                if self._files.get(file.path) is file:
                    del self._files[file.path]
                await file.close()

    async def truncate(self, path: str, size: int, file: OpenFile | None = None) -> None:
        """Set the size of a file.

        :param file: the caller's open handle, if any. The new size is then committed to the grid
            later, with the file's other changes.
        """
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
        place = self._grid_path(path)
        await self._removals.wait_for_removal(place)
        self._attributes.expect_empty_folder(place)
        try:
            stat = await self._client.mkdir(place, attributes=Attributes(mode=mode & 0o777))
        except BaseException:
            self._attributes.drop(place, below=True)
            raise
        self._record(place, stat)

    async def make_link(self, path: str, target: str) -> None:
        place = self._grid_path(path)
        await self._removals.wait_for_removal(place)
        self._record(place, await self._client.symlink(target, place))

    async def remove(self, path: str) -> None:
        """Remove a file or an empty folder."""
        place = self._grid_path(path)
        await self._removals.wait_for_removal(place, below=True)
        file = self._files.get(place)
        if file is not None and file.is_removed:
            return  # a hidden file, which is about to be closed
        if any(one != place and not self._files[one].is_removed for one in self._open_in(place)):
            raise FolderNotEmpty("the folder contains open files", place)
        await self._remove(place)

    async def rename(self, path: str, target: str, *, replace: bool = True) -> None:
        """Rename a file or folder.

        :param replace: whether to replace an existing file or empty folder.
        """
        place, goal = self._grid_path(path), self._grid_path(target)
        if goal.rpartition("/")[2].startswith(HIDDEN) and place in self._files:
            await self._hide(place, goal)
            return
        is_leaving = replace and self._removals.is_replaced(goal)
        try:
            if not is_leaving:
                await self._removals.wait_for_removal(goal)
            await self._removals.wait_for_removal(place, below=True)
            for one in self._open_in(place):  # the grid can only rename published files
                await self._files[one].publish()
            stat = await self._client.rename(place, goal, overwrite=replace)
            for one in self._open_in(place):
                file = self._files.pop(one)
                file.path = goal + one[len(place) :]
                self._files[file.path] = file
            self._record(place, None, below=stat.is_folder)
            self._record(goal, stat, below=stat.is_folder)
            self._cached[goal] = self._cached.pop(place, b"")
        finally:
            if is_leaving:
                self._removals.over(goal)

    async def hide_replaced(self, path: str, hidden: str) -> None:
        """Move an open file that another client has replaced or removed to the local name `hidden`.
        This frees its path, while its readers keep the old version.
        """
        place, goal = self._grid_path(path), self._grid_path(hidden)
        file = self._files.get(place)
        # Local changes report their conflict when published. The path may also hold another file by
        # now.
        if file is None or file.is_changed or file.replaced != file.stat.content_id:
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY), path)
        del self._files[place]
        file.path, file.is_removed, file.is_outdated = goal, True, True
        self._files[goal] = file
        self._attributes.drop(place)

    async def set_attributes(
        self, path: str, *, mode: int | None = None, modified_ns: int | None = None
    ) -> None:
        """Set the mode or the modification time of a file or folder."""
        place = self._grid_path(path)
        await self._removals.wait_for_removal(place)
        wanted = Attributes(mode=mode, modified_ns=modified_ns, changed_ns=self._now_ns())
        file = self._files.get(place)
        if file is not None and (file.is_removed or await file.add_attributes(wanted)):
            return
        known = self._attributes.cached(place)
        set_attributes = partial(
            self._client.set_attributes,
            mode=mode,
            modified_ns=modified_ns,
            changed_ns=wanted.changed_ns,
        )
        try:
            stat = await set_attributes(known._replace(path=place) if known else place)
        except VersionConflict:  # the cached version was out of date
            stat = await set_attributes(place)
        self._attributes.changed(place, stat)
        if file is not None:
            file.update_stat(stat)

    async def sync(self, path: str) -> None:
        """Wait until the pending removals of open files in a folder have reached the grid. This
        implements fsync(2) on a folder.
        """
        await self._removals.wait_for_removal(self._grid_path(path), below=True)

    # Helpers

    def _grid_path(self, path: str) -> str:
        """Convert a path in the mount to a grid path."""
        return (self._top + path).rstrip("/") or "/"

    async def _truncate_opened(self, file: OpenFile) -> None:
        try:
            await file.truncate(0)
        except BaseException:
            await self.release(file)
            raise

    async def _page(self, place: str, after: str) -> tuple[list[Stat], str | None]:
        moment = self._attributes.moment
        page, following = await self._client.list_page(place, after)
        self._attributes.listed(moment, page)
        return [one for one in page if one.path not in self._removals], following

    def _refreshed(self, stat: Stat) -> Stat:
        """Update a stat from the grid with later local changes.

        The kernel trusts every size that it receives, and would append at a stale one.
        """
        file = self._files.get(stat.path)
        if file is not None:
            return file.stat._replace(path=stat.path)
        stat = self._attributes.cached(stat.path) or stat
        if stat.is_folder:
            at_ns = self._attributes.folder_ns(stat.path)
            return stat._replace(
                modified_ns=max(stat.dated_ns, at_ns), changed_ns=max(changed_ns(stat), at_ns)
            )
        return stat

    def _open_in(self, place: str) -> list[str]:
        """Return the paths of the open files at or below `place`."""
        return [one for one in self._files if one == place or one.startswith(f"{place}/")]

    def _new_files(self, place: str) -> list[Stat]:
        within = f"{place.rstrip('/')}/"
        return [
            file.stat
            for path, file in self._files.items()
            if file.is_new and not file.is_removed and path.rpartition("/")[0] + "/" == within
        ]

    def _record(self, place: str, stat: Stat | None, *, below: bool = False) -> None:
        """Update the attribute cache and the parent folder's mtime after this mount has created,
        moved or removed an entry.
        """
        self._attributes.changed(place, stat, below=below)
        self._attributes.record_folder_change(place, self._now_ns())

    def _now_ns(self) -> int:
        return round(self._client.runtime.wall_seconds() * NANOSECONDS)

    def _on_new_version(self, file: OpenFile, stat: Stat, is_foreign: bool) -> None:
        """Update the attribute cache with the new version of an open file.

        :param is_foreign: another client wrote the version, so the kernel's attributes are stale.
        """
        if is_foreign:
            self.changed(self._path(file.path))
        if self._attributes.cached(file.path):
            self._attributes.changed(file.path, stat)
        else:
            self._record(file.path, stat)
        self._record_kernel_content(file.path, stat)
        last_change, file.last_change = file.last_change, None
        if last_change is not None and (
            last_change.kind in _GONE or last_change.version > stat.version
        ):
            self._attributes.drop(file.path)  # another client's change overtook our response
            self._tasks.begin(self._follow(file, last_change))

    def _record_kernel_content(self, place: str, stat: Stat) -> None:
        if len(self._cached) >= MAX_CACHED_PATHS:
            self._cached.clear()
        self._cached[place] = stat.content_id

    async def _remove(self, place: str) -> None:
        await self._client.remove(place)
        self._record(place, None)  # nothing was below it

    async def _hide(self, place: str, hidden: str) -> None:
        """Move an open file that is being removed or replaced to libfuse's temporary name `hidden`,
        locally only, and schedule the removal of its old path from the grid. See
        :mod:`.hidden_files`.
        """
        file = self._files[place]
        if file.is_sent:  # uploaded data is readable only once published
            await file.publish()
        self._files.pop(place, None)  # it may be closed by now
        file.is_removed = True
        file.path = hidden
        self._files[hidden] = file
        if not file.is_new:
            self._removals.add(place)

    def _on_change(self, change: Change, is_known: bool) -> None:
        for place in filter(None, (change.path, change.source)):
            file = self._files.get(place)
            is_gone = change.kind == "removed" or place == change.source
            if file is None:
                if not is_known:
                    self.changed(self._path(place))
            elif is_gone or file.stat.version != change.version:
                file.last_change = change
                self._tasks.begin(self._follow(file, change))

    def _path(self, place: str) -> str:
        """Convert a grid path to a path in the mount."""
        return place[len(self._top) :] or "/"

    async def _follow(self, file: OpenFile, change: Change) -> None:
        """Refresh an open file after another client may have changed its path."""
        place, old = file.path, file.stat
        try:
            content = await self._client.open_read(place)
        except (NoSuchPath, NotAFolder, IsAFolder):
            content = None
        if file.path != place or file.is_changed or file.stat.content_id != old.content_id:
            return  # the file has changed locally meanwhile
        if content is not None and content.stat.content_id == old.content_id:
            file.update_stat(content.stat)
        elif content is None or change.kind != "appended":
            file.replaced = old.content_id
            self.changed(self._path(place), replaced=True)
            return
        elif content.stat.version == change.version:  # otherwise more changes follow
            file.follow_append(content)  # so that readers of a log see the new data
        self.changed(self._path(place))


def changed_ns(stat: Stat) -> int:
    """Return an entry's ctime: the last change of its contents or attributes.

    Programs cannot set this time, so backup tools use it to detect new files with an old mtime.
    """
    return stat.came_ns if stat.changed_ns is None else stat.changed_ns
