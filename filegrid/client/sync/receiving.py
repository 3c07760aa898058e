"""Folders of the grid onto this machine."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from twisted.internet.defer import DeferredSemaphore

from filegrid.client import download
from filegrid.client.content import Content
from filegrid.client.grid import GridClient
from filegrid.client.local import local_errors
from filegrid.client.local_target import Like, SmallFile, write_small
from filegrid.client.partial import remove_if_left
from filegrid.client.paths import findable
from filegrid.client.saving import MAX_TOGETHER, Saves
from filegrid.client.stat import Stat
from filegrid.client.sync.decision import Rules
from filegrid.client.sync.file_system import FileSystem, try_out
from filegrid.client.sync.hard_links import first_of
from filegrid.client.sync.local_folder import (
    OWNER_BITS,
    Dress,
    Entry,
    dress,
    make_folder,
    make_link,
    make_twin,
    remove,
    scan,
)
from filegrid.client.sync.pairing import Folder, Pair, is_hidden, joined, one_spelling, pair_of
from filegrid.client.sync.transfer import Synced, Transfer
from filegrid.client.walking import Report, Usage, one_file, usage
from filegrid.client.window import Window
from filegrid.errors import (
    AlreadyExists,
    GridError,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
    Unavailable,
)
from filegrid.protocol.wire.head_pb2 import List, Listing

LISTINGS_IN_FLIGHT = 4
"""Each with all that reading a hundred files needs: a head that got more at once would do nothing
else for so long that on a busy machine it loses its lead."""

SAVES_IN_FLIGHT = 2
"""Each of many short files: while the disk syncs some, the next are written."""

MANY = 8
"""Files of one page of a listing: for more, all that reading needs is asked for at once."""


async def download_folder(
    client: GridClient,
    path: str,
    target: Path,
    *,
    overwrite: bool,
    report: Report,
    checksum: bool = False,
) -> None:
    """Make the local folder `target` hold all that the folder `path` holds.

    A file that is there already is left as it is, and one that is not the same is replaced only
    with `overwrite`. Files, folders and links get the permission bits and times that their owners
    gave them; those that are there keep their own unless `overwrite`. Nothing is written through
    links below `target`: they may have come from the grid, and lead anywhere.

    :param checksum: read files of the same length and time, too, to see whether they are the same.
    :raises GridError: where `target` cannot be made, or nothing can be done any more.
    """
    rules = Rules(overwrite=overwrite, dresses=overwrite, checksum=checksum)
    await receive(client, path, target, rules, report)


async def receive(
    client: GridClient, path: str, target: Path, rules: Rules, report: Report
) -> Synced:
    """As :func:`download_folder`, by these rules."""
    request = List(path=findable(path), limit=1)  # where there is none, that is an error of all
    listing = await client.context.session.call(request, Listing)
    if rules.delete and listing.in_part:
        what = "you may read only some of its folders, and the others would be deleted here"
        raise NotPermitted(what, path, advice="sync each of them, or leave out --delete")
    top = await client.stat(path)
    async with Saves(client.context.runtime) as saves:
        receiving = Receiving(client, rules, report, saves)
        receiving.source = top.path
        is_new = await receiving.make_top(target, top)
        return await receiving.run(Folder(top.path, target, "", is_new))


async def download_into(
    client: GridClient,
    paths: Sequence[str],
    target: Path,
    *,
    recursive: bool,
    overwrite: bool,
    report: Report,
    checksum: bool = False,
) -> None:
    """Download files, and folders where `recursive`, each under its own name into the local folder
    `target`, which exists; otherwise as :func:`download_folder`."""
    rules = Rules(overwrite=overwrite, dresses=overwrite, checksum=checksum)
    async with Saves(client.context.runtime) as saves:
        receiving = Receiving(client, rules, report, saves)
        receiving.sources = paths
        receiving.recursive = recursive
        await receiving.run(Folder("/", target, "", is_new=False))


class Receiving(Transfer):
    """One download of many files.

    :param saves: writes the small ones.
    :ivar sources: what to put into the target, where that is not all that a folder holds.
    :ivar recursive: whether there may be folders among them.
    """

    def __init__(self, client: GridClient, rules: Rules, report: Report, saves: Saves) -> None:
        super().__init__(client, rules, report)
        self.sources: Sequence[str] = ()
        self.recursive = True
        self._saves = saves
        self._saving = DeferredSemaphore(SAVES_IN_FLIGHT)
        self._listing = DeferredSemaphore(LISTINGS_IN_FLIGHT)
        self._folders: list[Dress] = []
        self._top = Folder("/", Path(), "", is_new=False)
        self._system = FileSystem()
        self._left: list[Path] = []
        self._arrived: dict[Path, tuple[int, int] | None] = {}
        """What may have other names, and its device and inode where it was there already."""

    async def make_top(self, target: Path, top: Stat) -> bool:
        """Make the folder `target`; whether it is a new one. A link to a folder is one that its
        user means."""
        is_new = await self._run(self._make_top, target, top)
        if not self._rules.dry_run:
            token = download.new_token(self._saves.runtime)
            self._system = await self._run(try_out, target, token)
        return is_new

    def _make_top(self, target: Path, top: Stat) -> bool:
        with local_errors(target):
            if target.is_dir():
                return False
        if self._rules.dry_run:
            return True
        if self._rules.exact:
            with local_errors(target):
                target.parent.mkdir(parents=True, exist_ok=True)
        is_new = make_folder(target, top.mode)
        self._folders.append(Dress(target, top.mode, top.modified_ns))
        return is_new

    async def run(self, top: Folder) -> Synced:
        self._top = top
        return await super().run(top)

    async def _pairs(self, folder: Folder) -> AsyncIterator[list[Pair]]:
        if self._system.folds_case:
            found = [pair async for pairs in self._listed(folder) for pair in pairs]
            pairs, clashes = one_spelling(found)
            for pair, other in clashes:
                what = f"the file system takes its name for {other!r}"
                self._fail(AlreadyExists(what, str(pair.local)))
            yield [self._as_kept(pair) for pair in pairs]
            return
        async for pairs in self._listed(folder):
            yield pairs if self._system.tick_ns == 1 else [self._as_kept(pair) for pair in pairs]

    def _as_kept(self, pair: Pair) -> Pair:
        """With the time that its source will have here."""
        source = pair.source
        if source is None:
            return pair
        kept_ns = self._system.kept(source.modified_ns)
        return pair._replace(source=source._replace(modified_ns=kept_ns))

    async def _listed(self, folder: Folder) -> AsyncIterator[list[Pair]]:
        excludes = self._rules.excludes
        if folder.is_new:
            after: str | None = ""
            while after is not None:
                async with self._listing:
                    page, after = await self._client.list_contents(folder.path, after)
                yield [
                    pair_of(folder, False, None, one.stat, one)
                    for one in page
                    if not is_hidden(folder, one.stat, excludes)
                ]
            return
        found = await self._run(partial(scan, folder.local, folder.inner, excludes=excludes))
        self._left += found.unfinished
        if self.sources and folder is self._top:
            yield await self._named(folder, {entry.name: entry for entry in found.entries})
            return
        async for pairs in joined(folder, False, found.entries, self._pages(folder)):
            yield pairs

    async def _pages(self, folder: Folder) -> AsyncIterator[tuple[list[Stat], str | None]]:
        after: str | None = ""
        while after is not None:
            page, after = await self._client.list_page(folder.path, after)
            yield [one for one in page if not is_hidden(folder, one, self._rules.excludes)], after

    async def _named(self, folder: Folder, there: dict[str, Entry]) -> list[Pair]:
        """What :attr:`sources` are."""
        pairs: dict[str, Pair] = {}
        for path in self.sources:
            try:
                stat = await self._client.stat(path)
                if stat.name in pairs:
                    raise AlreadyExists("another source has this name", path)
                if stat.is_folder and not self.recursive:
                    raise IsAFolder("this is a folder", path, advice="download it with -r")
                pairs[stat.name] = pair_of(folder, False, there.get(stat.name), stat)
            except Unavailable:
                raise
            except GridError as error:
                self._fail(error)
        return [*pairs.values()]

    async def _in_target(self, folder: Folder) -> list[Pair]:
        excludes = self._rules.excludes
        found = await self._run(partial(scan, folder.local, folder.inner, excludes=excludes))
        return [pair_of(folder, False, entry, None) for entry in found.entries]

    def _place(self, pair: Pair) -> str:
        return str(pair.local)

    async def _enter(self, pair: Pair) -> Folder:
        assert pair.stat is not None
        mode, old = pair.stat.mode, pair.target
        is_new = old is None or old.kind != "folder"
        is_shut = old is not None and (old.mode or 0) & OWNER_BITS != OWNER_BITS
        if not self._rules.dry_run:
            if is_new or is_shut:
                is_new = await self._run(make_folder, pair.local, mode)
            if is_new or self._rules.dresses:
                modified_ns = pair.stat.modified_ns
            else:
                mode, modified_ns = None, None
            if old is not None and mode is None and is_shut:
                mode = old.mode
            if (mode, modified_ns) != (None, None):
                self._folders.append(Dress(pair.local, mode, modified_ns))
        return pair.as_folder(is_new=is_new)

    async def _send(self, pairs: Sequence[Pair]) -> None:
        contents = await self._contents([pair for pair in pairs if pair.content is None])
        short: list[tuple[Pair, SmallFile]] = []
        for pair in pairs:
            content = pair.content or contents.get(pair.path)
            small = self._small_file(pair, content) if content is not None else None
            if small is not None:
                short.append((pair, small))
            else:
                work = partial(self._fetch, pair, content)
                await self._files.add(one_file(work, self._report, pair.path))
        async with Window(SAVES_IN_FLIGHT) as window:
            for start in range(0, len(short), MAX_TOGETHER):
                await window.add(self._save(short[start : start + MAX_TOGETHER]))

    def _small_file(self, pair: Pair, content: Content) -> SmallFile | None:
        """To be written, where all of it came with the listing."""
        data = content.given if content.stat.kind == "file" else None
        if data is None:
            return None
        like = Like(content.stat.mode, content.stat.dated_ns, is_twin=True)
        token = download.new_token(self._saves.runtime)
        return SmallFile(pair.local, data, self._rules.overwrite, token, like)

    async def _save(self, files: Sequence[tuple[Pair, SmallFile]]) -> None:
        async with self._saving:
            made = await self._run(write_small, [file for _, file in files])
        for (pair, file), outcome in zip(files, made, strict=True):
            if isinstance(outcome, GridError):
                self._report.failed(outcome)
            else:
                self._report.moved(len(file.data))
                self._has_arrived(pair)
            self._report.ended()

    async def _contents(self, pairs: Sequence[Pair]) -> dict[str, Content]:
        """What reading these needs, where they are many of one folder."""
        found: dict[str, Content] = {}
        if len(pairs) < MANY or len({pair.folder for pair in pairs}) > 1:
            return found
        wanted = {pair.name for pair in pairs}
        after: str | None = min(wanted)[:-1]
        with suppress(NoSuchPath, NotAFolder):  # removed meanwhile: each of them will say so
            while after is not None and after < max(wanted):
                page, after = await self._client.list_contents(pairs[0].folder.path, after)
                found.update((one.stat.path, one) for one in page if one.stat.name in wanted)
        return found

    async def _fetch(self, pair: Pair, content: Content | None) -> None:
        stat, overwrite = pair.stat, self._rules.overwrite
        assert stat is not None
        if stat.kind == "link":
            token = download.new_token(self._saves.runtime)
            link = partial(make_link, pair.local, stat.target, token=token, overwrite=overwrite)
            await self._run(partial(link, modified_ns=stat.modified_ns))
        else:
            content = content or await self._client.open_read(stat.path)
            await download.to_path(
                self._saves,
                content,
                pair.local,
                overwrite=overwrite,
                is_twin=True,
                moved=self._report.moved,
                kept=self._report.kept,
            )
        self._has_arrived(pair)

    def _has_arrived(self, pair: Pair) -> None:
        self._arrived[pair.local] = None
        self._sent(pair)

    async def _dress(self, pair: Pair) -> None:
        assert pair.source is not None
        await self._dress_all([Dress(pair.local, pair.source.mode, pair.source.modified_ns)])

    async def _finish(self) -> None:
        """Remove abandoned part files, then set the folders' attributes, the innermost first.

        Part files stay after a failure, because the next run may resume them.
        """
        if not self._rules.dry_run and not self.done.failed:
            for path in self._left:
                await self._run(remove_if_left, path)
        await self._dress_all(self._folders[::-1])

    async def _dress_all(self, wanted: Sequence[Dress]) -> None:
        if wanted:
            for error in await self._run(dress, wanted):
                self._fail(error)

    async def _remove(self, pair: Pair) -> None:
        await self._run(remove, pair.local, pair.inner, self._rules.excludes)

    # Several names of one file

    def _is_twin(self, pair: Pair) -> bool:
        return pair.stat is not None and first_of(pair.stat) is not None

    def _groups(self) -> list[list[Pair]]:
        groups: dict[object, list[Pair]] = {}
        for pair in sorted(self._twins, key=lambda pair: pair.path):
            assert pair.stat is not None
            groups.setdefault((first_of(pair.stat), pair.stat.digest, pair.source), []).append(pair)
        return [*groups.values()]

    async def _keep(self, pair: Pair) -> None:
        if pair.entry is not None and self._is_twin(pair):
            self._arrived[pair.local] = pair.entry.inode
        await super()._keep(pair)

    async def _link(self, pair: Pair, first: Pair) -> bool:
        if first.local not in self._arrived:
            return False
        if pair.entry is not None:
            if pair.entry.inode == self._arrived[first.local]:
                self._kept(pair)
                return True
            if not self._rules.overwrite:
                return False
            await self._back_up(pair)
        token = download.new_token(self._saves.runtime)
        link = partial(make_twin, token=token, overwrite=self._rules.overwrite)
        if not await self._run(link, pair.local, first.local):
            return False
        self._sent(pair)
        return True

    async def _count(self) -> Usage:
        paths = self.sources or [self._top.path]
        found = [await usage(self._client, path) for path in paths]
        return Usage(files=sum(one.files for one in found), bytes=sum(one.bytes for one in found))
