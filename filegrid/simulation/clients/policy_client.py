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
from filegrid.simulation.clients.policy_model import FolderModel, TrashEntryModel
from filegrid.simulation.faults.disk_faults import DiskFaultInjector
from filegrid.simulation.violation import (
    DURABILITY_INVARIANT,
    ERRORS_INVARIANT,
    INTEGRITY_INVARIANT,
    POLICY_INVARIANT,
    InvariantViolation,
)
from filegrid.simulation.world import World

MAX_BYTES = 9000
MAX_FOLDERS = 2
SHORT_SECONDS, LONG_SECONDS = 6, 3600
"""Trash retention periods: the short one expires during a run, and the long one does not."""

MAX_QUOTA_FILES = 8
MAX_QUOTA_BYTES = 40_000

FASTEST_RATE = 1.05
"""The maximum speed of a head's simulated clock relative to true time. A fast clock shortens a
trash retention period by this factor.
"""


class PolicyClient(Actor):
    """A simulated client that verifies folder policies: the replication factor, quotas and trash
    retention that an operator sets on its folder.
    """

    def __init__(
        self, world: World, name: str, operator: GridClient, damage: DiskFaultInjector
    ) -> None:
        super().__init__(world, name)
        self._operator = operator
        self._damage = damage
        self._model: FolderModel | None = None
        self._outside: dict[str, bytes] = {}  # restored to paths without a policy
        most = world.scenario.chunk_servers
        # Low replication limits how many disks may be lost, so only some runs use it.
        few = self._random.random() < 0.3
        choices = (None, None, *((2, 2) if few else ()), 4)
        self._replications = [one for one in choices if one is None or one <= most]

    def choose(self) -> Act:
        model = self._model
        if model is None:
            return self._begin
        acts = [
            *(self._write, self._write, self._write, self._replace, self._remove, self._remove),
            *(
                self._restore,
                self._restore,
                self._check_folder,
                self._change_quota,
                self._empty_trash,
            ),
            *(self._change_replication, self._remove_folder),
        ]
        return self._random.choice(acts)

    # Changes.

    async def _begin(self) -> None:
        model = FolderModel(
            path=f"{self.folder}/{self._new_name()}",
            keep_seconds=self._random.choice((SHORT_SECONDS, LONG_SECONDS)),
            quota_files=self._random.randint(2, MAX_QUOTA_FILES),
            quota_bytes=self._random.randint(9500, MAX_QUOTA_BYTES),
            replication=self._random.choice(self._replications),
        )
        path = model.path
        if not await self._done(f"mkdir {path}", self._mkdir(path)):
            return
        values = {
            "trash_seconds": model.keep_seconds,
            "quota_files": model.quota_files,
            "quota_bytes": model.quota_bytes,
        }
        if model.replication is not None:
            values["replication"] = model.replication
        if await self._done(f"policy of {path} {values}", self._set_policy(path, **values)):
            self._model = model

    def _set_policy(self, path: str, **values: int) -> Coroutine[Deferred[Any], Any, object]:
        return self._operator.set_policy(path, unset=(), **values)

    async def _try_change(
        self,
        what: str,
        change: Coroutine[Deferred[Any], Any, object],
        *,
        over_quota: bool = False,
        refusal: type[GridError] | None = None,
    ) -> bool:
        """Await a change and return whether it was applied. If the outcome is unknown, the folder's
        expected state is too, so continue in a new folder.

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
                    raise InvariantViolation(
                        POLICY_INVARIANT, f"{what} was rejected although it fits the quota: {error}"
                    ) from error
                refused = is_quota or (refusal is not None and isinstance(error, refusal))
                if not refused:
                    raise

        done = await self._done(what, watched())
        if refused:
            return False
        if done and (over_quota or refusal):
            raise InvariantViolation(
                POLICY_INVARIANT, f"{what} succeeded but should have been rejected"
            )
        if done is None:
            self._model = None
        return bool(done)

    async def _write(self) -> None:
        model = self._current_model()
        path = f"{model.path}/{self._new_name()}"
        if self._random.random() < 0.3:
            if len(model.folders) < MAX_FOLDERS:
                if await self._try_change(f"mkdir {path}", self._mkdir(path)):
                    model.folders.add(path)
                return
            path = f"{self._random.choice(sorted(model.folders))}/{self._new_name()}"
        content = self._content_for(model)
        over = model.is_over(files=1, size=len(content))
        writing = self.client.write_bytes(path, content)
        if await self._try_change(f"create {path} {len(content)}", writing, over_quota=over):
            model.files[path] = content

    async def _replace(self) -> None:
        model = self._current_model()
        if not model.files:
            return
        path = self._random.choice(list(model.files))
        content = self._content_for(model)
        old = model.files[path]
        over = model.is_over(files=0, size=len(content) - len(old))
        began = self._world.seconds
        writing = self.client.write_bytes(path, content, overwrite=True)
        if await self._try_change(f"replace {path} {len(content)}", writing, over_quota=over):
            self._record_trashed(model, path, {"": old}, began)
            model.files[path] = content

    async def _remove(self) -> None:
        model = self._current_model()
        if not model.files:
            return
        path, now = self._random.choice(list(model.files)), self._random.random() < 0.2
        began = self._world.seconds
        what = f"remove {path}{' now' if now else ''}"
        if await self._try_change(what, self.client.remove(path, now=now)):
            content = model.files.pop(path)
            if not now:
                self._record_trashed(model, path, {"": content}, began)

    async def _remove_folder(self) -> None:
        """Remove a subfolder recursively."""
        model = self._current_model()
        if not model.folders:
            return
        path, began = self._random.choice(sorted(model.folders)), self._world.seconds
        if await self._try_change(f"remove {path}", self.client.remove(path, recursive=True)):
            model.folders.discard(path)
            inside = [one for one in model.files if one.startswith(f"{path}/")]
            files = {one[len(path) :]: model.files.pop(one) for one in inside}
            self._record_trashed(model, path, files, began)

    def _record_trashed(
        self, model: FolderModel, path: str, files: dict[str, bytes], began: float
    ) -> None:
        kept_until = began + model.keep_seconds / FASTEST_RATE
        model.trash.append(TrashEntryModel(path=path, files=files, kept_until=kept_until))

    async def _restore(self) -> None:
        """Restore a trash entry to its original path or to a path without a policy."""
        model = self._current_model()
        listed = await self._check_trash(model)
        if not listed:
            return
        one = self._random.choice(listed)
        if one.kind == "file" and model.steady and self._random.random() < 0.3:
            target = f"{self.folder}/{self._new_name()}"
            taken = await self._try_restore(one, target)
            if taken is not None:
                self._outside[target] = taken.files[""]
            return
        over = False
        refusal: type[GridError] | None = None
        if one.path in model.files or one.path in model.folders:
            refusal = AlreadyExists
        elif one.path.rpartition("/")[0] not in (model.path, *model.folders):
            refusal = NoSuchPath
        else:
            over = model.is_over(files=one.files, size=one.bytes)
        taken = await self._try_restore(one, one.path, over_quota=over, refusal=refusal)
        if taken is not None:
            if one.kind == "folder":
                model.folders.add(one.path)
            model.files.update({one.path + below: data for below, data in taken.files.items()})

    async def _try_restore(
        self,
        one: Trashed,
        target: str,
        *,
        over_quota: bool = False,
        refusal: type[GridError] | None = None,
    ) -> TrashEntryModel | None:
        """Restore a trash entry to `target`. Return the client's record of what the entry should
        contain, or None if it was not restored.
        """
        model = self._current_model()
        entry_model = model.find_trash_entry(one)
        what = f"restore {one.id} to {target}"
        restoring = self.client.restore(one.id, target)
        try:
            done = await self._try_change(what, restoring, over_quota=over_quota, refusal=refusal)
        except InvariantViolation as broken:
            if not isinstance(broken.__cause__, NoSuchPath):
                raise
            listed = await self._check_trash(model)
            if listed is not None and one.id in [each.id for each in listed]:
                raise
            return None  # the entry has expired in the meantime
        if not done:
            return None
        model.trash.remove(entry_model)
        for below, data in entry_model.files.items():
            await self._check_file(target + below, data)
        return entry_model

    async def _empty_trash(self) -> None:
        """Purge one entry from the trash."""
        model = self._current_model()
        listed = await self._check_trash(model)
        if listed:
            one = self._random.choice(listed)
            entry_model = model.find_trash_entry(one)
            emptying = self._operator.empty_trash(one.id)
            if await self._try_change(f"empty {one.id} {one.path}", emptying):
                entry_model.kept_until = 0.0

    async def _change_quota(self) -> None:
        model = self._current_model()
        files = self._random.randint(2, MAX_QUOTA_FILES)
        order = self._set_policy(model.path, quota_files=files)
        if await self._try_change(f"quota of {model.path} {files}", order):
            model.quota_files = files

    async def _change_replication(self) -> None:
        """Change the folder's replication factor, at most once per folder so that replica counts
        stay predictable.
        """
        model = self._current_model()
        replication = self._random.choice(self._replications)
        if replication is None or not model.steady or model.replication is not None:
            return
        order = self._set_policy(model.path, replication=replication)
        model.steady = False
        if await self._try_change(f"policy of {model.path} {replication}", order):
            model.replication = replication

    # Verification.

    def _current_model(self) -> FolderModel:
        assert self._model is not None
        return self._model

    def _content_for(self, model: FolderModel) -> bytes:
        """Return new file contents whose length is unique among the folder's files and trash, so
        that a listed trash entry can be identified by its size.
        """
        lengths = {len(data) for one in model.trash for data in one.files.values()}
        lengths.update(map(len, model.files.values()))
        while True:
            content = self._new_content(self._random.randrange(MAX_BYTES))
            if len(content) not in lengths:
                return content

    def _new_name(self) -> str:
        self._count += 1
        return str(self._count)

    async def _check_folder(self) -> bool:
        """Compare the folder with the model, and return whether the grid answered.

        :raises InvariantViolation: if the folder differs from the model.
        """
        model = self._current_model()
        try:
            found = await self._ask("walk", self._walk(model.path))
            folders = await self._ask("policies", self.client.policies())
        except NoSuchPath:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"an entry in {model.path} has disappeared"
            ) from None
        if found is None or folders is None:
            return False
        if found != model.files.keys() | model.folders:
            differ = sorted(found ^ (model.files.keys() | model.folders))
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"the paths {differ} are missing or unexpected"
            )
        reported = {one.path: one for one in folders}
        self._check_policy(model, reported.get(model.path))
        return await self._check_trash(model) is not None

    async def _walk(self, path: str) -> set[str]:
        return {stat.path async for stat in self.client.walk(path)}

    def _check_policy(self, model: FolderModel, reported: FolderPolicy | None) -> None:
        wanted = (
            *(model.replication, model.keep_seconds),
            *(model.quota_files, model.quota_bytes, len(model.files), model.size),
        )
        found = reported and (
            *(reported.replication, reported.trash_seconds),
            *(reported.quota_files, reported.quota_bytes, reported.used_files, reported.used_bytes),
        )
        if found != wanted:
            raise InvariantViolation(
                POLICY_INVARIANT,
                f"{model.path} has the policy and usage {found}, expected {wanted}",
            )

    async def _check_trash(self, model: FolderModel) -> list[Trashed] | None:
        """Verify and return the folder's trash entries, or None if the grid did not answer.

        :raises InvariantViolation: if an entry is missing or unexpected.
        """
        listed = await self._ask("list the trash", self._list_trash(model.path))
        if listed is None:
            return None
        there = [model.find_trash_entry(one) for one in listed]
        left = [one for one in model.trash if one not in there]
        lost = [one.path for one in left if self._world.seconds < one.kept_until]
        if lost:
            event_log = await self._ask("events", self.client.events())
            if event_log is None:
                return None
            has_yielded = any(one["kind"] == "trash_yielded" for one in event_log["events"])
            if not (has_yielded and self._damage.was_full):
                raise InvariantViolation(
                    POLICY_INVARIANT, f"the trash lost {lost} before the retention period ended"
                )
        model.trash = there
        return listed

    async def _list_trash(self, path: str) -> list[Trashed]:
        return [one async for one in self.client.list_trash() if one.path.startswith(f"{path}/")]

    # Final check.

    async def check(self) -> None:
        model = self._model
        if model is not None and not await self._check_folder():
            raise InvariantViolation(
                ERRORS_INVARIANT, f"cannot inspect {model.path} after all faults were cleared"
            )
        for path, content in (self._outside | (model.files if model else {})).items():
            if not await self._check_file(path, content):
                raise InvariantViolation(
                    ERRORS_INVARIANT, f"cannot read {path} after all faults were cleared"
                )
        if model is None:
            return
        becomes = self._world.wait_until
        await becomes(
            "files do not have the replication of their folder policy", self._has_policy_replication
        )
        if model.keep_seconds == SHORT_SECONDS:
            await becomes("the trash still holds expired entries", self._is_trash_empty)

    async def _check_file(self, path: str, content: bytes) -> bool:
        """Verify a file's contents, and return whether the grid answered.

        :raises InvariantViolation: if the file is missing or has different contents.
        """
        try:
            found = await self._ask(f"read {path}", self.client.read_bytes(path))
        except NoSuchPath:
            raise InvariantViolation(
                DURABILITY_INVARIANT, f"{path} was acknowledged and is gone"
            ) from None
        if found not in (None, content):
            raise InvariantViolation(
                INTEGRITY_INVARIANT, f"{path} differs from its acknowledged contents"
            )
        return found is not None

    async def _has_policy_replication(self) -> bool:
        """Return whether every file has the replication that its policy requires."""
        usual = self._world.scenario.replication
        wanted = dict.fromkeys(self._outside, usual)
        model = self._current_model()
        wanted |= dict.fromkeys(model.files, model.replication or usual)
        return all([await self._replication(path) == each for path, each in wanted.items()])

    async def _replication(self, path: str) -> int:
        return (await self.client.stat(path)).replication

    async def _is_trash_empty(self) -> bool:
        return await self._check_trash(self._current_model()) == []
