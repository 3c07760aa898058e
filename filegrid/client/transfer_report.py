"""What transfers of whole folders share, whichever way they go."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any, TypeVar

from twisted.internet.defer import Deferred

from filegrid.client.core.window import Window
from filegrid.client.namespace import Names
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
"""A small file is a few round trips and an fsync: that many at once hide them, and share them."""

FOLDERS_IN_FLIGHT = 16
"""Looked through at once: one after the other they would wait for each other's round trips, and
files of small folders would not keep each other company."""

T = TypeVar("T")


@dataclass(slots=True)
class Usage:
    """What a folder holds, at any depth."""

    files: int = 0
    folders: int = 0
    bytes: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """Whom to tell of what.

    :ivar expected: there is a file of so many bytes.
    :ivar moved: so many more bytes were moved.
    :ivar failed: a file or folder could not be, and the others go on.
    :ivar kept: the file of so many bytes is there already, and none of them was moved.
    :ivar ended: it is over with one of the files that were expected, well or not.
    :ivar left_out: something that is no file, or cannot be one there; `failed` where it is None.
    :ivar did: `send`, `update`, `skip` or `delete`, and what, by its path below the folder. In a
        dry run it is only what would be done.
    :ivar noted: something that its reader may want to know, and that is no failure.
    :ivar counted: how much there is in all, as soon as that is known; counted only for who asks.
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
        """There is no more than these."""
        if self.counted is not None:
            self.counted(Usage(files=files, bytes=size))

    def leave_out(self, error: GridError) -> None:
        (self.left_out or self.failed)(error)


async def visit_all(
    level: list[T], visit: Callable[[T, list[T]], Coroutine[Deferred[Any], Any, None]]
) -> None:
    """Visit folders, some at a time; each visit adds those below to the list that it gets."""
    while level:
        below: list[T] = []
        async with Window(FOLDERS_IN_FLIGHT) as window:
            for folder in level:
                await window.add(visit(folder, below))
        level = below


async def one_file(
    work: Callable[[], Coroutine[Deferred[Any], Any, object]], report: Report, path: str = ""
) -> None:
    """What is wrong with one is reported; a grid that cannot be reached is the end of all.

    :param path: whose own servers may be down, while others can be read.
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
    report: Report, count: Callable[[], Coroutine[Deferred[Any], Any, Usage]]
) -> AsyncIterator[None]:
    """Count what there is in all while it is transferred, if somebody wants to know."""
    tell = report.counted
    if tell is None:
        yield
        return

    async def work() -> None:
        with suppress(GridError):  # the transfer meets it as well, and says so
            tell(await count())

    tasks = Tasks("counting what there is")
    tasks.begin(work())
    try:
        yield
    except Exception:
        await tasks.stop()
        raise
    await tasks.stop()


def differs(path: str) -> AlreadyExists:
    return AlreadyExists("it exists already, and is not the same", path, advice=TO_REPLACE)


async def usage(client: Names, path: str) -> Usage:
    """Count what is at `path` and below."""
    top = await client.stat(path)
    if not top.is_folder:
        return Usage(files=1, bytes=top.size)
    total = Usage()

    async def count(folder: str, below: list[str]) -> None:
        with suppress(NoSuchPath, NotAFolder):  # removed since: it holds nothing any more
            async for entry in client.listdir(folder):
                if entry.is_folder:
                    total.folders += 1
                    below.append(entry.path)
                else:
                    total.files += 1
                    total.bytes += entry.size

    await visit_all([top.path], count)
    return total
