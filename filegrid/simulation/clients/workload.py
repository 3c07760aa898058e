"""The main workload: clients that verify the grid against the writes it has acknowledged.

Each client has a private folder, so it knows what that folder must contain.
"""

from __future__ import annotations

from filegrid.errors import NoSuchPath
from filegrid.simulation.clients.actor import Act
from filegrid.simulation.clients.edits import Edit, edit, edited
from filegrid.simulation.clients.shared_files import SharedFileClient, SharedFiles
from filegrid.simulation.clients.shared_folders import SharedTrees
from filegrid.simulation.violation import (
    DURABILITY_INVARIANT,
    ERRORS_INVARIANT,
    INTEGRITY_INVARIANT,
    InvariantViolation,
)
from filegrid.simulation.world import World

MAX_FILES = 30
"""The maximum number of entries in one client's folder."""

SMALL_BYTES = (0, 50, 3000, 40_000)
LARGE_BYTES = 300_000
"""The size of a file that spans two chunks."""

APPENDS = 4

APPENDED_BYTES = (*SMALL_BYTES, 100_000, 150_000)
"""The sizes of appends. Files soon grow long enough for appends to create extents."""

EDIT_GAPS_BYTES = (0, 0, 100, 300_000)
"""How far past the end of a file an edit may start."""

MAX_JOINED_BYTES = 1_000_000
"""The size limit for concatenated files, which may themselves be concatenated again."""


