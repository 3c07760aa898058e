"""Namespace operations: stat, list, rename, remove, watch and restore."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, AsyncIterator, Mapping

from twisted.internet.defer import Deferred

from filegrid.client.core.attributes import updated
from filegrid.client.core.paths import AnyPath, lookup_path, normalize_path, path_text
from filegrid.client.read.content import Content, look_up
from filegrid.client.rpc.feature_gates import version_condition, wait_for_level
from filegrid.client.servers.context import ClientContext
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
"""The number of entries in one page. A page is a consistent snapshot; a whole listing is not."""

MAX_ATTRIBUTE_ATTEMPTS = 5
"""The most attempts of `set_attributes` on a path that other clients keep changing."""


class NamespaceOperations:
    """The metadata operations of :class:`~filegrid.client.GridClient`."""

    context: ClientContext

    async def stat(self, path: AnyPath) -> Stat:
        """Return the :class:`Stat` of a file, link or folder.

        :param path: the grid path to look up.
        :raises NoSuchPath: if the path does not exist.
        """
        return await look_up(self.context, lookup_path(path))

    async def listdir(self, path: AnyPath = "/") -> AsyncGenerator[Stat, None]:
        """Yield the :class:`Stat` of each entry in a folder, in the byte order of the names.

        Entries are fetched in pages. Each page is a consistent snapshot, but the listing as a whole
        is not. For example::

            async for entry in client.listdir("/lab"):
                print(entry.name, entry.size)

        :param path: the folder to list.
        :raises NoSuchPath: if the folder does not exist.
        :raises NotAFolder: if `path` is a file.
        """
        page, after = await self.list_page(path)
        while after is not None:
            following = Deferred.fromCoroutine(self.list_page(path, after))  # prefetch
            try:
                for entry in page:
                    yield entry
                page, after = await following
            finally:
                following.addErrback(lambda _: None).cancel()  # the caller may have stopped early
        for entry in page:
            yield entry

    async def list_page(
        self, path: AnyPath, after: str = "", *, limit: int | None = None
    ) -> tuple[list[Stat], str | None]:
        """Return one page of a folder's entries, in the byte order of the names.

        :param path: the folder to list.
        :param after: list only names greater than this.
        :param limit: the maximum number of entries; None for a full page of 1000.
        :returns: the entries, and the `after` value for the next page, or None after the last page.
        :raises NoSuchPath: if `path` does not exist.
        :raises NotAFolder: if `path` is not a folder.
        """
        request = head_pb2.List(path=lookup_path(path), after=after, limit=limit or LIST_PAGE)
        listing = await self.context.session.call(request, head_pb2.Listing)
        page = [Stat.from_wire(node) for node in listing.nodes]
        return page, page[-1].name if listing.more and page else None

    async def list_contents(
        self, path: AnyPath, after: str = ""
    ) -> tuple[list[Content], str | None]:
        """Return one page of a folder's entries, each opened for reading.

        Small files come with their manifests or inline data, so reading them needs no further
        request to the heads.

        :param path: the folder to list.
        :param after: list only names greater than this.
        :returns: a :class:`Content` for each entry, and the `after` value for the next page, or
            None after the last page.
        :raises NoSuchPath: if `path` does not exist.
        :raises NotAFolder: if `path` is not a folder.
        """
        request = head_pb2.List(
            path=lookup_path(path), after=after, with_chunks=True, knows_parts=True, takes_data=True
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
        """Return one page of files at any depth, in the byte order of their full paths, as S3 does.

        Skipped keys cost nothing, however many there are. Folders are not keys, and a folder
        without files forms no group, except as `folders_with` selects.

        :param prefix: list only paths that start with this text. It starts with a slash and need
            not end at a folder boundary.
        :param after: list only keys greater than this; pass :attr:`KeyPage.after` to continue. If
            it names a group, the whole group is skipped.
        :param delimiter: keys that contain this text after the prefix are rolled up into one group
            for each common prefix.
        :param limit: the maximum number of keys and groups, up to 1000. A page may be shorter or
            empty even if more follow.
        :param folders_with: also list folders that have this metadata entry, as keys with a
            trailing slash.
        :returns: a :class:`KeyPage`.
        """
        request = head_pb2.ListKeys(
            prefix=path_text(prefix),
            after=after,
            delimiter=delimiter,
            limit=limit,
            folders_with=folders_with,
        )
        page = await self.context.session.call(request, head_pb2.Keys)
        keys = [Stat.from_wire(node) for node in page.nodes]
        return KeyPage(keys=keys, groups=[*page.groups], after=page.after or None)

    async def walk(self, path: AnyPath = "/") -> AsyncIterator[Stat]:
        """Yield the :class:`Stat` of every entry below a folder, at any depth.

        Each folder comes before its contents. A subfolder that is removed during the walk is
        skipped.

        :param path: the folder to start from, which is not yielded itself.
        :raises NoSuchPath: if the folder does not exist.
        :raises NotAFolder: if `path` is a file.
        """
        walk = Walk(self.list_page, path)
        try:
            while page := await walk.next():
                for entry in page:
                    yield entry
        finally:
            walk.close()

    async def can_list_all(self, path: AnyPath) -> bool:
        """Return whether the caller's permissions let a listing show everything in a folder.

        :raises NoSuchPath: if `path` does not exist.
        :raises NotAFolder: if `path` is not a folder.
        """
        request = head_pb2.List(path=lookup_path(path), limit=1)
        return not (await self.context.session.call(request, head_pb2.Listing)).in_part

    async def mkdir(
        self, path: AnyPath, *, parents: bool = False, attributes: Attributes | None = None
    ) -> Stat:
        """Create a folder.

        :param path: the grid path of the new folder.
        :param parents: also create missing parents, and accept a folder that already exists.
        :param attributes: the mode, time, content type and metadata of the new folder.
        :returns: the :class:`Stat` of the folder.
        :raises AlreadyExists: if the path exists, unless it is a folder and `parents` is true.
        :raises NoSuchPath: if the parent does not exist and `parents` is false.
        """
        request = values_pb2.MakeFolder(
            path=normalize_path(path), parents=parents, attributes=attributes
        )
        return Stat.from_wire(await self.context.session.change(request, values_pb2.Node))

    async def symlink(self, target: AnyPath, path: AnyPath, *, overwrite: bool = False) -> Stat:
        """Create a symbolic link at `path` that points to `target`, like :func:`os.symlink`.

        :param target: the link's target, stored as given; it need not exist.
        :param path: the grid path of the link.
        :param overwrite: whether an existing file or link may be replaced.
        :returns: the :class:`Stat` of the link.
        :raises AlreadyExists: if `path` exists and `overwrite` is false.
        :raises UnsupportedVersion: if a head runs a release without links.
        """
        path, link = normalize_path(path), os.fsencode(path_text(target))
        if not link:
            raise InvalidRequest("the target of a link must not be empty", path)
        await wait_for_level(self.context.session, Level.ATTRIBUTES)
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
        :param content_type: the MIME type.
        :param metadata: replaces all metadata; at most 8 KiB.
        :returns: the updated :class:`Stat`.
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
        """Move or rename a file or folder atomically.

        For example::

            await client.rename("/lab/draft.txt", "/lab/final.txt", overwrite=True)

        :param source: the current grid path.
        :param target: the new grid path.
        :param overwrite: whether an existing `target` may be replaced.
        :param if_version: proceed only if the :attr:`Stat.version` of `source` is this number.
        :param if_target_version: replace `target` only if its :attr:`Stat.version` is this number.
        :returns: the :class:`Stat` of `target`.
        :raises AlreadyExists: if `target` exists and may not be replaced.
        :raises NoSuchPath: if `source` does not exist.
        :raises VersionConflict: if a version condition is not met.
        """
        session, source, target = (
            self.context.session,
            normalize_path(source),
            normalize_path(target),
        )
        request = values_pb2.Rename(
            source=source,
            target=target,
            replace=overwrite,
            if_version=await version_condition(session, if_version, source),
            if_target_version=await version_condition(session, if_target_version, target),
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
        """Move a file or folder to the trash, or delete it permanently.

        For example::

            await client.remove("/lab/tmp", recursive=True)

        :param path: the grid path to remove.
        :param recursive: remove a folder with all of its contents.
        :param now: bypass the trash.
        :param if_version: remove it only if its :attr:`Stat.version` is this number. A folder's
            version does not change with its contents.
        :param if_no_files: with `recursive`, raise FolderNotEmpty if there is a file at any depth.
        :param if_plain: raise InvalidRequest if the folder has a policy, a grant or a share link.
        :raises NoSuchPath: if the path does not exist.
        :raises FolderNotEmpty: if the folder has entries and `recursive` is false.
        :raises VersionConflict: if the version is not `if_version`.
        """
        session, path = self.context.session, normalize_path(path)
        wanted = await version_condition(session, if_version, path)
        if if_no_files or if_plain:
            await wait_for_level(session, Level.RIGHTS)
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
        """Watch a file or folder, and everything below it, for changes.

        The path need not exist yet. Await the watch to start it, so a listing made afterwards
        misses nothing. For example::

            async for change in await client.watch("/inbox"):
                print(change.kind, change.path)

        :param path: the grid path to watch.
        :param since: resume after the change with this :attr:`Change.number`; None starts now.
        :param follow: wait for new changes. If false, iteration ends after the changes made so far.
        :returns: a :class:`Watch` that yields :class:`Change` objects.
        :raises HistoryGone: during iteration, if changes after `since` are no longer retained.
        """
        return Watch(self.context.session, lookup_path(path), since, follow=follow)

    async def history(self, path: AnyPath = "", who: str = "") -> AsyncGenerator[Change, None]:
        """Yield the retained audit log as :class:`Change` objects, oldest first.

        The log includes administrative changes to the grid itself.

        :param path: include only changes to this file or folder and everything below it.
        :param who: include only changes made with the certificate or access key of this name.
        """
        request = GetHistory(
            path=lookup_path(path) if path else "", after=0, as_kept=True, who=who, with_grid=True
        )
        more = True
        while more:
            page = await self.context.session.call(request, History)
            for change in page.changes:
                yield Change.from_wire(change)
            request.after, more = page.after, page.more

    # The trash

    async def list_trash(self) -> AsyncIterator[Trashed]:
        """Yield a :class:`Trashed` for each removed or replaced item that can be restored."""
        after, more = 0, True
        while more:
            request = head_pb2.ListTrash(after=after)
            page = await self.context.session.call(request, head_pb2.TrashListing)
            for entry in page.entries:
                after = entry.trash_id
                yield Trashed.from_wire(entry)
            more = page.more

    async def restore(self, trash_id: int, target: AnyPath = "") -> Stat:
        """Restore a file, or a folder with its contents, from the trash.

        :param trash_id: the :attr:`Trashed.id` of the item.
        :param target: the path to restore to; by default the original path.
        :returns: the :class:`Stat` of the restored item.
        :raises NoSuchPath: if the item is no longer in the trash, or the parent folder does not
            exist.
        :raises AlreadyExists: if the path exists.
        """
        path = normalize_path(target) if target else ""
        request = values_pb2.RestoreTrash(trash_id=trash_id, target=path)
        return Stat.from_wire(await self.context.session.change(request, values_pb2.Node))

    async def empty_trash(self, *trash_ids: int) -> None:
        """Permanently delete items from the trash. Requires an operator certificate.

        :param trash_ids: the :attr:`Trashed.id` of each item. If none is given, the whole trash is
            emptied.
        """
        request = values_pb2.EmptyTrash(trash_ids=trash_ids)
        await self.context.session.change(request, Done)
