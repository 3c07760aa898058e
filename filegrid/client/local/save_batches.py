"""Small files onto this machine: those that have come at the same time are written together."""

from __future__ import annotations

from collections.abc import Sequence

from filegrid.client.core.batching import Asked, Batches
from filegrid.client.local.target import SmallFile, write_small
from filegrid.errors import GridError
from filegrid.net.tasks import Tasks
from filegrid.runtime import Runtime

MAX_TOGETHER = 64
"""What comes while the disk syncs some gathers for the next time."""


class _Save(Asked[bool]):
    def __init__(self, file: SmallFile) -> None:
        super().__init__()
        self.file = file


class Saves:
    """Of one download, of a file or a folder: where its disk hangs, no other waits for it.

    An asynchronous context manager: what is under way in the end fails.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self._tasks = Tasks("writing small files")
        self._batches: Batches[_Save] = Batches(
            runtime.clock,
            self._tasks,
            lambda waiting: min(len(waiting), MAX_TOGETHER),
            self._write,
            most_in_flight=1,
        )

    async def save(self, file: SmallFile) -> bool:
        """Make a file; false where its path is a device or pipe, to which nothing was written.

        :raises GridError: why it could not be made.
        """
        save = _Save(file)
        self._batches.add(save)
        return await save.answer

    async def __aenter__(self) -> Saves:
        return self

    async def __aexit__(self, *error: object) -> None:
        self._batches.close()
        await self._tasks.stop()

    async def _write(self, saves: Sequence[_Save]) -> None:
        made = await self.runtime.threads.run(write_small, [save.file for save in saves])
        for save, outcome in zip(saves, made, strict=True):
            if isinstance(outcome, GridError):
                save.fail(outcome)
            else:
                save.done(outcome)
