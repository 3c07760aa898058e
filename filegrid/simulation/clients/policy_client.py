"""A simulated client that exercises folder policies: replication, quotas and the trash.

The client keeps an exact model of its folder's files, trash and usage. If a change has an unknown
outcome, it continues in a new folder.
"""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.client.stat import FolderPolicy, Trashed
from filegrid.errors import AlreadyExists, GridError, NoSpace, NoSuchPath
from filegrid.simulation.clients.actor import Act, Actor
from filegrid.simulation.clients.policy_model import Governed, Thrown
from filegrid.simulation.faults.disk_faults import Damage
from filegrid.simulation.violation import (
    BYTES_PROMISE,
    ERRORS_PROMISE,
    KEPT_PROMISE,
    POLICY_PROMISE,
    Broken,
)
from filegrid.simulation.world import World

MAX_BYTES = 9000
MAX_FOLDERS = 2
SHORT_SECONDS, LONG_SECONDS = 6, 3600
"""Trash retention periods: the short one expires during a run, and the long one does not."""

MAX_QUOTA_FILES = 8
MAX_QUOTA_BYTES = 40_000

FASTEST_RATE = 1.05
"""The highest rate of a head's clock, which can shorten a retention period by this factor."""


class Steward(Actor):
    """A client that works in folders on which an operator sets policies."""

    def __init__(self, world: World, name: str, operator: GridClient, damage: Damage) -> None:
        super().__init__(world, name)
        self._operator = operator
        self._damage = damage
        self._governed: Governed | None = None
        self._outside: dict[str, bytes] = {}  # restored to paths without a policy
        most = world.scenario.chunk_servers
        # Low replication limits how many disks may be lost, so only some runs use it.
        few = self._random.random() < 0.3
        choices = (None, None, *((2, 2) if few else ()), 4)
        self._replications = [one for one in choices if one is None or one <= most]

    def choose(self) -> Act:
        governed = self._governed
        if governed is None:
            return self._begin
        acts = [
            *(self._write, self._write, self._write, self._replace, self._remove, self._remove),
            *(self._restore, self._restore, self._look, self._change_quota, self._empty_trash),
            *(self._change_replication, self._remove_folder),
        ]
        return self._random.choice(acts)

    # Changes.

    async def _begin(self) -> None:
        governed = Governed(
            path=f"{self.folder}/{self._new_name()}",
            keep_seconds=self._random.choice((SHORT_SECONDS, LONG_SECONDS)),
            quota_files=self._random.randint(2, MAX_QUOTA_FILES),
            quota_bytes=self._random.randint(9500, MAX_QUOTA_BYTES),
            replication=self._random.choice(self._replications),
        )
        path = governed.path
        if not await self._done(f"mkdir {path}", self._mkdir(path)):
            return
        values = {
            "trash_seconds": governed.keep_seconds,
            "quota_files": governed.quota_files,
            "quota_bytes": governed.quota_bytes,
        }
        if governed.replication is not None:
            values["replication"] = governed.replication
        if await self._done(f"policy of {path} {values}", self._order(path, **values)):
            self._governed = governed

    def _order(self, path: str, **values: int) -> Coroutine[Deferred[Any], Any, object]:
        return self._operator.set_policy(path, unset=(), **values)

    async def _changed(
        self,
        what: str,
        change: Coroutine[Deferred[Any], Any, object],
        *,
        over_quota: bool = False,
        refusal: type[GridError] | None = None,
    ) -> bool:
        """Await a change and return whether it was applied. Abandon the folder if that is unknown.

        :param over_quota: whether the quota must reject the change.
        :param refusal: another error with which the change must fail.
        """
        refused = False

        async def watched() -> None:
            nonlocal refused
            try:
                await change
            except GridError as error:
                is_quota = isinstance(error, NoSpace) and "quota" in str(error)
                if is_quota and not over_quota:
                    raise Broken(
                        POLICY_PROMISE, f"{what} was rejected although it fits the quota: {error}"
                    ) from error
                refused = is_quota or (refusal is not None and isinstance(error, refusal))
                if not refused:
                    raise

        done = await self._done(what, watched())
        if refused:
            return False
        if done and (over_quota or refusal):
            raise Broken(POLICY_PROMISE, f"{what} succeeded but should have been rejected")
        if done is None:
            self._governed = None
        return bool(done)

    async def _write(self) -> None:
        governed = self._needed()
        path = f"{governed.path}/{self._new_name()}"
        if self._random.random() < 0.3:
            if len(governed.folders) < MAX_FOLDERS:
                if await self._changed(f"mkdir {path}", self._mkdir(path)):
                    governed.folders.add(path)
                return
            path = f"{self._random.choice(sorted(governed.folders))}/{self._new_name()}"
        content = self._content_for(governed)
        over = governed.is_over(files=1, size=len(content))
        writing = self.client.write_bytes(path, content)
        if await self._changed(f"create {path} {len(content)}", writing, over_quota=over):
            governed.files[path] = content

    async def _replace(self) -> None:
        governed = self._needed()
        if not governed.files:
            return
        path = self._random.choice(list(governed.files))
        content = self._content_for(governed)
        old = governed.files[path]
        over = governed.is_over(files=0, size=len(content) - len(old))
        began = self._world.seconds
        writing = self.client.write_bytes(path, content, overwrite=True)
        if await self._changed(f"replace {path} {len(content)}", writing, over_quota=over):
            self._throw(governed, path, {"": old}, began)
            governed.files[path] = content

    async def _remove(self) -> None:
        governed = self._needed()
        if not governed.files:
            return
        path, now = self._random.choice(list(governed.files)), self._random.random() < 0.2
        began = self._world.seconds
        what = f"remove {path}{' now' if now else ''}"
        if await self._changed(what, self.client.remove(path, now=now)):
            content = governed.files.pop(path)
            if not now:
                self._throw(governed, path, {"": content}, began)

    async def _remove_folder(self) -> None:
        """Remove a subfolder recursively."""
        governed = self._needed()
        if not governed.folders:
            return
        path, began = self._random.choice(sorted(governed.folders)), self._world.seconds
        if await self._changed(f"remove {path}", self.client.remove(path, recursive=True)):
            governed.folders.discard(path)
            inside = [one for one in governed.files if one.startswith(f"{path}/")]
            files = {one[len(path) :]: governed.files.pop(one) for one in inside}
            self._throw(governed, path, files, began)

    def _throw(self, governed: Governed, path: str, files: dict[str, bytes], began: float) -> None:
        kept_until = began + governed.keep_seconds / FASTEST_RATE
        governed.trash.append(Thrown(path=path, files=files, kept_until=kept_until))

    async def _restore(self) -> None:
        """Restore a trash entry to its original path or to a path without a policy."""
        governed = self._needed()
        listed = await self._look_at_trash(governed)
        if not listed:
            return
        one = self._random.choice(listed)
        if one.kind == "file" and governed.steady and self._random.random() < 0.3:
            target = f"{self.folder}/{self._new_name()}"
            taken = await self._restored(one, target)
            if taken is not None:
                self._outside[target] = taken.files[""]
            return
        over = False
        refusal: type[GridError] | None = None
        if one.path in governed.files or one.path in governed.folders:
            refusal = AlreadyExists
        elif one.path.rpartition("/")[0] not in (governed.path, *governed.folders):
            refusal = NoSuchPath
        else:
            over = governed.is_over(files=one.files, size=one.bytes)
        taken = await self._restored(one, one.path, over_quota=over, refusal=refusal)
        if taken is not None:
            if one.kind == "folder":
                governed.folders.add(one.path)
            governed.files.update({one.path + below: data for below, data in taken.files.items()})

    async def _restored(
        self,
        one: Trashed,
        target: str,
        *,
        over_quota: bool = False,
        refusal: type[GridError] | None = None,
    ) -> Thrown | None:
        """Restore a trash entry and return its model, or None if it was not restored."""
        governed = self._needed()
        thrown = governed.thrown(one)
        what = f"restore {one.id} to {target}"
        restoring = self.client.restore(one.id, target)
        try:
            done = await self._changed(what, restoring, over_quota=over_quota, refusal=refusal)
        except Broken as broken:
            if not isinstance(broken.__cause__, NoSuchPath):
                raise
            listed = await self._look_at_trash(governed)
            if listed is not None and one.id in [each.id for each in listed]:
                raise
            return None  # the entry has expired in the meantime
        if not done:
            return None
        governed.trash.remove(thrown)
        for below, data in thrown.files.items():
            await self._check_file(target + below, data)
        return thrown

    async def _empty_trash(self) -> None:
        """Purge one entry from the trash."""
        governed = self._needed()
        listed = await self._look_at_trash(governed)
        if listed:
            one = self._random.choice(listed)
            thrown = governed.thrown(one)
            emptying = self._operator.empty_trash(one.id)
            if await self._changed(f"empty {one.id} {one.path}", emptying):
                thrown.kept_until = 0.0

    async def _change_quota(self) -> None:
        governed = self._needed()
        files = self._random.randint(2, MAX_QUOTA_FILES)
        order = self._order(governed.path, quota_files=files)
        if await self._changed(f"quota of {governed.path} {files}", order):
            governed.quota_files = files

    async def _change_replication(self) -> None:
        """Change the replication, at most once per folder so that replica counts stay
        predictable.
        """
        governed = self._needed()
        replication = self._random.choice(self._replications)
        if replication is None or not governed.steady or governed.replication is not None:
            return
        order = self._order(governed.path, replication=replication)
        governed.steady = False
        if await self._changed(f"policy of {governed.path} {replication}", order):
            governed.replication = replication

    # Verification.

    def _needed(self) -> Governed:
        assert self._governed is not None
        return self._governed

    def _content_for(self, governed: Governed) -> bytes:
        """Return contents whose length is unique among the folder's files and trash."""
        lengths = {len(data) for one in governed.trash for data in one.files.values()}
        lengths.update(map(len, governed.files.values()))
        while True:
            content = self._new_content(self._random.randrange(MAX_BYTES))
            if len(content) not in lengths:
                return content

    def _new_name(self) -> str:
        self._count += 1
        return str(self._count)

    async def _look(self) -> bool:
        """Compare the folder with the model, and return whether the grid answered.

        :raises InvariantViolation: if the folder differs from the model.
        """
        governed = self._needed()
        try:
            found = await self._ask("walk", self._walk(governed.path))
            folders = await self._ask("policies", self.client.policies())
        except NoSuchPath:
            raise Broken(KEPT_PROMISE, f"an entry in {governed.path} has disappeared") from None
        if found is None or folders is None:
            return False
        if found != governed.files.keys() | governed.folders:
            differ = sorted(found ^ (governed.files.keys() | governed.folders))
            raise Broken(KEPT_PROMISE, f"the paths {differ} are missing or unexpected")
        said = {one.path: one for one in folders}
        self._check_policy(governed, said.get(governed.path))
        return await self._look_at_trash(governed) is not None

    async def _walk(self, path: str) -> set[str]:
        return {stat.path async for stat in self.client.walk(path)}

    def _check_policy(self, governed: Governed, said: FolderPolicy | None) -> None:
        wanted = (
            *(governed.replication, governed.keep_seconds),
            *(governed.quota_files, governed.quota_bytes, len(governed.files), governed.size),
        )
        found = said and (
            *(said.replication, said.trash_seconds),
            *(said.quota_files, said.quota_bytes, said.used_files, said.used_bytes),
        )
        if found != wanted:
            raise Broken(
                POLICY_PROMISE,
                f"{governed.path} has the policy and usage {found}, expected {wanted}",
            )

    async def _look_at_trash(self, governed: Governed) -> list[Trashed] | None:
        """Verify and return the folder's trash entries, or None if the grid did not answer.

        :raises InvariantViolation: if an entry is missing or unexpected.
        """
        listed = await self._ask("list the trash", self._list_trash(governed.path))
        if listed is None:
            return None
        there = [governed.thrown(one) for one in listed]
        left = [one for one in governed.trash if one not in there]
        lost = [one.path for one in left if self._world.seconds < one.kept_until]
        if lost:
            told = await self._ask("events", self.client.events())
            if told is None:
                return None
            has_yielded = any(one["kind"] == "trash_yielded" for one in told["events"])
            if not (has_yielded and self._damage.was_full):
                raise Broken(
                    POLICY_PROMISE, f"the trash lost {lost} before the retention period ended"
                )
        governed.trash = there
        return listed

    async def _list_trash(self, path: str) -> list[Trashed]:
        return [one async for one in self.client.list_trash() if one.path.startswith(f"{path}/")]

    # Final check.

    async def check(self) -> None:
        governed = self._governed
        if governed is not None and not await self._look():
            raise Broken(
                ERRORS_PROMISE, f"cannot inspect {governed.path} after all faults were cleared"
            )
        for path, content in (self._outside | (governed.files if governed else {})).items():
            if not await self._check_file(path, content):
                raise Broken(ERRORS_PROMISE, f"cannot read {path} after all faults were cleared")
        if governed is None:
            return
        becomes = self._world.becomes
        await becomes(
            "files do not have the replication of their folder policy", self._are_followed
        )
        if governed.keep_seconds == SHORT_SECONDS:
            await becomes("the trash still holds expired entries", self._is_trash_empty)

    async def _check_file(self, path: str, content: bytes) -> bool:
        """Verify a file's contents, and return whether the grid answered.

        :raises InvariantViolation: if the file is missing or has different contents.
        """
        try:
            found = await self._ask(f"read {path}", self.client.read_bytes(path))
        except NoSuchPath:
            raise Broken(KEPT_PROMISE, f"{path} was acknowledged and is gone") from None
        if found not in (None, content):
            raise Broken(BYTES_PROMISE, f"{path} differs from its acknowledged contents")
        return found is not None

    async def _are_followed(self) -> bool:
        """Return whether every file has the replication that its policy requires."""
        usual = self._world.scenario.replication
        wanted = dict.fromkeys(self._outside, usual)
        governed = self._needed()
        wanted |= dict.fromkeys(governed.files, governed.replication or usual)
        return all([await self._replication(path) == each for path, each in wanted.items()])

    async def _replication(self, path: str) -> int:
        return (await self.client.stat(path)).replication

    async def _is_trash_empty(self) -> bool:
        return await self._look_at_trash(self._needed()) == []
