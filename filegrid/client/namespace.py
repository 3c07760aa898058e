"""What a client does with names: look, list, rename, remove, restore."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, AsyncIterator, Mapping

from twisted.internet.defer import Deferred

from filegrid.client.core.attributes import updated
from filegrid.client.core.paths import AnyPath, findable, normal, text_of
from filegrid.client.read.content import Content, look_up
from filegrid.client.rpc.feature_gates import need, version_wanted
from filegrid.client.servers.context import Context
from filegrid.client.stat import KeyPage, Stat, Trashed
from filegrid.client.walk import Walk
from filegrid.client.watch import Change, Watch
from filegrid.client.write.writer import FileWriter
from filegrid.errors import InvalidRequest, VersionConflict
from filegrid.levels import Level
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.protocol.wire.history_pb2 import GetHistory, History
from filegrid.protocol.wire.values_pb2 import Attributes

LIST_PAGE = 1000
"""Names in one answer; a page is one moment, a whole listing is not."""

MAX_ATTRIBUTE_ATTEMPTS = 5
"""How often `set_attributes` rereads a path that other clients keep changing."""


class Names:
    """The part of :class:`.grid.GridClient` that moves no bytes."""

    context: Context

    async def stat(self, path: AnyPath) -> Stat:
        """:raises NoSuchPath: where nothing has this path."""
        return await look_up(self.context, findable(path))

    async def listdir(self, path: AnyPath = "/") -> AsyncGenerator[Stat, None]:
        """What is in a folder, in the byte order of the names.

        :raises NotAFolder: where `path` is a file.
        """
        page, after = await self.list_page(path)
        while after is not None:
            following = Deferred.fromCoroutine(self.list_page(path, after))  # while this is used
            try:
                for entry in page:
                    yield entry
                page, after = await following
            finally:
                following.addErrback(lambda _: None).cancel()  # where nobody wants it any more
        for entry in page:
            yield entry

    async def list_page(
        self, path: AnyPath, after: str = "", *, limit: int | None = None
    ) -> tuple[list[Stat], str | None]:
        """A page of :meth:`listdir`: names greater than `after`, and where the next page begins.

        :param limit: the most entries to return; None for a full page.
        """
        request = head_pb2.List(path=findable(path), after=after, limit=limit or LIST_PAGE)
        listing = await self.context.session.call(request, head_pb2.Listing)
        page = [Stat.from_wire(node) for node in listing.nodes]
        return page, page[-1].name if listing.more and page else None

    async def list_contents(
        self, path: AnyPath, after: str = ""
    ) -> tuple[list[Content], str | None]:
        """As :meth:`list_page`, of what is to be read: for small files all that reading needs."""
        request = head_pb2.List(
            path=findable(path), after=after, with_chunks=True, knows_parts=True, takes_data=True
        )
        listing = await self.context.session.call(request, head_pb2.Listing)
        contents = []
        for node, page in zip(listing.nodes, listing.pages, strict=True):
            known = page if page.chunks else None
            contents.append(Content(self.context, Stat.from_wire(node), known))
        return contents, contents[-1].stat.name if listing.more and contents else None

    async def list_keys(
        self,
        prefix: AnyPath = "/",
        *,
        after: str = "",
        delimiter: str = "",
        limit: int = LIST_PAGE,
        folders_with: str = "",
    ) -> KeyPage:
        """Files at any depth as object stores list them: by the byte order of their whole paths.

        What is skipped costs nothing, however much it is. Folders are no keys, and what has no file
        in it is no group, but for those of `folders_with`.

        :param prefix: what their paths begin with, a slash first; not only a whole folder.
        :param after: only keys greater than this, as of :attr:`KeyPage.after`. Behind a group comes
            what is not in it.
        :param delimiter: those that have it behind the prefix are told as a group, once for all
            that begin alike up to there.
        :param limit: keys and groups in one page, up to 1000. There may be fewer, or none, and more
            behind them.
        :param folders_with: folders that have this in their metadata are keys, their paths with a
            slash behind them.
        """
        request = head_pb2.ListKeys(
            prefix=text_of(prefix),
            after=after,
            delimiter=delimiter,
            limit=limit,
            folders_with=folders_with,
        )
        page = await self.context.session.call(request, head_pb2.Keys)
        keys = [Stat.from_wire(node) for node in page.nodes]
        return KeyPage(keys=keys, groups=[*page.groups], after=page.after or None)

    async def walk(self, path: AnyPath = "/") -> AsyncIterator[Stat]:
        """Everything beneath a folder, each folder before what is in it. One that is removed
        meanwhile is passed over."""
        walk = Walk(self.list_page, path)
        try:
            while page := await walk.next():
                for entry in page:
                    yield entry
        finally:
            walk.close()

    async def can_list_all(self, path: AnyPath) -> bool:
        """Return whether the caller's permissions let a listing show everything in a folder.

        :raises NoSuchPath, NotAFolder: if `path` is not a folder.
        """
        request = head_pb2.List(path=findable(path), limit=1)
        return not (await self.context.session.call(request, head_pb2.Listing)).in_part

    async def mkdir(
        self, path: AnyPath, *, parents: bool = False, attributes: Attributes | None = None
    ) -> Stat:
        """Create a folder.

        :param parents: also create missing parents, and accept a folder that exists already.
        :param attributes: the mode, time, content type and metadata of the new folder.
        :raises AlreadyExists: if the path exists.
        """
        request = values_pb2.MakeFolder(path=normal(path), parents=parents, attributes=attributes)
        return Stat.from_wire(await self.context.session.change(request, values_pb2.Node))

    async def symlink(self, target: AnyPath, path: AnyPath, *, overwrite: bool = False) -> Stat:
        """Create a symbolic link at `path` that points to `target`, like :func:`os.symlink`.

        :param target: stored as given; it need not exist.
        :raises AlreadyExists: if `path` exists and `overwrite` is false.
        :raises UnsupportedVersion: if a head runs a release without links.
        """
        path, link = normal(path), os.fsencode(text_of(target))
        if not link:
            raise InvalidRequest("the target of a link must not be empty", path)
        await need(self.context.session, Level.ATTRIBUTES)
        writer = FileWriter(
            context=self.context, path=path, overwrite=overwrite, attributes=Attributes(link=link)
        )
        return await writer.from_bytes(b"")

    async def set_attributes(
        self,
        path: AnyPath | Stat,
        *,
        mode: int | None = None,
        modified_ns: int | None = None,
        changed_ns: int | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> Stat:
        """Change attributes of a file, link or folder without touching its content.

        An attribute that is None keeps its value. If nothing differs, no change is sent.

        :param path: a path, or a :class:`Stat` to change only that version.
        :param mode: the nine permission bits.
        :param modified_ns: the modification time, in nanoseconds since 1970.
        :param changed_ns: the ctime that mounts show; if None, the time of this change.
        :param metadata: replaces all metadata; at most 8 KiB.
        :returns: the new state.
        :raises VersionConflict: if `path` is a :class:`Stat` that is out of date, or the path
            changed during each of five attempts.
        :raises InvalidRequest: if a value is out of range.
        """
        for _ in range(MAX_ATTRIBUTE_ATTEMPTS):
            stat = path if isinstance(path, Stat) else await self.stat(path)
            attributes = updated(stat, mode, modified_ns, changed_ns, content_type, metadata)
            if attributes == stat.attributes():
                return stat
            request = values_pb2.SetAttributes(
                path=stat.path, attributes=attributes, base_version=stat.version
            )
            try:
                return Stat.from_wire(await self.context.session.change(request, values_pb2.Node))
            except VersionConflict:
                if isinstance(path, Stat):
                    raise
        raise VersionConflict("the path keeps being changed concurrently", stat.path)

    async def rename(
        self,
        source: AnyPath,
        target: AnyPath,
        *,
        overwrite: bool = False,
        if_version: int | None = None,
        if_target_version: int | None = None,
    ) -> Stat:
        """Give a file or folder, with all that is in it, another path, in one step.

        :param if_version: only if `source` still has this version, of :attr:`Stat.version`.
        :param if_target_version: replace `target`, but only this version of it.
        :raises AlreadyExists: where `target` exists and `overwrite` is false.
        :raises VersionConflict: where one of them has another version by now.
        """
        session, source, target = self.context.session, normal(source), normal(target)
        request = values_pb2.Rename(
            source=source,
            target=target,
            replace=overwrite,
            if_version=await version_wanted(session, if_version, source),
            if_target_version=await version_wanted(session, if_target_version, target),
        )
        return Stat.from_wire(await session.change(request, values_pb2.Node))

    async def remove(
        self,
        path: AnyPath,
        *,
        recursive: bool = False,
        now: bool = False,
        if_version: int | None = None,
        if_no_files: bool = False,
        if_plain: bool = False,
    ) -> None:
        """Remove a file or an empty folder.

        :param recursive: a folder with all that is in it.
        :param now: without keeping it in the trash.
        :param if_version: only if it still has this version, of :attr:`Stat.version`. That of a
            folder does not change with what is in it.
        :param if_no_files: with `recursive`, raise FolderNotEmpty if there is a file at any depth.
        :param if_plain: raise InvalidRequest if the folder has a policy, a grant or a share link.
        :raises VersionConflict: where it has another by now.
        """
        session, path = self.context.session, normal(path)
        wanted = await version_wanted(session, if_version, path)
        if if_no_files or if_plain:
            await need(session, Level.RIGHTS)
        request = values_pb2.Remove(
            path=path,
            recursive=recursive,
            now=now,
            if_version=wanted,
            if_no_file=if_no_files,
            if_plain=if_plain,
        )
        await session.change(request, Done)

    def watch(self, path: AnyPath = "/", since: int | None = None, *, follow: bool = True) -> Watch:
        """What happens to a file or folder, and to all below it, as it comes: to be gone through by
        ``async for``. Nothing has to be there yet.

        Where it is awaited first, all that happens from then on is told: list what is there after
        that, and nothing is missed.

        :param since: go on after the change with this number; None: from now on.
        :param follow: wait for more; otherwise it ends with what has come to pass so far.
        :raises HistoryGone: in its course, where not all since then is kept any more.
        """
        return Watch(self.context.session, findable(path), since, follow=follow)

    async def history(self, path: AnyPath = "", who: str = "") -> AsyncGenerator[Change, None]:
        """Who changed what, the oldest first, as far as it is kept; also what was done to the grid
        itself.

        :param path: only of this file or folder, and of all below it.
        :param who: only what the holder of this certificate or key did.
        """
        request = GetHistory(
            path=findable(path) if path else "", after=0, as_kept=True, who=who, with_grid=True
        )
        more = True
        while more:
            page = await self.context.session.call(request, History)
            for change in page.changes:
                yield Change.from_wire(change)
            request.after, more = page.after, page.more

    # The trash

    async def list_trash(self) -> AsyncIterator[Trashed]:
        """What was removed or replaced and can still be restored, a page at a time."""
        after, more = 0, True
        while more:
            request = head_pb2.ListTrash(after=after)
            page = await self.context.session.call(request, head_pb2.TrashListing)
            for entry in page.entries:
                after = entry.trash_id
                yield Trashed.from_wire(entry)
            more = page.more

    async def restore(self, trash_id: int, target: AnyPath = "") -> Stat:
        """Take something out of the trash again, with all that is below it.

        :param target: its new path; where it was, by default.
        :raises NoSuchPath: where the trash has it no more, or its folder is gone.
        :raises AlreadyExists: where the path is taken.
        """
        path = normal(target) if target else ""
        request = values_pb2.RestoreTrash(trash_id=trash_id, target=path)
        return Stat.from_wire(await self.context.session.change(request, values_pb2.Node))

    async def empty_trash(self, *trash_ids: int) -> None:
        """Take apart for good what is in the trash: these, or all; for operators."""
        request = values_pb2.EmptyTrash(trash_ids=trash_ids)
        await self.context.session.change(request, Done)
