"""Transfer a folder from one file tree to another.

Both sides are listed folder by folder and compared by name, and only differences are transferred.
Entries that the source lacks are deleted last, and only if there were no errors, because an
unreadable folder would look empty.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Hashable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Generic

from twisted.internet.defer import Deferred

from filegrid.client import Window
from filegrid.client.local.source import read_groups
from filegrid.client.sync.decision import SyncAction, TransferOptions, decide, is_newer
from filegrid.client.sync.file_tree import (
    FileTree,
    FolderPair,
    LinkOutcome,
    ListingPage,
    Pair,
    S,
    T,
)
from filegrid.client.sync.pairing import as_stored, fold_case, pair_of, paired
from filegrid.client.transfer_report import (
    FILES_IN_FLIGHT,
    FOLDERS_IN_FLIGHT,
    TransferReport,
    counting,
    different_content_error,
    transfer_file,
    visit_all,
)
from filegrid.errors import AlreadyExists, GridError, IsAFolder, Unavailable

EMPTY_SOURCE_ADVICE = (
    "check that its disk is mounted; to empty the target, remove its contents directly"
)

SYSTEM_NAMES = frozenset(
    {"lost+found", ".DS_Store", ".Trashes", ".fseventsd", ".Spotlight-V100", ".snapshot", ".zfs"}
    | {"$RECYCLE.BIN", "System Volume Information"}
)
"""Entries that an operating system creates on a blank disk. A source with only these is empty."""


@dataclass(slots=True)
class Synced:
    """The counts of what a transfer did, or would do in a dry run.

    :ivar sent: the number of files and links that were transferred.
    :ivar sent_bytes: the bytes transferred, excluding data that the target already had under any
        name.
    :ivar unchanged: the number of files and links whose contents were already up to date.
    :ivar updated: the number of unchanged files and links that got new permissions or a new time,
        plus folders that got new permissions.
    :ivar deleted: the number of entries removed; a folder counts as one, whatever it contained.
    :ivar left_out: the number of entries that the target cannot store.
    :ivar skipped_newer: files that `update` skipped because they are newer in the target.
    :ivar replaced_newer: files that were replaced although they were newer in the target.
    """

    sent: int = 0
    sent_bytes: int = 0
    unchanged: int = 0
    updated: int = 0
    deleted: int = 0
    left_out: int = 0
    failed: int = 0
    skipped_newer: int = 0
    replaced_newer: int = 0


class Tally:
    """A counter of the bytes, failures and skipped entries of a transfer. It forwards each event to
    the caller's report.

    :ivar report: the report that the transfer and both of its trees write to.
    """

    def __init__(self, report: TransferReport) -> None:
        self.done = Synced()
        self.report = replace(report, moved=self._move, failed=self._fail, left_out=self._leave_out)
        self._next = report

    def _move(self, size: int) -> None:
        self.done.sent_bytes += size
        self._next.moved(size)

    def _fail(self, error: GridError) -> None:
        self.done.failed += 1
        self._next.failed(error)

    def _leave_out(self, error: GridError) -> None:
        self.done.left_out += 1
        self._next.leave_out(error)


class Transfer(Generic[S, T]):
    """One transfer of many files from one tree to another.

    :ivar done: the counts so far.
    """

    def __init__(
        self, source: FileTree[S, Any], target: FileTree[T, S], rules: TransferOptions, tally: Tally
    ) -> None:
        self.done = tally.done
        self._source = source
        self._target = target
        self._rules = rules
        self._report = tally.report
        self._files = Window(FILES_IN_FLIGHT)
        self._is_empty = True
        self._extras: list[Pair[S, T]] = []
        self._blocked: list[Pair[S, T]] = []
        self._hard_links: dict[Hashable, list[Pair[S, T]]] = {}

    async def run(self) -> Synced:
        """Create the target's root if it is missing, and transfer everything in the source's root.

        :raises Unavailable: if the grid can no longer be reached.
        :raises GridError: if either root is unusable, or the source is empty and everything in the
            target would be deleted.
        """
        root = await self._source.read_root()
        return await self.fill(is_new=await self._target.make_root(root.entry_info))

    async def fill(self, *, is_new: bool = False) -> Synced:
        """Transfer the source folder's contents into the existing target folder, without changing
        that folder's own attributes.

        :param is_new: whether the target's root is known to be empty.
        """
        top = FolderPair(self._source.root, self._target.root, "", is_new)
        async with counting(self._report, self._source.usage):
            async with self._files:
                await visit_all([top], self._visit)
            if self._hard_links:
                await self._send_hard_links()
            if self._rules.delete:
                await self._delete_extras()
            if not self._rules.dry_run:
                await self._target.finish(has_failures=bool(self.done.failed))
        return self.done

    async def _pairs(self, folder: FolderPair) -> AsyncIterator[list[Pair[S, T]]]:
        """Yield lists of a folder's source and target entries, paired by name. Name case and time
        precision follow the target's file system.
        """
        file_system = self._target.file_system
        pages = paired(
            folder,
            self._source_pages(folder),
            lambda only: self._target.list_target(folder, None if self._rules.delete else only),
        )
        if file_system.folds_case:
            pairs, clashes = fold_case([pair async for page in pages for pair in page])
            for pair, other in clashes:
                what = f"the name clashes with {other!r} on this case-insensitive file system"
                self._report.failed(AlreadyExists(what, self._target.location_of(pair)))
            yield [as_stored(pair, file_system) for pair in pairs]
            return
        async for page in pages:
            is_exact = file_system.tick_ns == 1
            yield page if is_exact else [as_stored(pair, file_system) for pair in page]

    async def _source_pages(self, folder: FolderPair) -> AsyncIterator[ListingPage[S]]:
        async for page in self._source.list_source(folder):
            for error in page.left_out:
                self._report.leave_out(error)
            for error in page.failures:
                self._report.failed(error)
            yield page

    async def _visit(self, folder: FolderPair, below: list[FolderPair]) -> None:
        try:
            async for pairs in self._pairs(folder):
                await self._process_pairs(pairs, below)
        except Unavailable:
            raise
        except GridError as error:  # for example, the folder was removed concurrently
            self._report.failed(error)

    async def _process_pairs(self, pairs: Sequence[Pair[S, T]], below: list[FolderPair]) -> None:
        folders: list[Pair[S, T]] = []
        files: list[Pair[S, T]] = []
        for pair in pairs:
            source, entry_info = pair.source, pair.source_info
            if source is None or entry_info is None:
                if self._rules.delete and not self._holds_backups(pair):
                    self._extras.append(pair)
                continue
            if pair.inner.partition("/")[0] not in SYSTEM_NAMES:
                self._is_empty = False
            if entry_info.kind == "folder":
                folders.append(pair)
            elif entry_info.kind == "other":
                what = "skipped a socket, pipe or device"
                self._report.leave_out(GridError(what, source.location))
            elif self._rules.update and is_newer(pair.target_info, pair.source_info):
                self._skip(pair)
            else:
                self._report.expected(entry_info.size)
                key = self._source.hard_link_key(source) if self._target.keeps_hard_links else None
                (files if key is None else self._hard_links.setdefault(key, [])).append(pair)
        if folders:
            below += await self._enter_all(folders)
        await self._dispatch(files)

    def _holds_backups(self, pair: Pair[S, T]) -> bool:
        backups = self._target.backups
        return backups is not None and backups.inner.startswith(f"{pair.inner}/")

    def _skip(self, pair: Pair[S, T]) -> None:
        self.done.skipped_newer += 1
        self._report.did("skip", pair.inner)
        self._report.expected(pair.size)
        self._report.kept(pair.size)
        self._report.ended()

    async def _enter_all(self, pairs: Sequence[Pair[S, T]]) -> list[FolderPair]:
        """Create or update the target folders, and return those for which this succeeded."""
        entered: dict[str, FolderPair] = {}

        async def enter(pair: Pair[S, T]) -> None:
            assert pair.source is not None
            is_new = pair.target_info is None or pair.target_info.kind != "folder"
            location = pair.source.location
            if is_new and pair.target is not None and self._rules.exact:
                if not self._rules.dry_run:
                    await self._target.back_up(pair)
                    await self._target.remove(pair)
                pair = replace(pair, target_info=None)
            if not self._rules.dry_run:
                is_new = await self._target.make_folder(pair)
            entered[pair.name] = FolderPair(
                location, self._target.location_of(pair), f"{pair.inner}/", is_new
            )
            source, target = pair.source_info, pair.target_info
            if (
                self._rules.updates_attributes
                and source
                and target
                and source.mode not in (None, target.mode)
            ):
                self.done.updated += 1
                self._report.did("update", f"{pair.inner}/")

        async with Window(FOLDERS_IN_FLIGHT) as window:
            for pair in pairs:
                await window.add(self._safely(partial(enter, pair)))
        return [entered[pair.name] for pair in pairs if pair.name in entered]

    async def _dispatch(self, pairs: Sequence[Pair[S, T]]) -> None:
        """Decide for each source file or link whether to transfer it, keep the target's copy or
        report a conflict, and do so. Contents are compared if the metadata does not decide.
        """
        send, compare = [], []
        for pair in pairs:
            assert pair.source_info is not None
            step = decide(pair.source_info, pair.target_info, self._rules)
            if step is SyncAction.KEEP:
                await self._keep(pair)
            elif step is SyncAction.SEND:
                send.append(pair)
            elif step is SyncAction.COMPARE:
                compare.append(pair)
            elif step is SyncAction.CLEAR and self._rules.delete:
                self._blocked.append(pair)
            elif step is SyncAction.CLEAR:
                self._fail_file(
                    IsAFolder(
                        "cannot replace a folder with a file or link",
                        self._target.location_of(pair),
                        advice="move or remove the folder first",
                    )
                )
            else:
                self._fail_file(different_content_error(self._target.location_of(pair)))
        await self._send(send)
        for batch in read_groups(compare, lambda pair: pair.size):
            await self._send(await self._changed(batch))

    async def _changed(self, pairs: Sequence[Pair[S, T]]) -> list[Pair[S, T]]:
        """Compare the contents of each source file and its target, and return the pairs that differ
        and may be overwritten.
        """
        changed = []
        for pair, is_same in zip(pairs, await self._target.compare(pairs), strict=True):
            if isinstance(is_same, GridError):
                self._fail_file(is_same)
            elif is_same:
                await self._keep(pair)
            elif self._rules.overwrite:
                changed.append(pair)
            else:
                self._fail_file(different_content_error(self._target.location_of(pair)))
        return changed

    async def _keep(self, pair: Pair[S, T]) -> None:
        self._target.note_unchanged(pair)
        if self._count_unchanged(pair) or self._rules.dry_run:
            self._report.ended()
        else:
            update = partial(self._target.set_attributes, pair)
            await self._files.add(transfer_file(update, self._report))

    def _count_unchanged(self, pair: Pair[S, T]) -> bool:
        """Count an unchanged file, and return whether its attributes are up to date too."""
        self.done.unchanged += 1
        self._report.kept(pair.size)
        is_current = self._attributes_match(pair) and self._target.has_extra_attributes(pair)
        if not is_current:
            self.done.updated += 1
            self._report.did("update", pair.inner)
        return is_current

    def _attributes_match(self, pair: Pair[S, T]) -> bool:
        """Return whether the target already has the required permissions and time."""
        source, target = pair.source_info, pair.target_info
        if not self._rules.updates_attributes or source is None or target is None:
            return True
        return source.mode in (None, target.mode) and (
            source.modified_ns in (None, target.modified_ns)
        )

    async def _send(self, pairs: Sequence[Pair[S, T]]) -> None:
        if not self._rules.dry_run:
            ready = await self._prefetched(await self._backed_up(pairs))
            await self._target.write(ready, self._files, self._sent)
            return
        for pair in pairs:
            self.done.sent_bytes += pair.size
            self._sent(pair)
            self._report.ended()

    async def _prefetched(self, pairs: Sequence[Pair[S, T]]) -> Sequence[Pair[S, T]]:
        """Return the source and target pairs after fetching in bulk what is needed to read their
        source files. Pairs from several folders are returned unchanged.
        """
        if not pairs or any(pair.folder is not pairs[0].folder for pair in pairs):
            return pairs
        entries = [pair.source for pair in pairs if pair.source is not None]
        fetched = await self._source.prefetch(pairs[0].folder, entries)
        if fetched is entries:
            return pairs
        return [replace(pair, source=entry) for pair, entry in zip(pairs, fetched, strict=True)]

    def _sent(self, pair: Pair[S, T]) -> None:
        self.done.sent += 1
        self._report.did("send", pair.inner)
        if self._rules.exact and is_newer(pair.target_info, pair.source_info):
            self.done.replaced_newer += 1
            verb = "would replace" if self._rules.dry_run else "replaced"
            location = self._target.location_of(pair)
            self._report.noted(f"{verb} {location} with an older file; --update skips newer files")

    async def _backed_up(self, pairs: Sequence[Pair[S, T]]) -> Sequence[Pair[S, T]]:
        """Save the target files that are about to be overwritten in the backup folder, if there is
        one. Return the source and target pairs that are now safe to overwrite.
        """
        if self._target.backups is None:
            return pairs
        saved: set[str] = set()

        async def save(pair: Pair[S, T]) -> None:
            await self._target.back_up(pair)
            saved.add(pair.inner)

        async with Window(FILES_IN_FLIGHT) as window:
            for pair in pairs:
                await window.add(self._safely(partial(save, pair)))
        for _ in range(len(pairs) - len(saved)):
            self._report.ended()
        return [pair for pair in pairs if pair.inner in saved]

    async def _send_hard_links(self) -> None:
        """Transfer each file that has several names once, and link its other names to it."""
        groups = [sorted(group, key=lambda pair: pair.inner) for group in self._hard_links.values()]
        self._target.plan_hard_links(groups)
        if self._rules.dry_run:
            await self._dispatch([pair for group in groups for pair in group])
            return
        async with self._new_window():
            await self._dispatch([group[0] for group in groups])
        alone: list[Pair[S, T]] = []

        async def link(pair: Pair[S, T], first: Pair[S, T]) -> None:
            outcome = await self._target.link(pair, first)
            if outcome is LinkOutcome.IMPOSSIBLE:
                alone.append(pair)
                return
            if outcome is LinkOutcome.NOW:
                self._sent(pair)
            else:
                self._count_unchanged(pair)
            self._report.ended()

        async with self._new_window() as window:
            for first, *others in groups:
                for pair in others:
                    await window.add(self._safely(partial(link, pair, first)))
        async with self._new_window():
            await self._dispatch(alone)

    def _new_window(self) -> Window:
        self._files = Window(FILES_IN_FLIGHT)
        return self._files

    async def _delete_extras(self) -> None:
        """Delete entries that the source lacks, and folders that are in the way of its files.

        :raises GridError: if the source is empty and there are entries to delete.
        """
        if self._is_empty and self._extras:
            what = "the source is empty, so nothing was deleted"
            raise GridError(what, self._source.root, advice=EMPTY_SOURCE_ADVICE)
        if self.done.failed:
            self._report.noted("nothing was deleted because the transfer had errors")
            return
        removed: set[str] = set()

        async def remove(pair: Pair[S, T]) -> None:
            if not self._rules.dry_run:
                if self._target.backups is not None:
                    for one in await self._subtree(pair):
                        await self._target.back_up(one)
                await self._target.remove(pair)
            removed.add(pair.inner)
            self.done.deleted += 1
            self._report.did("delete", pair.inner)

        async with self._new_window() as window:
            for pair in await self._within_max_delete([*self._extras, *self._blocked]):
                await window.add(self._safely(partial(remove, pair)))
        unblocked = [
            replace(pair, target_info=None) for pair in self._blocked if pair.inner in removed
        ]
        async with self._new_window():
            await self._send(unblocked)

    async def _within_max_delete(self, pairs: list[Pair[S, T]]) -> list[Pair[S, T]]:
        """Return the target entries that may be deleted within the `--max-delete` limit, and report
        the others as one failure.

        A folder counts with everything in it, and is deleted whole or not at all.
        """
        limit = self._rules.max_delete
        if limit is None:
            return pairs
        allowed, count, skipped = [], 0, 0
        for pair in sorted(pairs, key=lambda pair: pair.inner):
            entries = len(await self._subtree(pair))
            if count + entries <= limit:
                allowed.append(pair)
                count += entries
            else:
                skipped += entries
        if skipped:
            what = f"--max-delete={limit} prevented {skipped:,} of {count + skipped:,} deletions"
            self._report.failed(GridError(what, advice="check the source, or raise the limit"))
        return allowed

    async def _subtree(self, top: Pair[S, T]) -> list[Pair[S, T]]:
        """Return `top` and everything that deleting it would remove from the target."""
        found = [top]
        for pair in found:  # grows as folders are listed
            if pair.target is not None and pair.target.entry_info.kind == "folder":
                folder = FolderPair("", pair.target.location, f"{pair.inner}/", is_new=False)
                async for page in self._target.list_target(folder, None):
                    found += [pair_of(folder, None, entry) for entry in page.entries]
        return found

    # Error reporting

    async def _safely(self, work: Callable[[], Coroutine[Deferred[Any], Any, None]]) -> None:
        """Run `work` and report its failure, so that the transfer continues with other entries."""
        try:
            await work()
        except Unavailable:
            raise
        except GridError as error:
            self._report.failed(error)

    def _fail_file(self, error: GridError) -> None:
        """Report the failure of a file that is already included in the progress total, and count it
        as ended.
        """
        self._report.failed(error)
        self._report.ended()
