"""A workload in which all clients write, read, edit and remove the same files concurrently.

:mod:`filegrid.simulation.checkers.linearizable` checks the recorded histories at the end.
"""

from __future__ import annotations

import random
from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.errors import AlreadyExists, ContentCollected, NoSuchPath, VersionConflict
from filegrid.simulation.clients.edits import Edit, edit
from filegrid.simulation.clients.shared_folders import SharedFolderClient, SharedTrees
from filegrid.simulation.linearizability import UNKNOWN, Kind, Operation
from filegrid.simulation.violation import InvariantViolation
from filegrid.simulation.world import World

SHARED_FILES = 3
MAX_SHARED_OPERATIONS = 40
"""The number of operations after which a new shared file is used. Long histories are slow to
check.
"""

CONFLICT_ERRORS = (VersionConflict, AlreadyExists, ContentCollected)
"""The errors with which an append or edit fails if another client changed the file first."""

HELD_SECONDS = (0.05, 0.5, 3.0)
"""The times for which a file may be held open before it is read."""


def parts(value: str) -> list[str]:
    """Split the contents of a shared file into the values of the individual writes."""
    return [f"{part};" for part in value.split(";")[:-1]]


class SharedFiles:
    """The operation histories, kept for the linearizability check, of the files that all simulated
    clients change concurrently.

    :ivar histories: the operations on each file, keyed by path.
    """

    def __init__(self) -> None:
        self.histories: dict[str, list[Operation]] = {}
        self._generations = [0] * SHARED_FILES

    def choose(self, rng: random.Random) -> str:
        """Return the path of a random shared file that is in use."""
        number = rng.randrange(SHARED_FILES)
        path = f"/shared-{number}.{self._generations[number]}"
        if len(self.histories.setdefault(path, [])) >= MAX_SHARED_OPERATIONS:
            self._generations[number] += 1
            path = f"/shared-{number}.{self._generations[number]}"
            self.histories[path] = []
        return path


class SharedFileClient(SharedFolderClient):
    """A simulated client that works on files which all clients change concurrently, and records its
    operations for the linearizability check.
    """

    def __init__(self, world: World, name: str, shared: SharedFiles, trees: SharedTrees) -> None:
        super().__init__(world, name, trees)
        self._shared = shared

    async def _shared_write(self) -> None:
        path = self._shared.choose(self._random)
        value = self._new_value()
        writing = self._note_version(self.client.write_bytes(path, value.encode(), overwrite=True))
        await self._shared_change(path, f"write {path} {value}", Kind.WRITE, writing, value)

    async def _shared_append(self) -> None:
        path = self._shared.choose(self._random)
        value = self._new_value()
        appending = self._note_version(self.client.append(path, value.encode()))
        try:
            await self._shared_change(path, f"append {path} {value}", Kind.APPEND, appending, value)
        except InvariantViolation as broken:
            if not isinstance(broken.__cause__, CONFLICT_ERRORS):
                raise

    async def _shared_edit(self) -> None:
        """Read a shared file and insert a unique value, as a compare-and-swap that fails if another
        client has changed the file since the read.
        """
        path, value = self._shared.choose(self._random), self._new_value()
        began, texts = self._world.seconds, ["", ""]

        def put_in(content: bytes) -> list[Edit]:
            before = content.decode()
            places = [0, *(place + 1 for place, one in enumerate(before) if one == ";")]
            place = self._random.choice(places)
            texts[:] = before, before[:place] + value + before[place:]
            return [Edit(place, (value + before[place:]).encode())]

        try:
            editing = self._note_version(edit(self.client, path, put_in))
            done = await self._done(f"edit {path} {value}", editing)
        except InvariantViolation as broken:
            if not isinstance(broken.__cause__, (*CONFLICT_ERRORS, NoSuchPath)):
                raise
            return
        if done is not False:
            before, after = texts
            ended = self._world.seconds if done else UNKNOWN
            self._record(path, began, kind=Kind.CHANGE, value=after, ended=ended, before=before)

    async def _shared_remove(self) -> None:
        path = self._shared.choose(self._random)
        began = self._world.seconds
        try:
            removing = self.client.remove(path)
            await self._shared_change(path, f"remove {path}", Kind.WRITE, removing, None)
        except InvariantViolation as broken:
            if not isinstance(broken.__cause__, NoSuchPath):
                raise
            self._record(path, began, kind=Kind.READ, value=None)

    async def _shared_change(
        self,
        path: str,
        what: str,
        kind: Kind,
        change: Coroutine[Deferred[Any], Any, object],
        value: str | None,
    ) -> None:
        began = self._world.seconds
        done = await self._done(what, change)
        if done is not False:
            ended = self._world.seconds if done else UNKNOWN
            self._record(path, began, kind=kind, value=value, ended=ended)

    async def _shared_read(self) -> None:
        path = self._shared.choose(self._random)
        began = self._world.seconds
        value: str | None = None
        try:
            data = await self._ask(f"read {path}", self.client.read_bytes(path))
            if data is None:
                return
            value = data.decode()
        except NoSuchPath:
            pass
        self._world.trace.note(f"{self.name} read {path}: {value}")
        self._record(path, began, kind=Kind.READ, value=value)

    async def _shared_hold(self) -> None:
        """Open a file and read it later. The read must return the version that was opened (R19)."""
        path = self._shared.choose(self._random)
        began = self._world.seconds
        try:
            content = await self._ask(f"open {path}", self.client.open_read(path))
        except NoSuchPath:
            self._record(path, began, kind=Kind.READ, value=None)
            return
        ended = self._world.seconds
        if content is None:
            return
        await self._rest(self._random.choice(HELD_SECONDS))
        data = await self._ask(f"read {path} as it was", content.pread(0, content.stat.size))
        if data is not None:
            value = data.decode()
            self._world.trace.note(f"{self.name} read {path} as it was at {ended:.4f}: {value}")
            self._record(path, began, kind=Kind.READ, value=value, ended=ended)

    def _new_value(self) -> str:
        """Return a value that no client has written before."""
        self._count += 1
        return f"{self.name}:{self._count};"

    def _record(
        self,
        path: str,
        began: float,
        *,
        kind: Kind,
        value: str | None,
        ended: float | None = None,
        before: str | None = None,
    ) -> None:
        """Add an operation to the file's history. `ended` defaults to the current time."""
        self._shared.histories[path].append(
            Operation(
                client=self.name,
                began=began,
                ended=self._world.seconds if ended is None else ended,
                kind=kind,
                value=value,
                before=before,
            )
        )
