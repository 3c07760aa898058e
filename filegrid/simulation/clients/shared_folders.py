"""A workload in which all clients create, copy, rename, remove and read the same few paths.

:mod:`filegrid.simulation.checkers.linearizable` checks the recorded histories at the end.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterator
from typing import Any

from filegrid.client.rpc.feature_gates import heads_support
from filegrid.errors import (
    AlreadyExists,
    ContentCollected,
    FolderNotEmpty,
    GridError,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    OutcomeUnknown,
)
from filegrid.levels import Level
from filegrid.simulation.clients.actor import NOT_APPLIED_ERRORS, Actor
from filegrid.simulation.clients.tree_model import PathComponents
from filegrid.simulation.linearizability import UNKNOWN, Call
from filegrid.simulation.violation import ERRORS_INVARIANT, InvariantViolation
from filegrid.simulation.world import World

MAX_CALLS = 40
"""The number of calls after which a new shared tree is used. Long histories are slow to check."""

BURSTS = (1, 1, 2, 4)
"""The numbers of back-to-back calls. Bursts make calls of different clients overlap."""

VERBS = ("make", "make", "write", "write", "rename", "rename", "remove", "read", "names_in")

REFUSALS = (AlreadyExists, FolderNotEmpty, InvalidRequest, IsAFolder, NoSuchPath, NotAFolder)
"""The errors that other clients' changes can legitimately cause."""


class SharedTrees:
    """The operation histories, kept for the linearizability check, of the top-level folders that
    all simulated clients change concurrently.
    """

    def __init__(self) -> None:
        self.histories: dict[str, list[Call]] = {}
        self._checked: set[str] = set()

    def unchecked_folders(self) -> Iterator[str]:
        """Yield the shared top-level folders that no client has yet listed for the final check, and
        mark each as taken.
        """
        for top in self.histories:
            if top not in self._checked:
                self._checked.add(top)
                yield top

    def now(self) -> str:
        """Return the name of the shared top-level folder that clients currently work in. A new one
        is started after ``MAX_CALLS`` operations.
        """
        top = next(reversed(self.histories), "")
        if not top or len(self.histories[top]) >= MAX_CALLS:
            top = f"tree-{len(self.histories)}"
            self.histories[top] = []
        return top


class SharedFolderClient(Actor):
    """A simulated client that works in folders which all clients change concurrently, and records
    its operations for the linearizability check.
    """

    def __init__(self, world: World, name: str, trees: SharedTrees) -> None:
        super().__init__(world, name)
        self._trees = trees

    async def _use_shared_tree(self) -> None:
        for _ in range(self._random.choice(BURSTS)):
            await self._act(self._trees.now())

    async def _act(self, top: str) -> None:
        path, flag = self._some_path(top), self._random.random() < 0.5
        copies = self._world.scenario.has_copies
        verb = self._random.choice((*VERBS, "copy") if copies else VERBS)
        client, text = self.client, _text(path)
        if verb == "make":
            await self._call(verb, (path, flag), client.mkdir(text, parents=flag))
        elif verb == "write":
            self._count += 1
            value = f"{self.name}:{self._count}"
            writing = client.write_bytes(text, value.encode(), overwrite=flag)
            await self._call(verb, (path, value, flag), self._note_version(writing))
        elif verb == "copy":
            target = self._some_path(top)
            if await self._supports_atomic_copy():
                copying = client.copy(text, _text(target), overwrite=flag)
                await self._call(verb, (path, target, flag), self._note_version(copying))
        elif verb == "rename":
            target = self._some_path(top)
            renaming = client.rename(text, _text(target), overwrite=flag)
            await self._call(verb, (path, target, flag), renaming)
        elif verb == "remove":
            await self._call(verb, (path, flag), client.remove(text, recursive=flag))
        elif verb == "read":
            await self._call(verb, (path,), self._content_of(text))
        else:
            await self._call(verb, (path,), self._names_in(text))

    async def _supports_atomic_copy(self) -> bool:
        """Return whether all heads support atomic copies. Otherwise a client copies a file by
        reading and rewriting it.
        """
        try:
            return await heads_support(self.client.access.session, Level.RIGHTS)
        except NOT_APPLIED_ERRORS:
            return False

    def _some_path(self, top: str) -> PathComponents:
        """Return a random path in a small tree. The top-level folder itself is never chosen."""
        return top, *self._random.choices("ab", k=self._random.choice((1, 1, 2, 3)))

    async def _content_of(self, path: str) -> str:
        return (await self.client.read_bytes(path)).decode()

    async def _names_in(self, path: str) -> tuple[str, ...]:
        return tuple([stat.name async for stat in self.client.listdir(path)])

    async def _call(
        self, verb: str, arguments: tuple[Any, ...], work: Awaitable[object]
    ) -> Call | None:
        """Await a namespace operation and add it to its shared folder's history. Return the record,
        or None if the grid could not serve the operation.
        """
        began, ended = self._world.seconds, UNKNOWN
        outcome: object = None
        try:
            answer = await work
        except OutcomeUnknown as error:
            self._check_availability(verb, began, error)
            self.unknown += 1
        except (*NOT_APPLIED_ERRORS, ContentCollected) as error:
            self._refused(verb, began, error)
            return None
        except REFUSALS as error:
            outcome, ended = type(error), self._world.seconds
        except GridError as error:
            raise self._unexpected_error(f"{verb} {arguments}", error) from error
        else:
            ended = self._world.seconds
            outcome = answer if verb in ("read", "names_in") else None
        call = Call(
            client=self.name,
            began=began,
            ended=ended,
            verb=verb,
            arguments=arguments,
            outcome=outcome,
        )
        self._trees.histories[arguments[0][0]].append(call)
        self._world.trace.note(str(call))
        return call

    async def check(self) -> None:
        """List the final contents of the shared trees, so that they are part of the history."""
        for top in self._trees.unchecked_folders():
            folders: list[PathComponents] = [(top,)]
            while folders:
                folder = folders.pop()
                call = await self._call("names_in", (folder,), self._names_in(_text(folder)))
                if call is None:
                    what = f"cannot list {_text(folder)} after all faults were cleared"
                    raise InvariantViolation(ERRORS_INVARIANT, what)
                if isinstance(call.outcome, tuple):  # otherwise it is a file
                    folders += [(*folder, name) for name in call.outcome]


def _text(path: PathComponents) -> str:
    return "/" + "/".join(path)
