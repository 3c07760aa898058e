"""The fsspec operations that take several client calls, as coroutines for the client's reactor."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import Any, TypeAlias, TypeVar

from filegrid.client import FILES_IN_FLIGHT, Content, GridClient, Stat, Window, Work, visit_all
from filegrid.errors import FolderNotEmpty, GridError, NoSuchPath, NotAFolder, Unavailable

T = TypeVar("T")

Range: TypeAlias = tuple[str, int | None, int | None]
"""A path, and the start and end of a byte range with the semantics of a Python slice."""


async def stat_following_links(client: GridClient, path: str) -> Stat:
    """Return the stat of a path, following a symbolic link to a file."""
    return await _followed(client, await client.stat(path))


async def list_below(client: GridClient, path: str, levels: int | None = None) -> list[Stat]:
    """List a folder recursively, or return a single file. Symbolic links to files are followed.

    :param levels: the depth to list: 1 for the folder's own entries, or None for no limit.
    """
    found: list[Stat] = []
    max_depth = None if levels is None else path.rstrip("/").count("/") + levels

    async def visit(folder: str, deeper: list[str]) -> None:
        try:
            async for entry in client.listdir(folder):
                found.append(await _followed(client, entry) if entry.target else entry)
                if entry.is_folder and (max_depth is None or entry.path.count("/") < max_depth):
                    deeper.append(entry.path)
        except (NoSuchPath, NotAFolder):
            if folder == path:  # a subfolder may have been removed meanwhile
                raise

    try:
        await visit_all([path], visit)
    except NotAFolder:
        return [await stat_following_links(client, path)]
    return found


async def _followed(client: GridClient, stat: Stat) -> Stat:
    if stat.kind != "link":
        return stat
    try:
        content = await client.open_read(stat.path)
    except Unavailable:
        raise
    except GridError:  # the link is dangling, or points to a folder
        return stat
    return content.stat._replace(path=stat.path, target=stat.target)


async def read_ranges(client: GridClient, ranges: Sequence[Range]) -> list[bytes | GridError]:
    """Return the bytes or the error of each range. All ranges of a file come from the same
    version.
    """
    found: list[bytes | GridError] = [b""] * len(ranges)
    of_path: dict[str, list[int]] = {}
    for number, (path, _, _) in enumerate(ranges):
        of_path.setdefault(path, []).append(number)

    async def read(content: Content, number: int) -> None:
        _, start, end = ranges[number]
        first, last, _ = slice(start, end).indices(content.stat.size)
        try:
            found[number] = await content.pread(first, max(0, last - first))
        except GridError as error:
            found[number] = error

    async def open_and_read(path: str, numbers: list[int]) -> None:
        try:
            content = await client.open_read(path)
        except GridError as error:
            for number in numbers:
                found[number] = error
            return
        for number in numbers:
            await reads.add(read(content, number))

    async with Window(FILES_IN_FLIGHT) as reads, Window(FILES_IN_FLIGHT) as files:
        for path, numbers in of_path.items():
            await files.add(open_and_read(path, numbers))
    return found


async def create_with_parents(client: GridClient, path: str, work: Work[T], source: str = "") -> T:
    """Run `work`, which creates `path`. Missing parent folders are created, as object store users
    expect.

    :param source: the source of a copy or move. Its missing folders are an error, and are not
        created.
    """
    try:
        return await work()
    except NoSuchPath as error:
        if not _is_above(error.subject, path) or _is_above(error.subject, f"{source}/"):
            raise
    await client.mkdir(path.rpartition("/")[0], parents=True)
    return await work()


async def remove_empty(client: GridClient, path: str) -> None:
    """Remove a file or an empty folder. A folder that is not empty is left alone."""
    with suppress(FolderNotEmpty):
        await client.remove(path)


async def remove_deepest_first(
    paths: Iterable[str], remove: Callable[[str], Coroutine[Any, Any, None]]
) -> None:
    """Call `remove` for each path, for the contents of a folder before the folder."""
    for _, level in groupby(sorted(sorted(paths), key=_depth, reverse=True), _depth):
        await do_all([partial(remove, path) for path in level])


def _depth(path: str) -> int:
    return path.count("/")


async def do_all(works: Iterable[Work[object]]) -> None:
    """Run operations with bounded concurrency. The first error cancels the rest."""

    async def one(work: Work[object]) -> None:
        await work()

    async with Window(FILES_IN_FLIGHT) as window:
        for work in works:
            await window.add(one(work))


def _is_above(folder: str, path: str) -> bool:
    return path.startswith(f"{folder.rstrip('/')}/")