class WorkloadClient(SharedFileClient):
    """A client that works on private files as well as on the shared files and folders.

    :ivar contents: the possible contents of each private file, or None for a folder.
    :ivar absent: paths that are known not to exist.
    :ivar maybe: paths whose existence is unknown.
    """

    def __init__(self, world: World, name: str, shared: SharedFiles, trees: SharedTrees) -> None:
        super().__init__(world, name, shared, trees)
        self.contents: dict[str, set[bytes] | None] = {}
        self.absent: set[str] = set()
        self.maybe: set[str] = set()
        self._acts: list[Act] = [
            *(self._create, self._create, self._replace, self._rename, self._remove, self._make),
            *(self._append, self._read, self._read, self._list),
            *(self._shared_write, self._shared_write, self._shared_read, self._shared_read),
            *(self._shared_append, self._shared_hold, self._shared_remove),
            *(self._use_shared_tree, self._use_shared_tree, self._use_shared_tree),
        ]
        if world.scenario.has_copies:
            self._acts += [self._copy, self._join]
        if world.scenario.has_edits:
            self._acts += [self._edit, self._edit, self._shared_edit]

    def choose(self) -> Act:
        act = self._random.choice(self._acts)
        adds = act in (self._create, self._make, self._copy, self._join)
        if adds and len(self.contents) >= MAX_FILES:
            return self._remove
        return act

    def _new_path(self) -> str:
        self._count += 1
        return f"{self.folder}/{self._count}"

    def _some_content(self) -> bytes:
        length = self._random.choice(SMALL_BYTES)
        chance = self._random.random()
        if chance < 0.03:
            length = LARGE_BYTES
        elif chance < 0.08 and self._world.scenario.has_copies:  # a whole chunk, for joins
            length = self._world.grid.grid_settings.chunk_bytes
        return self._new_content(length)

    def _some_file(self) -> str | None:
        files = [path for path, contents in self.contents.items() if contents is not None]
        return self._random.choice(files) if files else None

    async def _make(self) -> None:
        path = self._new_path()
        self._note(path, await self._done(f"mkdir {path}", self._mkdir(path)), None)

    async def _create(self) -> None:
        path, content = self._new_path(), self._some_content()
        writing = self._note_version(self.client.write_bytes(path, content))
        self._note(path, await self._done(f"create {path} {len(content)}", writing), {content})

    def _note(self, path: str, done: bool | None, contents: set[bytes] | None) -> None:
        if done:
            self.contents[path] = contents
        else:
            (self.maybe if done is None else self.absent).add(path)

    async def _replace(self) -> None:
        path = self._some_file()
        if path is None:
            return
        content = self._some_content()
        writing = self._note_version(self.client.write_bytes(path, content, overwrite=True))
        done = await self._done(f"replace {path} {len(content)}", writing)
        contents = self.contents[path]
        assert contents is not None
        if done:
            # An earlier write with an unknown outcome may still be applied after this one.
            self.contents[path] = {content} if len(contents) == 1 else contents | {content}
        elif done is None:
            self.contents[path] = contents | {content}

    async def _append(self) -> None:
        """Append to one file several times in a row, as to a log, to test appends that follow data
        which an earlier append stored.
        """
        path = self._some_file()
        for _ in range(APPENDS):
            if path is None or not await self._append_to(path):
                return

    async def _append_to(self, path: str) -> bool:
        """Append unique data to a file, so that a duplicated append is detectable. Return whether
        the file's contents are still known exactly, which further appends require.
        """
        contents = self.contents[path]
        if contents is None or len(contents) != 1:
            return False
        [content] = contents
        tail = self._new_content(self._random.choice(APPENDED_BYTES))
        appending = self._note_version(self.client.append(path, tail))
        done = await self._done(f"append {path} {len(tail)}", appending)
        if done is not False:
            self.contents[path] = {content + tail} if done else {content, content + tail}
        return bool(done)

    async def _edit(self) -> None:
        """Edit a file at a few offsets, which may also shorten or extend it."""
        path = self._some_file()
        contents = self.contents[path] if path is not None else None
        if path is None or contents is None or len(contents) != 1:
            return
        [content] = contents
        edits = [self._some_edit(len(content)) for _ in range(self._random.choice((1, 1, 2, 4)))]
        editing, new = edit(self.client, path, lambda _: edits), edited(content, edits)
        done = await self._done(
            f"edit {path} at {[one.offset for one in edits]}",
            # An edit that changes nothing may not create a new version.
            self._note_version(editing) if new != content else editing,
        )
        if done is not False:
            self.contents[path] = {new} if done else {content, new}

    def _some_edit(self, length: int) -> Edit:
        offset = self._random.randint(0, length + self._random.choice(EDIT_GAPS_BYTES))
        data = self._new_content(self._random.choice(SMALL_BYTES))
        return Edit(offset, data if self._random.random() < 0.8 else b"")

    async def _copy(self) -> None:
        """Copy a file. The copy must keep its contents whatever happens to the source."""
        source, target = self._some_file(), self._new_path()
        if source is not None:
            contents = set(self.contents[source] or ())
            done = await self._done(f"copy {source} {target}", self.client.copy(source, target))
            self._note(target, done, contents)

    async def _join(self) -> None:
        """Concatenate two files. Depending on their lengths, the result either reuses their chunks
        or gets new ones.
        """
        sources = [path for path in (self._some_file(), self._some_file()) if path is not None]
        contents = [self.contents[path] or set() for path in sources]
        if len(sources) < 2 or any(len(one) > 1 for one in contents):
            return
        whole = b"".join(one for [one] in contents)
        if len(whole) <= MAX_JOINED_BYTES:
            target = self._new_path()
            joining = self.client.join(sources, target)
            done = await self._done(f"join {' '.join(sources)} {target}", joining)
            self._note(target, done, {whole})

    async def _rename(self) -> None:
        """Rename a private file. This detects a retried rename that is applied twice, because the
        second one would fail with a missing source.
        """
        source = self._some_file()
        if source is None or len(self.contents[source] or ()) != 1:
            return
        target = self._new_path()
        done = await self._done(f"rename {source} {target}", self.client.rename(source, target))
        if done is False:
            self.absent.add(target)
            return
        contents = self.contents.pop(source)
        if done:
            self.absent.add(source)
            self.contents[target] = contents
        else:
            self.maybe |= {source, target}

    async def _remove(self) -> None:
        sure = [path for path, contents in self.contents.items() if len(contents or "1") == 1]
        if len(sure) < 4:
            return
        path = self._random.choice(sure)
        done = await self._done(f"remove {path}", self.client.remove(path))
        if done is not False:
            del self.contents[path]
            (self.absent if done else self.maybe).add(path)

    async def _read(self) -> None:
        path = self._some_file()
        if path is not None:
            await self._read_file(path, whole=self._random.random() < 0.5)

    async def _read_file(self, path: str, *, whole: bool) -> bool:
        contents = self.contents[path]
        assert contents is not None
        least = min(len(one) for one in contents)
        whole = whole or not least
        offset = 0 if whole else self._random.randrange(least)
        length = None if whole else self._random.randrange(1, least - offset + 1)
        try:
            data = await self._ask(f"read {path}", self.client.read_bytes(path, offset, length))
        except NoSuchPath:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{path} was acknowledged and is gone"
            ) from None
        if data is None:
            return False
        end = None if length is None else offset + length
        if data not in [one[offset:end] for one in contents]:
            raise InvariantViolation(
                INTEGRITY_INVARIANT, f"{path} differs from its acknowledged contents"
            )
        return True

    async def _list(self) -> None:
        await self._list_folder()

    async def _list_folder(self) -> bool:
        try:
            listed = await self._ask("list", self._names())
        except NoSuchPath:
            raise InvariantViolation(DURABILITY_INVARIANT, f"{self.folder} is gone") from None
        if listed is None:
            return False
        if missing := self.contents.keys() - listed:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{sorted(missing)} were acknowledged but are missing"
            )
        if back := listed & (self.absent - self.maybe):
            raise InvariantViolation(
                DURABILITY_INVARIANT,
                f"{sorted(back)} exist although they were removed or their creation failed",
            )
        if strange := listed - self.contents.keys() - self.maybe:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{sorted(strange)} exist but were never created"
            )
        return True

    async def _names(self) -> set[str]:
        return {stat.path async for stat in self.client.listdir(self.folder)}

    # Final check.

    async def check(self) -> None:
        """Verify that acknowledged changes are intact and rejected ones are absent.

        :raises InvariantViolation: if they are not, or if the grid does not answer.
        """
        if self.contents and not await self._list_folder():
            raise InvariantViolation(
                ERRORS_INVARIANT, f"cannot list {self.folder} after all faults were cleared"
            )
        for path, contents in self.contents.items():
            if contents is not None and not await self._read_file(path, whole=True):
                raise InvariantViolation(
                    ERRORS_INVARIANT, f"cannot read {path} after all faults were cleared"
                )
        await super().check()
