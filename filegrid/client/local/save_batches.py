"""Write small downloaded files to the local disk in batches."""

from __future__ import annotations

from collections.abc import Sequence

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.client.local.target import SmallFile, write_small
from filegrid.errors import GridError
from filegrid.net.tasks import Tasks
from filegrid.runtime import Runtime

BATCH_SIZE = 64
"""The most downloaded files that are written to disk in one batch. Files that arrive while the disk
is syncing wait for the next batch.
"""


class _Save(PendingRequest[bool]):
    def __init__(self, file: SmallFile) -> None:
        super().__init__()
        self.file = file


class SaveBatcher:
    """The write queue of one download, so that a hung disk does not block other downloads.

    As an asynchronous context manager it fails the pending writes on exit.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self._tasks = Tasks("writing small files")
        self._batches: Batcher[_Save] = Batcher(
            runtime.clock,
            self._tasks,
            lambda waiting: min(len(waiting), BATCH_SIZE),
            self._write,
            max_in_flight=1,
        )

    async def save(self, file: SmallFile) -> bool:
        """Write a file. Return False, without writing, if its path is a device or pipe.

        :raises GridError: if the file could not be written.
        """
        save = _Save(file)
        self._batches.add(save)
        return await save.answer

    async def __aenter__(self) -> SaveBatcher:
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
