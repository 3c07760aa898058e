"""A local folder as the source or the target of a transfer."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Hashable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeAlias

from twisted.internet.defer import DeferredSemaphore

from filegrid.client import Window
from filegrid.client.local.folders import make_folders
from filegrid.client.local.partial_file import remove_if_abandoned
from filegrid.client.local.save_batches import BATCH_SIZE, SaveBatcher
from filegrid.client.local.streams import local_errors
from filegrid.client.local.target import SmallFile, TargetOptions, write_small
from filegrid.client.read.download import new_token, to_path
from filegrid.client.sync.decision import EntryInfo, TransferOptions
from filegrid.client.sync.file_system import probe_file_system
from filegrid.client.sync.file_tree import FileTree, FolderPair, LinkOutcome, ListingPage, Pair
from filegrid.client.sync.grid_entry import GridEntry, compare_with_local
from filegrid.client.sync.local_folder import (
    OWNER_BITS,
    AttributeUpdate,
    LocalEntry,
    LocalListing,
    apply_attributes,
    gather,
    lstat_entry,
    make_folder,
    make_hard_link,
    make_link,
    remove,
    scan,
)
from filegrid.client.sync.names import local_name
from filegrid.client.transfer_report import TransferReport, Usage, transfer_file
from filegrid.errors import GridError, NotAFolder

SAVES_IN_FLIGHT = 2
"""The number of batches of small files saved at once, so that one is written while another
syncs.
"""

_Pair: TypeAlias = Pair[GridEntry, LocalEntry]


class LocalTree(FileTree[LocalEntry, GridEntry]):
    """A local folder as the source or target of a transfer. Nothing is written through a symbolic
    link below it.

    :param saves: writes small files in groups.
    :param named: if this is the source, the paths to transfer instead of the folder's own entries.
    :param recursive: whether `named` may include folders.
    """

    def __init__(
        self,
        saves: SaveBatcher,
        root: Path,
        rules: TransferOptions,
        report: TransferReport,
        *,
        named: Sequence[Path] | None = None,
        recursive: bool = True,
    ) -> None:
        self.root = str(root)
        self._saves = saves
        self._runtime = saves.runtime
        self._run = saves.runtime.threads.run
        self._rules = rules
        self._report = report
        self._named = named
        self._recursive = recursive
        self._saving = DeferredSemaphore(SAVES_IN_FLIGHT)
        self._folder_attributes: list[
            AttributeUpdate
        ] = []  # applied last, since each write changes them
        self._part_files: list[Path] = []
        self._linkable: dict[str, tuple[int, int] | None] = {}
        """The first name of each hard link group that is up to date, mapped to its device and
        inode, or to None if it was rewritten.
        """
        self._first_names: set[str] = set()

    # As the source

    async def read_root(self) -> LocalEntry:
        root = Path(self.root)
        entry = await self._run(lstat_entry, root.resolve())
        if not entry.is_folder:
            raise NotAFolder(
                "the source is not a folder",
                self.root,
                advice="upload a single file with 'filegrid put'",
            )
        return entry

    async def list_source(self, folder: FolderPair) -> AsyncIterator[ListingPage[LocalEntry]]:
        found = await self._run(self._scan, Path(folder.source), folder.inner)
        yield ListingPage(found.entries, left_out=found.left_out, unreadable=found.names_left_out)

    def hard_link_key(self, entry: LocalEntry) -> Hashable | None:
        return entry.inode if entry.info.st_nlink > 1 and entry.is_file else None

    async def usage(self) -> Usage:
        total = Usage()
        folders = [(Path(self.root), "")]
        while folders:
            path, inner = folders.pop()
            with suppress(GridError):  # the transfer reports it
                for entry in (await self._run(self._scan, path, inner)).entries:
                    if entry.is_folder:
                        folders.append((entry.path, f"{inner}{entry.name}/"))
                    elif entry.entry_info.kind != "other":
                        total.files += 1
                        total.bytes += entry.entry_info.size
        return total

    def _scan(self, path: Path, inner: str) -> LocalListing:
        if self._named is not None and not inner:
            return gather(self._named, recursive=self._recursive)
        return scan(path, inner, follow=self._rules.follow, excludes=self._rules.excludes)

    # As the target

    async def make_root(self, source: EntryInfo) -> bool:
        root = Path(self.root)
        is_new = await self._run(self._make_root, root, source)
        if not self._rules.dry_run:
            self.file_system = await self._run(probe_file_system, root, new_token(self._runtime))
        return is_new

    def _make_root(self, root: Path, source: EntryInfo) -> bool:
        with local_errors(root):
            if root.is_dir():  # also through a link, because the user named it
                return False
        if self._rules.dry_run:
            return True
        if self._rules.exact:
            with local_errors(root):
                make_folders(root.parent)
        is_new = make_folder(root, source.mode)
        self._folder_attributes.append(AttributeUpdate(root, source.mode, source.modified_ns))
        return is_new

    async def list_target(
        self, folder: FolderPair, only: Sequence[GridEntry] | None
    ) -> AsyncIterator[ListingPage[LocalEntry]]:
        found = await self._run(self._scan, Path(folder.target), folder.inner)
        self._part_files += found.unfinished
        yield ListingPage(found.entries)

    def location_of(self, pair: _Pair) -> str:
        return str(_path(pair))

    async def make_folder(self, pair: _Pair) -> bool:
        assert pair.source is not None
        path, source, old = _path(pair), pair.source.entry_info, pair.target_info
        is_new = old is None or old.kind != "folder"
        is_locked = old is not None and (old.mode or 0) & OWNER_BITS != OWNER_BITS
        if is_new or is_locked:
            is_new = await self._run(make_folder, path, source.mode)
        mode = modified_ns = None
        if is_new or self._rules.updates_attributes:
            mode, modified_ns = source.mode, source.modified_ns
        if old is not None and mode is None and is_locked:
            mode = old.mode
        if (mode, modified_ns) != (None, None):
            self._folder_attributes.append(AttributeUpdate(path, mode, modified_ns))
        return is_new

    async def compare(self, pairs: Sequence[_Pair]) -> Sequence[bool | GridError]:
        files = [(one.target.path, one.source.stat) for one in pairs if one.source and one.target]
        return await compare_with_local(self._runtime, files)

    async def write(
        self, pairs: Sequence[_Pair], window: Window, sent: Callable[[_Pair], None]
    ) -> None:
        def arrived(pair: _Pair) -> None:
            if self._first_names and pair.inner in self._first_names:
                self._linkable[pair.inner] = None
            sent(pair)

        small: list[tuple[_Pair, SmallFile]] = []
        for pair in pairs:
            assert pair.source is not None
            if (file := self._small_file(pair, pair.source)) is not None:
                small.append((pair, file))
            else:
                work = partial(self._download, pair, pair.source, arrived)
                await window.add(transfer_file(work, self._report, pair.source.location))
        async with Window(SAVES_IN_FLIGHT) as saves:
            for start in range(0, len(small), BATCH_SIZE):
                await saves.add(self._save(small[start : start + BATCH_SIZE], arrived))

    def _small_file(self, pair: _Pair, source: GridEntry) -> SmallFile | None:
        """Return a small grid file, ready to be written locally, if the folder listing included all
        of its data. Otherwise return None.
        """
        content = source.content
        if content is None or content.stat.kind != "file" or content.given is None:
            return None
        like = TargetOptions(content.stat.mode, content.stat.dated_ns, is_exact=True)
        token = new_token(self._runtime)
        return SmallFile(_path(pair), content.given, self._rules.overwrite, token, like)

    async def _save(
        self, files: Sequence[tuple[_Pair, SmallFile]], arrived: Callable[[_Pair], None]
    ) -> None:
        async with self._saving:
            outcomes = await self._run(write_small, [file for _, file in files])
        for (pair, file), outcome in zip(files, outcomes, strict=True):
            if isinstance(outcome, GridError):
                self._report.failed(outcome)
            else:
                self._report.moved(len(file.data))
                arrived(pair)
            self._report.ended()

    async def _download(
        self, pair: _Pair, source: GridEntry, arrived: Callable[[_Pair], None]
    ) -> None:
        stat, overwrite = source.stat, self._rules.overwrite
        if stat.kind == "link":
            token = new_token(self._runtime)
            link = partial(
                make_link, modified_ns=stat.modified_ns, token=token, overwrite=overwrite
            )
            await self._run(link, _path(pair), stat.target)
        else:
            await to_path(
                self._saves,
                await source.open(),
                _path(pair),
                overwrite=overwrite,
                is_exact=True,
                moved=self._report.moved,
                kept=self._report.kept,
            )
        arrived(pair)

    async def set_attributes(self, pair: _Pair) -> None:
        entry_info = pair.source_info
        assert entry_info is not None
        await self._apply([AttributeUpdate(_path(pair), entry_info.mode, entry_info.modified_ns)])

    async def remove(self, pair: _Pair) -> None:
        await self._run(remove, _path(pair), pair.inner, self._rules.excludes)

    def plan_hard_links(self, groups: Sequence[Sequence[_Pair]]) -> None:
        self._first_names = {group[0].inner for group in groups}

    def note_unchanged(self, pair: _Pair) -> None:
        if self._first_names and pair.target is not None and pair.inner in self._first_names:
            self._linkable[pair.inner] = pair.target.inode

    async def link(self, pair: _Pair, first: _Pair) -> LinkOutcome:
        if first.inner not in self._linkable:
            return LinkOutcome.IMPOSSIBLE
        if pair.target is not None:
            if pair.target.inode == self._linkable[first.inner]:
                return LinkOutcome.ALREADY
            if not self._rules.overwrite:
                return LinkOutcome.IMPOSSIBLE
            await self.back_up(pair)
        link = partial(
            make_hard_link, token=new_token(self._runtime), overwrite=self._rules.overwrite
        )
        return (
            LinkOutcome.NOW
            if await self._run(link, _path(pair), _path(first))
            else LinkOutcome.IMPOSSIBLE
        )

    async def finish(self, *, has_failures: bool) -> None:
        """End a transfer: remove the temporary files of abandoned downloads, then set the folders'
        attributes, the innermost first.

        The temporary files stay after a failure, because the next run may resume those downloads.
        """
        if not has_failures:
            for path in self._part_files:
                await self._run(remove_if_abandoned, path)
        await self._apply(self._folder_attributes[::-1])

    async def _apply(self, attributes: Sequence[AttributeUpdate]) -> None:
        if attributes:
            for error in await self._run(apply_attributes, attributes):
                self._report.failed(error)


def _path(pair: _Pair) -> Path:
    return pair.target.path if pair.target else Path(pair.folder.target, local_name(pair.name))
