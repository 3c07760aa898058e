"""What transfers of whole folders do, whichever way they go.

Both sides are listed folder by folder and compared by name; only what differs is moved. What the
source does not have is removed at the very end, and only if all before it went well: a folder that
could not be read looks as if it were empty.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.batch_writer import read_groups
from filegrid.client.comparing import is_same
from filegrid.client.grid import GridClient
from filegrid.client.local_source import read_small
from filegrid.client.sync.decision import Rules, Step, decide, is_newer
from filegrid.client.sync.pairing import Folder, Pair
from filegrid.client.walking import (
    FILES_IN_FLIGHT,
    FOLDERS_IN_FLIGHT,
    Report,
    Usage,
    counting,
    differs,
    one_file,
    visit_all,
)
from filegrid.client.window import Window
from filegrid.errors import GridError, IsAFolder, Unavailable

IS_MOUNTED = "is its disk mounted? To empty the target, remove what is in it"

SYSTEM_NAMES = frozenset(
    {"lost+found", ".DS_Store", ".Trashes", ".fseventsd", ".Spotlight-V100", ".snapshot", ".zfs"}
    | {"$RECYCLE.BIN", "System Volume Information"}
)
"""Entries that an operating system creates on a blank disk. A source with only these is empty."""


@dataclass(slots=True)
class Synced:
    """What a transfer did, or would do.

    :ivar sent: files and links that were moved; `sent_bytes` of them, but not what was there
        already, or under another name.
    :ivar unchanged: those that were there already.
    :ivar updated: of these, how many got other permissions or another time; also folders that got
        other permissions.
    :ivar deleted: what was removed; a folder with all that was in it is one.
    :ivar left_out: what cannot be on the other side.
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


