"""A folder of the grid as the source or the target of a transfer."""

from __future__ import annotations

import os
import posixpath
from collections.abc import AsyncIterator, Callable, Hashable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias

from twisted.internet.defer import DeferredSemaphore

from filegrid.client import Attributes, FileClient, NewFile, Stat, Window
from filegrid.client.local.partial_file import is_partial
from filegrid.client.sync.decision import EntryInfo, TransferOptions
from filegrid.client.sync.file_tree import FileTree, FolderPair, LinkOutcome, ListingPage, Pair
from filegrid.client.sync.grid_entry import GridEntry, compare_with_local
from filegrid.client.sync.hard_links import KEY, first_of, mark, with_mark
from filegrid.client.sync.local_folder import LocalEntry
from filegrid.client.transfer_report import (
    TransferReport,
    Usage,
    different_content_error,
    transfer_file,
    usage,
)
from filegrid.errors import (
    AlreadyExists,
    GridError,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
    Unavailable,
    VersionConflict,
)

ABANDONED_SECONDS = 86400.0
"""A partial upload that has not grown for this long is abandoned."""

LISTINGS_IN_FLIGHT = 4
"""The maximum number of concurrent listings that include manifests. Each covers a hundred files;
more can keep a head on a busy machine occupied until it loses its leadership.
"""

MIN_PREFETCHED_FILES = 8
"""The minimum number of files to download from one folder for which their manifests are prefetched
with a listing.
"""

_Pair: TypeAlias = Pair[LocalEntry, GridEntry]


