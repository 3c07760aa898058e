"""Progress reporting and concurrency limits for transfers of folder trees."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, TypeVar

from twisted.internet.defer import Deferred

from filegrid.client.core.window import Window
from filegrid.client.namespace import NamespaceOperations
from filegrid.errors import (
    TO_REPLACE,
    AlreadyExists,
    GridError,
    NoSuchPath,
    NotAFolder,
    Unavailable,
)
from filegrid.net.tasks import Tasks

FILES_IN_FLIGHT = 64
"""The number of files transferred at once. A small file costs a few round trips and an fsync, which
concurrent files overlap and share.
"""

FOLDERS_IN_FLIGHT = 16
"""The number of folders listed at once. This overlaps their round trips and lets the files of small
folders share batches.
"""

T = TypeVar("T")


@dataclass(slots=True)
class Usage:
    """The totals of a folder's contents, at any depth."""

    files: int = 0
    folders: int = 0
    bytes: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class TransferReport:
    """The progress callbacks of a transfer.

    :ivar expected: called with the size of each file that is found.
    :ivar moved: called with each further number of bytes transferred.
    :ivar failed: called with the error of a file or folder; the transfer continues.
    :ivar kept: called with the size of a file that needed no data transfer.
    :ivar ended: called when an expected file has succeeded or failed.
    :ivar left_out: called for an entry that is not a file or cannot be stored at the target. If it
        is None, `failed` is called instead.
    :ivar did: called with an action (`send`, `update`, `skip` or `delete`) and the relative path.
        In a dry run the action is not performed.
    :ivar noted: called with the text of a warning.
    :ivar counted: called with the totals once they are known. If it is None, they are not counted.
    """

    expected: Callable[[int], None]
    moved: Callable[[int], None]
    failed: Callable[[GridError], None]
    kept: Callable[[int], None] = lambda size: None
    ended: Callable[[], None] = lambda: None
    left_out: Callable[[GridError], None] | None = None
    did: Callable[[str, str], None] = lambda what, path: None
    noted: Callable[[str], None] = lambda text: None
    counted: Callable[[Usage], None] | None = None

    def expect_all(self, files: int, size: int) -> None:
        """Report the total number of files and bytes that the transfer has to handle."""
        if self.counted is not None:
            self.counted(Usage(files=files, bytes=size))

    def leave_out(self, error: GridError) -> None:
        (self.left_out or self.failed)(error)


async def visit_all(
    level: list[T], visit: Callable[[T, list[T]], Coroutine[Deferred[Any], Any, None]]
) -> None:
    """Visit a folder tree concurrently, level by level.

    `visit` is called with a folder and a list to which it appends the subfolders.
    """
    while level:
        below: list[T] = []
        async with Window(FOLDERS_IN_FLIGHT) as window:
            for folder in level:
                await window.add(visit(folder, below))
        level = below


async def transfer_file(
    work: Callable[[], Coroutine[Deferred[Any], Any, object]],
    report: TransferReport,
    path: str = "",
) -> None:
    """Transfer one file and report its error, but raise if the whole grid is unavailable.

    :param path: the file's path. An Unavailable error about this path is only reported, because
        other files may be on servers that are up.
    """
    try:
        await work()
    except GridError as error:
        if isinstance(error, Unavailable) and (not path or error.subject != path):
            raise
        report.failed(error)
    report.ended()


@asynccontextmanager
async def counting(
    report: TransferReport, count: Callable[[], Coroutine[Deferred[Any], Any, Usage]]
) -> AsyncIterator[None]:
    """Count a transfer's files and bytes in the background while it runs, if `report` has a
    callback for the totals.
    """
    on_counted = report.counted
    if on_counted is None:
        yield
        return

    async def work() -> None:
        with suppress(GridError):  # the transfer meets the same error and reports it
            on_counted(await count())

    tasks = Tasks("counting files")
    tasks.begin(work())
    try:
        yield
    except Exception:
        await tasks.stop()
        raise
    await tasks.stop()


def different_content_error(path: str) -> AlreadyExists:
    return AlreadyExists("already exists with different content", path, advice=TO_REPLACE)


async def usage(client: NamespaceOperations, path: str) -> Usage:
    """Count the files, folders and bytes at and below `path`."""
    top = await client.stat(path)
    if not top.is_folder:
        return Usage(files=1, bytes=top.size)
    total = Usage()

    async def count(folder: str, below: list[str]) -> None:
        with suppress(NoSuchPath, NotAFolder):  # a folder that was removed counts as empty
            async for entry in client.listdir(folder):
                if entry.is_folder:
                    total.folders += 1
                    below.append(entry.path)
                else:
                    total.files += 1
                    total.bytes += entry.size

    await visit_all([top.path], count)
    return total