class Transfer(ABC):
    """One transfer of many files.

    :ivar done: so far.
    :ivar source: as errors name it.
    """

    def __init__(self, client: GridClient, rules: Rules, report: Report) -> None:
        self.done = Synced()
        self.source = ""
        self._client = client
        self._run = client.context.runtime.threads.run
        self._rules = rules
        self._told = report
        self._report = replace(
            report, moved=self._move, failed=self._fail, left_out=self._leave_out
        )
        self._files = Window(FILES_IN_FLIGHT)
        self._is_empty = True
        self._extras: list[Pair] = []
        self._blocked: list[Pair] = []
        self._twins: list[Pair] = []

    async def run(self, top: Folder) -> Synced:
        """Move all that is in a folder.

        :raises Unavailable: where the grid cannot be reached any more.
        :raises GridError: where the source is empty, and all of the target would be removed.
        """
        async with counting(self._report, self._count):
            async with self._files:
                await visit_all([top], self._visit)
            if self._twins:
                await self._bring_twins()
            if self._rules.delete:
                await self._clear()
            await self._finish()
        return self.done

    # What each way does by itself

    @abstractmethod
    def _pairs(self, folder: Folder) -> AsyncIterator[list[Pair]]:
        """What is in a folder on either side, but for what is excluded."""

    @abstractmethod
    async def _in_target(self, folder: Folder) -> list[Pair]:
        """List a folder that only the target has, without the excluded entries."""

    @abstractmethod
    def _place(self, pair: Pair) -> str:
        """How errors name where it goes to."""

    @abstractmethod
    async def _enter(self, pair: Pair) -> Folder:
        """Make a folder, where there is none."""

    @abstractmethod
    async def _send(self, pairs: Sequence[Pair]) -> None:
        """Begin to move files and links."""

    @abstractmethod
    async def _dress(self, pair: Pair) -> None:
        """Give what is there the permissions and time of its source."""

    @abstractmethod
    async def _remove(self, pair: Pair) -> None:
        """Take away what is there, but for what is excluded."""

    @abstractmethod
    def _is_twin(self, pair: Pair) -> bool:
        """Whether the source may have other names."""

    @abstractmethod
    def _groups(self) -> list[list[Pair]]:
        """Those of `_twins`, the names of each file by themselves and in order."""

    @abstractmethod
    async def _link(self, pair: Pair, first: Pair) -> bool:
        """Make it another name of `first`; false where it has to be moved by itself."""

    @abstractmethod
    async def _count(self) -> Usage:
        """What the source holds."""

    @abstractmethod
    async def _finish(self) -> None:
        """All is there."""

    # What both do

    async def _visit(self, folder: Folder, below: list[Folder]) -> None:
        try:
            async for pairs in self._pairs(folder):
                await self._take(pairs, below)
        except Unavailable:
            raise
        except GridError as error:  # as where somebody removed it meanwhile
            self._fail(error)

    async def _take(self, pairs: Sequence[Pair], below: list[Folder]) -> None:
        folders: list[Pair] = []
        files: list[Pair] = []
        for pair in pairs:
            if pair.source is None:
                if self._rules.delete and not self._holds_backups(pair):
                    self._extras.append(pair)
                continue
            if pair.inner.partition("/")[0] not in SYSTEM_NAMES:
                self._is_empty = False
            if pair.source.kind == "folder":
                folders.append(pair)
            elif pair.source.kind == "other":
                self._leave_out(GridError("a socket, pipe or device was left out", str(pair.local)))
            elif self._rules.update and is_newer(pair.target, pair.source):
                self._skip(pair)
            else:
                self._report.expected(pair.source.size)
                (self._twins if self._is_twin(pair) else files).append(pair)
        if folders:
            below += await self._enter_all(folders)
        await self._sort(files)

    def _holds_backups(self, pair: Pair) -> bool:
        backups = self._rules.backups
        return backups is not None and backups.inner.startswith(f"{pair.inner}/")

    def _skip(self, pair: Pair) -> None:
        self.done.skipped_newer += 1
        self._report.did("skip", pair.inner)
        self._report.expected(pair.size)
        self._report.kept(pair.size)
        self._report.ended()

    async def _enter_all(self, pairs: Sequence[Pair]) -> list[Folder]:
        """Those that can be gone on with."""
        entered: dict[str, Folder] = {}

        async def enter(pair: Pair) -> None:
            is_blocked = pair.target is not None and pair.target.kind != "folder"
            if is_blocked and self._rules.exact:
                if not self._rules.dry_run:
                    await self._back_up(pair)
                    await self._remove(pair)
                pair = pair._replace(target=None)
            entered[pair.name] = await self._enter(pair)
            source, target = pair.source, pair.target
            if self._rules.dresses and source and target and source.mode not in (None, target.mode):
                self.done.updated += 1
                self._report.did("update", f"{pair.inner}/")

        async with Window(FOLDERS_IN_FLIGHT) as window:
            for pair in pairs:
                await window.add(self._safely(partial(enter, pair)))
        return [entered[pair.name] for pair in pairs if pair.name in entered]

    async def _sort(self, pairs: Sequence[Pair]) -> None:
        """Do with files and links what their looks, or their bytes, say."""
        send, compare = [], []
        for pair in pairs:
            assert pair.source is not None
            step = decide(pair.source, pair.target, self._rules)
            if step is Step.KEEP:
                await self._keep(pair)
            elif step is Step.SEND:
                send.append(pair)
            elif step is Step.COMPARE:
                compare.append(pair)
            elif step is Step.CLEAR and self._rules.delete:
                self._blocked.append(pair)
            elif step is Step.CLEAR:
                self._refuse(
                    IsAFolder("a folder is in the way", self._place(pair), advice="move it away")
                )
            else:
                self._refuse(differs(self._place(pair)))
        await self._bring(send)
        for batch in read_groups(compare, lambda pair: pair.size):
            await self._bring(await self._others(batch))

    async def _others(self, pairs: Sequence[Pair]) -> list[Pair]:
        """Those whose bytes are not the same, and are to be replaced."""
        others = []
        contents = await self._run(read_small, [pair.local for pair in pairs])
        for pair, content in zip(pairs, contents, strict=True):
            assert pair.stat is not None
            try:
                if isinstance(content, GridError):
                    raise content
                local = pair.local if content is None else content.data
                if await is_same(self._client.context.runtime, local, pair.stat):
                    await self._keep(pair)
                elif self._rules.overwrite:
                    others.append(pair)
                else:
                    raise differs(self._place(pair))
            except GridError as error:
                self._refuse(error)
        return others

    async def _keep(self, pair: Pair) -> None:
        if self._kept(pair) or self._rules.dry_run:
            self._report.ended()
        else:
            await self._files.add(one_file(partial(self._dress, pair), self._report))

    def _kept(self, pair: Pair) -> bool:
        """Note that it is there; whether it looks as it should, too."""
        self.done.unchanged += 1
        self._report.kept(pair.size)
        is_dressed = self._is_dressed(pair)
        if not is_dressed:
            self.done.updated += 1
            self._report.did("update", pair.inner)
        return is_dressed

    def _is_dressed(self, pair: Pair) -> bool:
        """Whether what is there has the permissions and time that it should have."""
        source, target = pair.source, pair.target
        if not self._rules.dresses or source is None or target is None:
            return True
        return source.mode in (None, target.mode) and (
            source.modified_ns in (None, target.modified_ns)
        )

    async def _bring(self, pairs: Sequence[Pair]) -> None:
        if not self._rules.dry_run:
            await self._send(await self._backed_up(pairs))
            return
        for pair in pairs:
            self.done.sent_bytes += pair.size
            self._sent(pair)
            self._report.ended()

    def _sent(self, pair: Pair) -> None:
        self.done.sent += 1
        self._report.did("send", pair.inner)
        if self._rules.exact and is_newer(pair.target, pair.source):
            self.done.replaced_newer += 1
            verb = "would replace" if self._rules.dry_run else "replaced"
            self._report.noted(
                f"{verb} {self._place(pair)} with an older file; --update skips newer files"
            )

    async def _back_up(self, pair: Pair) -> None:
        """Copy the target's file or link to the backup folder, if there is one."""
        backups = self._rules.backups
        if backups is not None and pair.target is not None and pair.target.kind in ("file", "link"):
            await backups.save(pair)

    async def _backed_up(self, pairs: Sequence[Pair]) -> Sequence[Pair]:
        """Back up the targets of `pairs`, and return the pairs that are now safe to replace."""
        if self._rules.backups is None:
            return pairs
        saved: set[str] = set()

        async def save(pair: Pair) -> None:
            await self._back_up(pair)
            saved.add(pair.inner)

        async with Window(FILES_IN_FLIGHT) as window:
            for pair in pairs:
                await window.add(self._safely(partial(save, pair)))
        for _ in range(len(pairs) - len(saved)):
            self._report.ended()
        return [pair for pair in pairs if pair.inner in saved]

    async def _bring_twins(self) -> None:
        """Files with several names: each is moved once."""
        groups = self._groups()
        if self._rules.dry_run:
            await self._sort(self._twins)
            return
        async with self._new_window():
            await self._sort([group[0] for group in groups])
        alone: list[Pair] = []

        async def link(pair: Pair, first: Pair) -> None:
            if await self._link(pair, first):
                self._report.ended()
            else:
                alone.append(pair)

        async with self._new_window() as window:
            for first, *others in groups:
                for pair in others:
                    await window.add(self._safely(partial(link, pair, first)))
        async with self._new_window():
            await self._sort(alone)

    def _new_window(self) -> Window:
        self._files = Window(FILES_IN_FLIGHT)
        return self._files

    async def _clear(self) -> None:
        """Remove what the source does not have, and folders that are in the way of its files.

        :raises GridError: where the source has nothing at all.
        """
        if self._is_empty and self._extras:
            what = "this source is empty, and nothing was deleted"
            raise GridError(what, self.source, advice=IS_MOUNTED)
        if self.done.failed:
            self._report.noted("nothing was deleted, as not all went well before")
            return
        removed: set[str] = set()

        async def remove(pair: Pair) -> None:
            if not self._rules.dry_run:
                if self._rules.backups is not None:
                    for one in await self._subtree(pair):
                        await self._back_up(one)
                await self._remove(pair)
            removed.add(pair.inner)
            self.done.deleted += 1
            self._report.did("delete", pair.inner)

        async with self._new_window() as window:
            for pair in await self._within_max_delete([*self._extras, *self._blocked]):
                await window.add(self._safely(partial(remove, pair)))
        unblocked = [pair._replace(target=None) for pair in self._blocked if pair.inner in removed]
        async with self._new_window():
            await self._bring(unblocked)

    async def _within_max_delete(self, pairs: list[Pair]) -> list[Pair]:
        """Return the pairs that may be deleted, and report the others as one failure.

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
            self._fail(GridError(what, advice="check the source, or raise the limit"))
        return allowed

    async def _subtree(self, top: Pair) -> list[Pair]:
        """Return `top` and everything that deleting it would remove from the target."""
        found = [top]
        for pair in found:  # grows as folders are listed
            if pair.target is not None and pair.target.kind == "folder":
                found += await self._in_target(pair.as_folder(is_new=False))
        return found

    # What is told

    async def _safely(self, work: Callable[[], Coroutine[Deferred[Any], Any, None]]) -> None:
        """What is wrong with one is told, and the others go on."""
        try:
            await work()
        except Unavailable:
            raise
        except GridError as error:
            self._fail(error)

    def _move(self, size: int) -> None:
        self.done.sent_bytes += size
        self._told.moved(size)

    def _refuse(self, error: GridError) -> None:
        """Of a file that was expected."""
        self._fail(error)
        self._report.ended()

    def _fail(self, error: GridError) -> None:
        self.done.failed += 1
        self._told.failed(error)

    def _leave_out(self, error: GridError) -> None:
        self.done.left_out += 1
        self._told.leave_out(error)
