"""A simulated client that sets permission bits and verifies that the grid keeps them.

The mode must survive replacing, appending to and renaming a file. The client abandons a file once a
change to it has an unknown outcome, so its model is always exact.
"""

from __future__ import annotations

from filegrid.client.rpc.feature_gates import heads_support
from filegrid.client.stat import Stat
from filegrid.errors import NoSuchPath
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import Node, SetAttributes
from filegrid.simulation.clients.actor import NOT_APPLIED_ERRORS, Act, Actor
from filegrid.simulation.violation import DURABILITY_INVARIANT, ERRORS_INVARIANT, InvariantViolation
from filegrid.simulation.world import World

MAX_FILES = 3
MAX_BYTES = 3000


class AttributeClient(Actor):
    """A client that sets and verifies file modes.

    :ivar modes: the permission bits of each file, or None if they were never set.
    """

    def __init__(self, world: World, name: str) -> None:
        super().__init__(world, name)
        self.modes: dict[str, int | None] = {}

    def choose(self) -> Act:
        if len(self.modes) < MAX_FILES:
            return self._create
        acts = (self._change, self._change, self._check_some_mode, self._check_some_mode)
        return self._random.choice((*acts, self._replace, self._append, self._rename, self._remove))

    async def _create(self) -> None:
        path = self._new_path()
        if await self._done(f"create {path}", self.client.write_bytes(path, self._content())):
            self.modes[path] = None

    async def _change(self) -> None:
        path, mode = self._some_file(), self._random.randrange(0o1000)
        if not await self._supports_attributes():
            return
        stat = await self._stat(path)
        if stat is None:
            return
        attributes = stat.attributes()
        attributes.mode = mode
        request = SetAttributes(path=path, attributes=attributes, base_version=stat.version)
        changing = self.client.access.session.change(request, Node)
        self._update_model(path, mode, await self._done(f"set {path} 0{mode:o}", changing))

    async def _replace(self) -> None:
        path = self._some_file()
        writing = self.client.write_bytes(path, self._content(), overwrite=True)
        self._update_model(path, self.modes[path], await self._done(f"replace {path}", writing))

    async def _append(self) -> None:
        path = self._some_file()
        appending = self.client.append(path, self._content())
        self._update_model(path, self.modes[path], await self._done(f"append {path}", appending))

    async def _rename(self) -> None:
        path, target = self._some_file(), self._new_path()
        done = await self._done(f"rename {path} {target}", self.client.rename(path, target))
        if done is not False:
            mode = self.modes.pop(path)
            if done:
                self.modes[target] = mode

    async def _remove(self) -> None:
        path = self._some_file()
        if await self._done(f"remove {path}", self.client.remove(path)) is not False:
            del self.modes[path]

    async def _check_some_mode(self) -> None:
        await self._check_mode(self._some_file())

    async def _check_mode(self, path: str) -> bool:
        stat = await self._stat(path)
        if stat is not None and stat.mode != self.modes[path]:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{path} has mode {stat.mode}, not {self.modes[path]}"
            )
        return stat is not None

    async def _stat(self, path: str) -> Stat | None:
        try:
            return await self._ask(f"look at {path}", self.client.stat(path))
        except NoSuchPath:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{path} was acknowledged and is gone"
            ) from None

    async def _supports_attributes(self) -> bool:
        """Return whether every head supports file attributes."""
        try:
            return await heads_support(self.client.access.session, Level.ATTRIBUTES)
        except NOT_APPLIED_ERRORS:
            return False

    def _update_model(self, path: str, mode: int | None, done: bool | None) -> None:
        if done:
            self.modes[path] = mode
        elif done is None:
            del self.modes[path]

    def _new_path(self) -> str:
        self._count += 1
        return f"{self.folder}/{self._count}"

    def _some_file(self) -> str:
        return self._random.choice([*self.modes])

    def _content(self) -> bytes:
        return self._new_content(self._random.randint(0, MAX_BYTES))

    # Final check.

    async def check(self) -> None:
        for path in self.modes:
            if not await self._check_mode(path):
                raise InvariantViolation(
                    ERRORS_INVARIANT, f"cannot stat {path} after all faults were cleared"
                )
