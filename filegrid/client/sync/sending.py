"""Folders of this machine into the grid."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from filegrid.client.attributes import of_local
from filegrid.client.batch_writer import NewFile
from filegrid.client.grid import GridClient
from filegrid.client.partial import is_partial
from filegrid.client.stat import Stat
from filegrid.client.sync.decision import Rules
from filegrid.client.sync.dressing import Dressing, leads_out
from filegrid.client.sync.hard_links import KEY, mark
from filegrid.client.sync.local_folder import Entry, Found, look, scan
from filegrid.client.sync.pairing import Folder, Pair, is_hidden, joined, pair_of
from filegrid.client.sync.transfer import Synced, Transfer
from filegrid.client.walking import Report, Usage, differs, one_file
from filegrid.errors import (
    AlreadyExists,
    GridError,
    NoSuchPath,
    NotAFolder,
    VersionConflict,
)
from filegrid.protocol.wire.values_pb2 import Attributes

LEFT_SECONDS = 86400.0
"""Of a large file that nobody has added to for so long, no upload is going on."""


class Sending(Transfer):
    """One upload of many files.

    :ivar look: what there is at the top, where that is no folder by itself.
    """

    def __init__(
        self, client: GridClient, rules: Rules, report: Report, dressing: Dressing
    ) -> None:
        super().__init__(client, rules, report)
        self.look: Callable[[], Found] | None = None
        self._dressing = dressing
        self._top = Folder("/", Path(), "", is_new=False)
        self._leading_out = 0
        self._left: list[Stat] = []
        self._writer = client.batch_writer(
            replication=rules.replication,
            overwrite=rules.overwrite,
            moved=self._report.moved,
            noted=self._report.noted,
            resumed=self._report.kept,
        )
        self._marks: dict[str, str] = {}
        self._stored: dict[str, Stat] = {}  # of files with several names, the first of them

    @classmethod
    async def begin(cls, client: GridClient, rules: Rules, report: Report) -> Sending:
        dressing = await Dressing.begin(client, report)
        if not dressing.keeps:  # heads that do not know links
            rules = replace(rules, follow=True, dresses=False)
        return cls(client, rules, report, dressing)

    async def make_top(self, source: Path, path: str) -> bool:
        """Make the folder `path`; whether it is a new one."""
        top = await self._run(look, source.resolve())
        if not top.is_folder:
            raise NotAFolder("this is no folder", str(source), advice="a file is sent by 'put'")
        try:
            old = await self._client.stat(path)
        except NoSuchPath:
            if self._rules.dry_run:
                return True
            if self._rules.exact:
                await self._client.mkdir(path.rpartition("/")[0] or "/", parents=True)
            try:
                await self._dressing.make_folder(path, top, parents=False)
            except AlreadyExists:  # somebody else has just made it
                return False
            return True
        if not old.is_folder:
            raise NotAFolder("this is a file, not a folder", path)
        if path != "/" and not self._rules.dry_run:
            await self._dressing.do_folder(top, old)
        return False

    async def run(self, top: Folder) -> Synced:
        self._top = top
        return await super().run(top)

    async def _finish(self) -> None:
        if self._rules.delete and not self._rules.dry_run and not self.done.failed:
            await self._remove_left()
        if self._leading_out and not self._rules.exact:
            text = "links lead out of what was stored; with -L what they lead to is stored"
            self._report.noted(f"{text}: {self._leading_out}")

    def _scan(self, folder: Folder) -> Found:
        if self.look is not None and folder is self._top:
            return self.look()
        rules = self._rules
        return scan(folder.local, folder.inner, follow=rules.follow, excludes=rules.excludes)

    async def _pairs(self, folder: Folder) -> AsyncIterator[list[Pair]]:
        found = await self._run(self._scan, folder)
        for refused in found.left_out:
            self._leave_out(refused)
        unread = found.names_left_out  # which does not say that they are gone
        async for pairs in joined(folder, True, found.entries, self._pages(folder, found.entries)):
            yield [pair for pair in pairs if pair.name not in unread] if unread else pairs

    async def _pages(
        self, folder: Folder, entries: Sequence[Entry]
    ) -> AsyncIterator[tuple[list[Stat], str | None]]:
        """What the grid has there: all, or as much as these have to be compared with."""
        after, last = "", None
        if not self._rules.delete and entries:
            after, last = entries[0].name[:-1], entries[-1].name
        more = not folder.is_new and (self._rules.delete or bool(entries))
        while more:
            page, following = await self._client.list_page(folder.path, after)
            if following is None or (last is not None and following >= last):
                break
            yield self._seen(folder, page), following
            after = following
        yield self._seen(folder, page) if more else [], None

    def _seen(self, folder: Folder, page: Sequence[Stat]) -> list[Stat]:
        seen = [stat for stat in page if not is_hidden(folder, stat, self._rules.excludes)]
        if len(seen) < len(page):
            left_at = self._client.context.runtime.wall_seconds() - LEFT_SECONDS
            self._left += [one for one in page if is_partial(one.name) and one.mtime < left_at]
        return seen

    async def _in_target(self, folder: Folder) -> list[Pair]:
        stats = self._seen(folder, [stat async for stat in self._client.listdir(folder.path)])
        return [pair_of(folder, True, None, stat) for stat in stats]

    def _place(self, pair: Pair) -> str:
        return pair.path

    async def _enter(self, pair: Pair) -> Folder:
        assert pair.entry is not None
        is_new = pair.target is None or pair.target.kind != "folder"
        if not self._rules.dry_run:
            if is_new:
                await self._dressing.make_folder(pair.path, pair.entry, parents=True)
            else:
                assert pair.stat is not None
                await self._dressing.do_folder(pair.entry, pair.stat)
        return pair.as_folder(is_new=is_new)

    async def _send(self, pairs: Sequence[Pair]) -> None:
        files: dict[str, Pair] = {}
        for pair in pairs:
            assert pair.entry is not None
            if pair.entry.link:
                await self._files.add(one_file(partial(self._send_link, pair), self._report))
            else:
                files[pair.path] = pair
        new = [NewFile(one.local, path, one.size, self._mark(path)) for path, one in files.items()]
        await self._writer.write(
            new, self._files, lambda file, outcome: self._written(files[file.path], outcome)
        )

    def _mark(self, path: str) -> Attributes | None:
        mark = self._marks.get(path)
        return Attributes(metadata={KEY: mark}) if mark else None

    def _written(self, pair: Pair, outcome: Stat | GridError) -> None:
        if isinstance(outcome, Stat):
            self._sent(pair)
            if pair.path in self._marks:
                self._stored[pair.path] = outcome
        elif isinstance(outcome, NoSuchPath) and outcome.subject == str(pair.local):
            self._report.noted(f"{pair.local}: it was removed meanwhile")
        else:
            self._report.failed(outcome)
        self._report.ended()

    async def _send_link(self, pair: Pair) -> None:
        assert pair.entry is not None
        if leads_out(pair.path, pair.entry.link, self._top.path):
            self._leading_out += 1
        attributes = of_local(pair.entry.info, pair.entry.link)
        writer = self._client.file_writer(
            pair.path,
            replication=self._rules.replication,
            overwrite=self._rules.overwrite,
            attributes=attributes,
        )
        await writer.from_bytes(b"")
        self._sent(pair)

    async def _dress(self, pair: Pair) -> None:
        assert pair.entry is not None and pair.stat is not None
        await self._dressing.do(pair.entry, pair.stat, self._marks.get(pair.path, ""))

    async def _remove(self, pair: Pair) -> None:
        assert pair.stat is not None
        with suppress(NoSuchPath):  # somebody else was quicker
            await self._remove_all(pair.folder, pair.stat)

    async def _remove_all(self, folder: Folder, stat: Stat) -> bool:
        """Whether nothing is left, as nothing in it is excluded."""
        if not stat.is_folder:
            await self._client.remove(stat.path, if_version=stat.version)
            return True
        if not self._rules.excludes:
            await self._client.remove(stat.path, recursive=True)
            return True
        within = pair_of(folder, True, None, stat).as_folder(is_new=False)
        below = [one async for one in self._client.listdir(stat.path)]
        seen = self._seen(within, below)
        gone = [await self._remove_all(within, one) for one in seen]
        if len(seen) < len(below) or not all(gone):
            return False
        await self._client.remove(stat.path)
        return True

    async def _remove_left(self) -> None:
        for stat in self._left:
            with suppress(NoSuchPath, VersionConflict):  # somebody goes on with it after all
                await self._client.remove(stat.path, now=True, if_version=stat.version)

    # Several names of one file

    def _is_twin(self, pair: Pair) -> bool:
        assert pair.entry is not None
        return pair.entry.is_file and pair.entry.info.st_nlink > 1 and self._dressing.keeps

    def _groups(self) -> list[list[Pair]]:
        groups: dict[tuple[int, int], list[Pair]] = {}
        for pair in sorted(self._twins, key=lambda pair: pair.path):
            assert pair.entry is not None
            groups.setdefault(pair.entry.inode, []).append(pair)
        for group in groups.values():
            if len(group) > 1:
                self._marks.update((one.path, mark(one.path, group[0].path)) for one in group)
        return [*groups.values()]

    def _is_dressed(self, pair: Pair) -> bool:
        assert pair.stat is not None
        wanted = self._marks.get(pair.path, "")
        return super()._is_dressed(pair) and pair.stat.metadata.get(KEY, "") == wanted

    async def _keep(self, pair: Pair) -> None:
        if pair.path in self._marks and pair.stat is not None:
            self._stored[pair.path] = pair.stat
        await super()._keep(pair)

    async def _link(self, pair: Pair, first: Pair) -> bool:
        stored, old = self._stored.get(first.path), pair.stat
        if stored is None:
            return False
        has_replication = self._rules.replication in (None, old.replication if old else 0)
        if old is not None and has_replication and same_bytes(old, stored):
            self._kept(pair)
            await self._dress(pair)
        elif old is not None and not self._rules.overwrite:
            raise differs(pair.path)
        else:
            await self._back_up(pair)
            await self._client.copy(
                stored.path,
                pair.path,
                overwrite=self._rules.overwrite,
                replication=self._rules.replication,
                metadata={KEY: self._marks[pair.path]},
            )
            self._sent(pair)
        return True

    async def _count(self) -> Usage:
        total = Usage()
        folders = [self._top]
        while folders:
            folder = folders.pop()
            with suppress(GridError):
                for entry in (await self._run(self._scan, folder)).entries:
                    if entry.is_folder:
                        inner = f"{folder.inner}{entry.name}/"
                        folders.append(Folder("", entry.path, inner, is_new=False))
                    elif entry.looks.kind != "other":
                        total.files += 1
                        total.bytes += entry.looks.size
        return total


def same_bytes(stat: Stat, other: Stat) -> bool:
    return (stat.kind, stat.size, stat.digest) == (other.kind, other.size, other.digest)
