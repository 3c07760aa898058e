"""What fsspec wants done that is more than one verb of the client, as coroutines on its reactor."""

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
"""A path, and from where to where in the file, as in a slice of Python."""


async def look(client: GridClient, path: str) -> Stat:
    """What has this path; of a link, what it leads to."""
    return await _followed(client, await client.stat(path))


async def list_below(client: GridClient, path: str, levels: int | None = None) -> list[Stat]:
    """What is in a folder, and in those in it; or a file alone. Links count as :func:`look` says.

    :param levels: how deep to look; 1 for the folder itself, None for all.
    """
    found: list[Stat] = []
    most = None if levels is None else path.rstrip("/").count("/") + levels

    async def visit(folder: str, deeper: list[str]) -> None:
        try:
            async for entry in client.listdir(folder):
                found.append(await _followed(client, entry) if entry.target else entry)
                if entry.is_folder and (most is None or entry.path.count("/") < most):
                    deeper.append(entry.path)
        except (NoSuchPath, NotAFolder):
            if folder == path:  # any other was removed meanwhile
                raise

    try:
        await visit_all([path], visit)
    except NotAFolder:
        return [await look(client, path)]
    return found


async def _followed(client: GridClient, stat: Stat) -> Stat:
    if stat.kind != "link":
        return stat
    try:
        content = await client.open_read(stat.path)
    except Unavailable:
        raise
    except GridError:  # it leads nowhere, or to a folder
        return stat
    return content.stat._replace(path=stat.path, target=stat.target)


async def read_ranges(client: GridClient, ranges: Sequence[Range]) -> list[bytes | GridError]:
    """The bytes of each, or why they cannot be had. Those of one file are of one version of it."""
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


async def make(client: GridClient, path: str, work: Work[T], source: str = "") -> T:
    """Do `work`, which makes `path`. The folders above it are made where they are missing, as
    whoever is used to object stores expects.

    :param source: of which it is made; that has to be there.
    """
    try:
        return await work()
    except NoSuchPath as error:
        if not _is_above(error.subject, path) or _is_above(error.subject, f"{source}/"):
            raise
    await client.mkdir(path.rpartition("/")[0], parents=True)
    return await work()


async def remove_empty(client: GridClient, path: str) -> None:
    """A file, or a folder if nothing is in it."""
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
    """Some at a time; the first error ends all."""

    async def one(work: Work[object]) -> None:
        await work()

    async with Window(FILES_IN_FLIGHT) as window:
        for work in works:
            await window.add(one(work))


def _is_above(folder: str, path: str) -> bool:
    return path.startswith(f"{folder.rstrip('/')}/")