class GridTree(FileTree[GridEntry, LocalEntry]):
    """A folder of the grid as the source or target of a transfer.

    :param named: if this is the source, the paths to transfer instead of the folder's own entries.
    :param recursive: whether `named` may include folders.
    :param keeps_attributes: whether the heads support permissions, times and links.
    """

    def __init__(
        self,
        client: FileClient,
        root: str,
        rules: TransferOptions,
        report: TransferReport,
        *,
        named: Sequence[str] | None = None,
        recursive: bool = True,
        keeps_attributes: bool = True,
    ) -> None:
        self.root = root
        self.keeps_hard_links = self._keeps_attributes = keeps_attributes
        self._client = client
        self._rules = rules
        self._report = report
        self._named = named
        self._recursive = recursive
        self._listings = DeferredSemaphore(LISTINGS_IN_FLIGHT)
        self._writer = client.batch_writer(
            replication=rules.replication,
            overwrite=rules.overwrite,
            moved=report.moved,
            noted=report.noted,
            resumed=report.kept,
        )
        self._abandoned: list[Stat] = []
        self._links_leading_out = 0
        self._marks: dict[str, str] = {}  # the hard link metadata that each path should have
        self._stored: dict[str, Stat] = {}  # the marked files that are up to date

    # As the source

    async def read_root(self) -> GridEntry:
        is_complete = await self._client.can_list_all(self.root)
        if self._rules.delete and not is_complete:
            what = (
                "cannot sync with --delete: you may read only some of the source's folders, so "
                "the others would be deleted from the target"
            )
            raise NotPermitted(
                what, self.root, advice="sync each readable folder separately, or omit --delete"
            )
        stat = await self._client.stat(self.root)
        self.root = stat.path
        return GridEntry(self._client, stat.name, stat)

    async def list_source(self, folder: FolderPair) -> AsyncIterator[ListingPage[GridEntry]]:
        if self._named is not None and not folder.inner:
            yield await self._list_named(self._named)
            return
        after: str | None = ""
        while after is not None:
            if folder.is_new:  # every file will be read, so fetch the manifests too
                async with self._listings:
                    contents, after = await self._client.list_contents(folder.source, after)
                entries = [
                    GridEntry(self._client, one.stat.name, one.stat, one) for one in contents
                ]
            else:
                entries, after = await self._list_page(folder.source, after)
            yield ListingPage(self._visible(folder.inner, entries), after)

    async def _list_named(self, paths: Sequence[str]) -> ListingPage[GridEntry]:
        entries: dict[str, GridEntry] = {}
        failures = []
        for path in paths:
            try:
                stat = await self._client.stat(path)
                if stat.name in entries:
                    raise AlreadyExists("another source has this name", path)
                if stat.is_folder and not self._recursive:
                    raise IsAFolder("this is a folder", path, advice="download it with -r")
                entries[stat.name] = GridEntry(self._client, stat.name, stat)
            except Unavailable:
                raise
            except GridError as error:
                failures.append(error)
        return ListingPage([*entries.values()], failures=failures)

    async def prefetch(
        self, folder: FolderPair, entries: Sequence[GridEntry]
    ) -> Sequence[GridEntry]:
        wanted = {entry.name for entry in entries if entry.content is None}
        if len(wanted) < MIN_PREFETCHED_FILES or (self._named is not None and not folder.inner):
            return entries
        found = {}
        after: str | None = min(wanted)[:-1]
        with suppress(NoSuchPath, NotAFolder):  # removed meanwhile, which each file will report
            while after is not None and after < max(wanted):
                page, after = await self._client.list_contents(folder.source, after)
                found.update({one.stat.path: one for one in page if one.stat.name in wanted})
        return [one._replace(content=found.get(one.stat.path, one.content)) for one in entries]

    def hard_link_key(self, entry: GridEntry) -> Hashable | None:
        first = first_of(entry.stat)
        return None if first is None else (first, entry.stat.digest, entry.entry_info)

    async def usage(self) -> Usage:
        paths = [self.root] if self._named is None else self._named
        found = [await usage(self._client, path) for path in paths]
        return Usage(files=sum(one.files for one in found), bytes=sum(one.bytes for one in found))

    # As the target

    async def make_root(self, source: EntryInfo) -> bool:
        try:
            old = await self._client.stat(self.root)
        except NoSuchPath:
            if self._rules.dry_run:
                return True
            if self._rules.exact:
                await self._client.mkdir(posixpath.dirname(self.root), parents=True)
            try:
                await self._client.mkdir(self.root, attributes=self._attributes(source))
            except AlreadyExists:  # another client has just created it
                return False
            return True
        if not old.is_folder:
            raise NotAFolder("this is a file, not a folder", self.root)
        if self.root != "/" and not self._rules.dry_run:
            await self._update_folder(old, source)
        return False

    async def list_target(
        self, folder: FolderPair, only: Sequence[LocalEntry] | None
    ) -> AsyncIterator[ListingPage[GridEntry]]:
        if only is not None and not only:
            yield ListingPage(())
            return
        after: str | None = only[0].name[:-1] if only else ""
        while after is not None:
            entries, after = await self._list_page(folder.target, after)
            if only and after is not None and after >= only[-1].name:
                after = None
            yield ListingPage(self._visible(folder.inner, entries), after)

    def location_of(self, pair: _Pair) -> str:
        if pair.target is not None:
            return pair.target.stat.path
        return f"{pair.folder.target.rstrip('/')}/{pair.name}"

    async def make_folder(self, pair: _Pair) -> bool:
        assert pair.source_info is not None
        if pair.target is not None and pair.target.stat.is_folder:
            await self._update_folder(pair.target.stat, pair.source_info)
            return False
        attributes = self._attributes(pair.source_info)
        await self._client.mkdir(self.location_of(pair), parents=True, attributes=attributes)
        return True

    async def compare(self, pairs: Sequence[_Pair]) -> Sequence[bool | GridError]:
        files = [(one.source.path, one.target.stat) for one in pairs if one.source and one.target]
        return await compare_with_local(self._client.runtime, files)

    async def write(
        self, pairs: Sequence[_Pair], window: Window, sent: Callable[[_Pair], None]
    ) -> None:
        files, by_path = [], {}
        for pair in pairs:
            assert pair.source is not None
            if pair.source.link:
                await window.add(transfer_file(partial(self._write_link, pair, sent), self._report))
                continue
            path = self.location_of(pair)
            marked = (
                Attributes(metadata={KEY: self._marks[path]}) if self._marks.get(path) else None
            )
            files.append(NewFile(pair.source.path, path, pair.size, marked))
            by_path[path] = pair

        def done(file: NewFile, outcome: Stat | GridError) -> None:
            if isinstance(outcome, Stat):
                sent(by_path[file.path])
                if file.path in self._marks:
                    self._stored[file.path] = outcome
            elif isinstance(outcome, NoSuchPath) and outcome.subject == str(file.source):
                self._report.noted(
                    f"skipped {outcome.subject} because it was removed during the upload"
                )
            else:
                self._report.failed(outcome)
            self._report.ended()

        await self._writer.write(files, window, done)

    async def _write_link(self, pair: _Pair, sent: Callable[[_Pair], None]) -> None:
        assert pair.source_info is not None
        path = self.location_of(pair)
        self._links_leading_out += _points_outside(path, pair.source_info.target, self.root)
        writer = self._client.file_writer(
            path,
            replication=self._rules.replication,
            overwrite=self._rules.overwrite,
            attributes=self._attributes(pair.source_info),
        )
        await writer.from_bytes(b"")
        sent(pair)

    def has_extra_attributes(self, pair: _Pair) -> bool:
        assert pair.target is not None
        stat = pair.target.stat
        return stat.metadata.get(KEY, "") == self._marks.get(stat.path, "")

    async def set_attributes(self, pair: _Pair) -> None:
        assert pair.target is not None and pair.source_info is not None
        await self._update(pair.target.stat, pair.source_info)

    async def remove(self, pair: _Pair) -> None:
        assert pair.target is not None
        stat = pair.target.stat
        with suppress(NoSuchPath):  # another client removed it first
            if not stat.is_folder:
                await self._client.remove(stat.path, if_version=stat.version)
            elif self._rules.excludes:
                await self._remove_unless_excluded(stat.path, pair.inner)
            else:
                await self._client.remove(stat.path, recursive=True)

    async def _remove_unless_excluded(self, top: str, top_inner: str) -> None:
        """Remove a folder's tree, except for excluded entries and the folders above them."""
        client = self._client
        folders = [(top, top_inner)]
        kept: set[str] = set()
        for path, inner in folders:  # grows as folders are listed
            below = [GridEntry(client, one.name, one) async for one in client.listdir(path)]
            visible = self._visible(f"{inner}/", below)
            if len(visible) < len(below):
                kept.add(path)
            for entry in visible:
                if entry.stat.is_folder:
                    folders.append((entry.stat.path, f"{inner}/{entry.name}"))
                else:
                    await client.remove(entry.stat.path, if_version=entry.stat.version)
        for path, _ in reversed(folders):
            if path in kept:
                kept.add(posixpath.dirname(path))
            else:
                await client.remove(path)

    def plan_hard_links(self, groups: Sequence[Sequence[_Pair]]) -> None:
        for group in groups:
            if len(group) > 1:
                paths = [self.location_of(pair) for pair in group]
                self._marks.update((path, mark(path, paths[0])) for path in paths)

    def note_unchanged(self, pair: _Pair) -> None:
        if pair.target is not None and pair.target.stat.path in self._marks:
            self._stored[pair.target.stat.path] = pair.target.stat

    async def link(self, pair: _Pair, first: _Pair) -> LinkOutcome:
        stored, path = self._stored.get(self.location_of(first)), self.location_of(pair)
        if stored is None:
            return LinkOutcome.IMPOSSIBLE
        if pair.target is not None:
            old = pair.target.stat
            if self._rules.replication in (None, old.replication) and _same_content(old, stored):
                await self.set_attributes(pair)
                return LinkOutcome.ALREADY
            if not self._rules.overwrite:
                raise different_content_error(path)
        await self.back_up(pair)
        await self._client.copy(
            stored.path,
            path,
            overwrite=self._rules.overwrite,
            replication=self._rules.replication,
            metadata={KEY: self._marks[path]},
        )
        return LinkOutcome.NOW

    async def finish(self, *, has_failures: bool) -> None:
        if self._rules.delete and not has_failures:
            for stat in self._abandoned:
                with suppress(NoSuchPath, VersionConflict):  # its upload has resumed after all
                    await self._client.remove(stat.path, now=True, if_version=stat.version)
        if self._links_leading_out and not self._rules.exact:
            count = self._links_leading_out
            links = "1 symbolic link points" if count == 1 else f"{count} symbolic links point"
            self._report.noted(f"{links} outside the uploaded folder; use -L to upload the targets")

    # Helpers

    async def _list_page(self, path: str, after: str) -> tuple[list[GridEntry], str | None]:
        stats, following = await self._client.list_page(path, after)
        return [GridEntry(self._client, stat.name, stat) for stat in stats], following

    def _visible(self, inner: str, entries: Sequence[GridEntry]) -> list[GridEntry]:
        """Drop excluded entries and partial uploads, and remember the abandoned uploads."""
        excludes, visible = self._rules.excludes or None, []
        for entry in entries:
            stat = entry.stat
            if is_partial(entry.name):
                if stat.mtime < self._client.runtime.wall_seconds() - ABANDONED_SECONDS:
                    self._abandoned.append(stat)
            elif not (excludes and excludes.match(inner + entry.name, is_folder=stat.is_folder)):
                visible.append(entry)
        return visible

    def _attributes(self, entry_info: EntryInfo) -> Attributes | None:
        if not self._keeps_attributes:
            return None
        link = os.fsencode(entry_info.target)
        return Attributes(mode=entry_info.mode, modified_ns=entry_info.modified_ns, link=link)

    async def _update(self, old: Stat, entry_info: EntryInfo) -> None:
        if self._keeps_attributes:
            metadata = with_mark(old.metadata, self._marks.get(old.path, ""))
            await self._client.set_attributes(
                old, mode=entry_info.mode, modified_ns=entry_info.modified_ns, metadata=metadata
            )

    async def _update_folder(self, old: Stat, entry_info: EntryInfo) -> None:
        with suppress(NotPermitted):  # permission to add files is enough to upload into it
            await self._update(old, entry_info)


def _same_content(stat: Stat, other: Stat) -> bool:
    return (stat.kind, stat.size, stat.digest) == (other.kind, other.size, other.digest)


def _points_outside(path: str, target: str, root: str) -> bool:
    """Return whether a link at `path` points outside `root`."""
    resolved = posixpath.normpath(posixpath.join(posixpath.dirname(path), target))
    return target.startswith("/") or not f"{resolved}/".startswith(f"{root.rstrip('/')}/")
