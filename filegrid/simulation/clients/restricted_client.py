"""A client with few rights, in a grid where the others may do everything.

An operator changes all the time what it may do in some rooms. It always knows that exactly, tries
whatever it likes, and must be refused what it has no right to, and nothing else. Once an answer
stays out it would not know, and the room is given up for a new one.
"""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, TypeVar

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.model import Right
from filegrid.simulation.clients.actor import Act, Actor
from filegrid.simulation.clients.workload import User
from filegrid.simulation.violation import BYTES_PROMISE, KEPT_PROMISE, RIGHTS_PROMISE, Broken
from filegrid.simulation.world import World

T = TypeVar("T")

ROOMS = "/rooms"
MAX_ROOMS = 3
MAX_BYTES = 9000
ACTS = 5

CHECKING = ("neighbour", "latecomer")
"""Clients of the checkers, which come in the end."""


@dataclass(slots=True, kw_only=True)
class Room:
    """A folder, and what the guest may do there.

    :ivar files: those that are surely there, by their paths.
    """

    path: str
    right: Right = Right.NONE
    files: dict[str, bytes] = field(default_factory=dict)


class Guest(Actor):
    """One client, and the operator who grants it this and that."""

    def __init__(
        self, world: World, name: str, operator: GridClient, others: Sequence[Actor]
    ) -> None:
        super().__init__(world, name)
        self._operator = operator
        self._others = others
        self._rooms: list[Room] = []
        self._may_see_more = False  # a room that was given up may be open to it

    async def prepare(self) -> None:
        """Close the grid to everybody but those who are at work already."""
        operator = self._operator
        for name in [*(one.name for one in self._others), *CHECKING]:
            await operator.grant(name, "manage", "/")
        for path in (ROOMS, self.folder):
            await operator.mkdir(path)
        await operator.grant(self.name, "change", self.folder)

    def choose(self) -> Act:
        return self._open_room if len(self._rooms) < MAX_ROOMS else self._act

    async def _act(self) -> None:
        """Some in a row, so that much is tried between two grants and after each."""
        acts: list[Act] = [
            *(self._grant, self._grant, self._write, self._write, self._write, self._replace),
            *(self._remove, self._rename, self._read, self._read, self._list, self._pry),
        ]
        for act in self._random.choices(acts, k=ACTS):
            if len(self._rooms) == MAX_ROOMS:
                await act()

    # What an operator does.

    async def _open_room(self) -> None:
        self._count += 1
        path = f"{ROOMS}/{self._count}"
        making = self._operator.mkdir(path, parents=True)
        if await self._done(f"make {path}", making):
            self._rooms.append(Room(path=path))

    async def _grant(self) -> None:
        room, right = self._random.choice(self._rooms), self._random.choice(list(Right))
        if await self._done(f"grant {right} at {room.path}", self._order(right, room.path)):
            room.right = right
        else:
            self._rooms.remove(room)
            self._may_see_more = True

    async def _order(self, right: Right, path: str) -> None:
        operator = self._operator
        if right:
            await operator.grant(self.name, str(right), path)
            return
        with suppress(NoSuchPath):  # there was none
            await operator.revoke_grant(self.name, path)

    # What the guest does.

    async def _write(self) -> None:
        room = self._random.choice(self._rooms)
        self._count += 1
        path, content = f"{room.path}/{self._count}", self._content()
        may = room.right >= Right.ADD
        if await self._tries(f"create {path}", self.client.write_bytes(path, content), may):
            room.files[path] = content

    async def _replace(self) -> None:
        room, path = self._some_file()
        if not path:
            return
        content, old = self._content(), room.files.pop(path)
        writing = self.client.write_bytes(path, content, overwrite=True)
        done = await self._tries(f"replace {path}", writing, room.right >= Right.CHANGE)
        if done is not None:
            room.files[path] = content if done else old

    async def _remove(self) -> None:
        room, path = self._some_file()
        if not path:
            return
        old = room.files.pop(path)
        may = room.right >= Right.CHANGE
        if await self._tries(f"remove {path}", self.client.remove(path), may) is False:
            room.files[path] = old

    async def _rename(self) -> None:
        room, path = self._some_file()
        if not path:
            return
        to, old = self._random.choice(self._rooms), room.files.pop(path)
        self._count += 1
        target = f"{to.path}/{self._count}"
        may = min(room.right, to.right) >= Right.CHANGE
        done = await self._tries(f"rename {path} {target}", self.client.rename(path, target), may)
        if done:
            to.files[target] = old
        elif done is False:
            room.files[path] = old

    async def _read(self) -> None:
        room, path = self._some_file()
        if path:
            await self._read_file(room, path)

    async def _read_file(self, room: Room, path: str) -> None:
        try:
            data = await self._sees(path, self.client.read_bytes(path), room.right >= Right.READ)
        except NoSuchPath:
            raise Broken(KEPT_PROMISE, f"{path} was acknowledged and is gone") from None
        if data is not None and data != room.files[path]:
            raise Broken(BYTES_PROMISE, f"{path} has other contents than were acknowledged")

    async def _list(self) -> None:
        """Of all rooms those that it may read; or nothing, where there is none."""
        may = max((room.right for room in self._rooms), default=Right.NONE) >= Right.READ
        if not may and self._may_see_more:
            return
        listed = await self._sees(ROOMS, self._names(ROOMS), may)
        for room in self._rooms if listed is not None else ():
            assert listed is not None
            if (room.path in listed) is not (room.right >= Right.READ):
                raise Broken(RIGHTS_PROMISE, f"{room.right} at {room.path}, listed are {listed}")

    async def _names(self, path: str) -> set[str]:
        return {stat.path async for stat in self.client.listdir(path)}

    async def _pry(self) -> None:
        """Into what others have."""
        others = [one for one in self._others if isinstance(one, User)]
        paths = [path for one in others for path in (one.folder, *one.contents)]
        path = self._random.choice([*paths, "/", "/nothing"])
        if path != "/":  # which leads to its own
            await self._sees(path, self.client.stat(path), False)
            await self._sees(path, self.client.read_bytes(path), False)

    def _some_file(self) -> tuple[Room, str]:
        room = self._random.choice(self._rooms)
        return room, self._random.choice([*room.files] or [""])

    def _content(self) -> bytes:
        return self._new_content(self._random.randint(0, MAX_BYTES))

    async def _tries(
        self, what: str, change: Coroutine[Deferred[Any], Any, object], may: bool
    ) -> bool | None:
        """Whether it was done; None where nobody knows."""
        refused = False

        async def watched() -> None:
            nonlocal refused
            try:
                await change
            except NotPermitted as error:
                if may:
                    raise Broken(RIGHTS_PROMISE, f"{self.name} {what}: {error}") from error
                refused = True

        done = await self._done(what, watched())
        if done and not refused and not may:
            raise Broken(RIGHTS_PROMISE, f"{self.name} {what} was done, and must be refused")
        return done and not refused

    async def _sees(
        self, path: str, question: Coroutine[Deferred[Any], Any, T], may: bool
    ) -> T | None:
        """None where it was refused, or nobody answered."""

        async def watched() -> tuple[T | None, NotPermitted | None]:
            try:
                return await question, None
            except NotPermitted as error:
                return None, error

        answer, refusal = await self._ask(f"look at {path}", watched()) or (None, None)
        if may and refusal is not None:
            raise Broken(RIGHTS_PROMISE, f"{self.name} at {path}: {refusal}") from refusal
        if answer is not None and not may:
            raise Broken(RIGHTS_PROMISE, f"{self.name} saw {path}, which must be refused")
        return answer

    # In the end.

    async def check(self) -> None:
        for room in self._rooms:
            for path in room.files:
                await self._read_file(room, path)
        await self._list()
