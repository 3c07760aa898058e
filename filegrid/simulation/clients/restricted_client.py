"""A simulated client with limited permissions, in a grid whose other clients have full access.

An operator keeps changing the client's grants on a few folders. The client tries random operations,
which must be denied exactly when it lacks the permission. If a grant has an unknown outcome, the
client replaces that folder with a new one.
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
from filegrid.simulation.clients.workload import WorkloadClient
from filegrid.simulation.violation import (
    DURABILITY_INVARIANT,
    INTEGRITY_INVARIANT,
    PERMISSIONS_INVARIANT,
    InvariantViolation,
)
from filegrid.simulation.world import World

T = TypeVar("T")

ROOMS = "/rooms"
MAX_FOLDERS = 3
MAX_BYTES = 9000
ACTS = 5

DRILL_CLIENTS = ("neighbour", "latecomer")
"""The names of the clients that the simulator's final recovery checks create at the end of a
run.
"""


@dataclass(slots=True, kw_only=True)
class GrantedFolder:
    """A folder and the restricted client's permission on it.

    :ivar files: the contents of the files that are known to exist, keyed by path.
    """

    path: str
    right: Right = Right.NONE
    files: dict[str, bytes] = field(default_factory=dict)


class RestrictedClient(Actor):
    """A simulated client whose folder permissions an operator keeps changing. It verifies that the
    grid denies exactly the operations that it is not permitted.
    """

    def __init__(
        self, world: World, name: str, operator: GridClient, others: Sequence[Actor]
    ) -> None:
        super().__init__(world, name)
        self._operator = operator
        self._others = others
        self._folders: list[GrantedFolder] = []
        self._may_see_more = False  # an abandoned folder may still be readable

    async def prepare(self) -> None:
        """Turn access control on: grant the other simulated clients full access, and this client
        write access to its own folder.
        """
        operator = self._operator
        for name in [*(one.name for one in self._others), *DRILL_CLIENTS]:
            await operator.grant(name, "manage", "/")
        for path in (ROOMS, self.folder):
            await operator.mkdir(path)
        await operator.grant(self.name, "change", self.folder)

    def choose(self) -> Act:
        return self._create_folder if len(self._folders) < MAX_FOLDERS else self._act

    async def _act(self) -> None:
        """Run several random file operations and permission changes in a row, so that each
        permission is tested by several operations.
        """
        acts: list[Act] = [
            *(self._grant, self._grant, self._write, self._write, self._write, self._replace),
            *(
                self._remove,
                self._rename,
                self._read,
                self._read,
                self._list,
                self._try_forbidden_read,
            ),
        ]
        for act in self._random.choices(acts, k=ACTS):
            if len(self._folders) == MAX_FOLDERS:
                await act()

    # The operator's actions.

    async def _create_folder(self) -> None:
        self._count += 1
        path = f"{ROOMS}/{self._count}"
        making = self._operator.mkdir(path, parents=True)
        if await self._done(f"make {path}", making):
            self._folders.append(GrantedFolder(path=path))

    async def _grant(self) -> None:
        room, right = self._random.choice(self._folders), self._random.choice(list(Right))
        if await self._done(f"grant {right} at {room.path}", self._set_grant(right, room.path)):
            room.right = right
        else:
            self._folders.remove(room)
            self._may_see_more = True

    async def _set_grant(self, right: Right, path: str) -> None:
        operator = self._operator
        if right:
            await operator.grant(self.name, str(right), path)
            return
        with suppress(NoSuchPath):  # there was no grant
            await operator.revoke_grant(self.name, path)

    # The restricted client's actions.

    async def _write(self) -> None:
        room = self._random.choice(self._folders)
        self._count += 1
        path, content = f"{room.path}/{self._count}", self._content()
        may = room.right >= Right.ADD
        if await self._try_change(f"create {path}", self.client.write_bytes(path, content), may):
            room.files[path] = content

    async def _replace(self) -> None:
        room, path = self._some_file()
        if not path:
            return
        content, old = self._content(), room.files.pop(path)
        writing = self.client.write_bytes(path, content, overwrite=True)
        done = await self._try_change(f"replace {path}", writing, room.right >= Right.CHANGE)
        if done is not None:
            room.files[path] = content if done else old

    async def _remove(self) -> None:
        room, path = self._some_file()
        if not path:
            return
        old = room.files.pop(path)
        may = room.right >= Right.CHANGE
        if await self._try_change(f"remove {path}", self.client.remove(path), may) is False:
            room.files[path] = old

    async def _rename(self) -> None:
        room, path = self._some_file()
        if not path:
            return
        to, old = self._random.choice(self._folders), room.files.pop(path)
        self._count += 1
        target = f"{to.path}/{self._count}"
        may = min(room.right, to.right) >= Right.CHANGE
        done = await self._try_change(
            f"rename {path} {target}", self.client.rename(path, target), may
        )
        if done:
            to.files[target] = old
        elif done is False:
            room.files[path] = old

    async def _read(self) -> None:
        room, path = self._some_file()
        if path:
            await self._read_file(room, path)

    async def _read_file(self, room: GrantedFolder, path: str) -> None:
        try:
            data = await self._try_query(
                path, self.client.read_bytes(path), room.right >= Right.READ
            )
        except NoSuchPath:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{path} was acknowledged and is gone"
            ) from None
        if data is not None and data != room.files[path]:
            raise InvariantViolation(
                INTEGRITY_INVARIANT, f"{path} differs from its acknowledged contents"
            )

    async def _list(self) -> None:
        """Verify that a listing shows only readable folders, and is denied if there are none."""
        may = max((room.right for room in self._folders), default=Right.NONE) >= Right.READ
        if not may and self._may_see_more:
            return
        listed = await self._try_query(ROOMS, self._names(ROOMS), may)
        for room in self._folders if listed is not None else ():
            assert listed is not None
            if (room.path in listed) is not (room.right >= Right.READ):
                raise InvariantViolation(
                    PERMISSIONS_INVARIANT,
                    f"the permission on {room.path} is {room.right}, but the listing shows "
                    f"{listed}",
                )

    async def _names(self, path: str) -> set[str]:
        return {stat.path async for stat in self.client.listdir(path)}

    async def _try_forbidden_read(self) -> None:
        """Try to read other clients' files, which must be denied."""
        others = [one for one in self._others if isinstance(one, WorkloadClient)]
        paths = [path for one in others for path in (one.folder, *one.contents)]
        path = self._random.choice([*paths, "/", "/nothing"])
        if path != "/":  # the root is visible because it contains the client's folder
            await self._try_query(path, self.client.stat(path), False)
            await self._try_query(path, self.client.read_bytes(path), False)

    def _some_file(self) -> tuple[GrantedFolder, str]:
        room = self._random.choice(self._folders)
        return room, self._random.choice([*room.files] or [""])

    def _content(self) -> bytes:
        return self._new_content(self._random.randint(0, MAX_BYTES))

    async def _try_change(
        self, what: str, change: Coroutine[Deferred[Any], Any, object], may: bool
    ) -> bool | None:
        """Await a change and return whether it was applied, or None if the outcome is unknown.

        :param may: whether the client has permission. It is a violation if the grid decides
            otherwise.
        """
        refused = False

        async def watched() -> None:
            nonlocal refused
            try:
                await change
            except NotPermitted as error:
                if may:
                    raise InvariantViolation(
                        PERMISSIONS_INVARIANT, f"{self.name} {what}: {error}"
                    ) from error
                refused = True

        done = await self._done(what, watched())
        if done and not refused and not may:
            raise InvariantViolation(
                PERMISSIONS_INVARIANT, f"{self.name} {what} succeeded but should have been denied"
            )
        return done and not refused

    async def _try_query(
        self, path: str, question: Coroutine[Deferred[Any], Any, T], may: bool
    ) -> T | None:
        """Await a read request and return its result, or None if it was denied or not answered.

        :param may: whether the client has permission. It is a violation if the grid decides
            otherwise.
        """

        async def watched() -> tuple[T | None, NotPermitted | None]:
            try:
                return await question, None
            except NotPermitted as error:
                return None, error

        answer, refusal = await self._ask(f"look at {path}", watched()) or (None, None)
        if may and refusal is not None:
            raise InvariantViolation(
                PERMISSIONS_INVARIANT, f"{self.name} was wrongly denied access to {path}: {refusal}"
            ) from refusal
        if answer is not None and not may:
            raise InvariantViolation(
                PERMISSIONS_INVARIANT, f"{self.name} accessed {path} without permission"
            )
        return answer

    # Final check.

    async def check(self) -> None:
        for room in self._folders:
            for path in room.files:
                await self._read_file(room, path)
        await self._list()
