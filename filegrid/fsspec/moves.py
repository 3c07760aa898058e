"""Move many files as if all moved at the same instant, so a source can also be a target."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Any

from filegrid.client import GridClient
from filegrid.errors import InvalidRequest
from filegrid.fsspec.operations import (
    create_with_parents,
    do_all,
    list_below,
    remove_deepest_first,
    remove_empty,
)
from filegrid.fsspec.plans import Pairs


async def rename(client: GridClient, source: str, target: str, **options: Any) -> None:
    """Rename a file or folder, creating the folders above `target`."""
    await create_with_parents(
        client, target, partial(client.rename, source, target, **options), source
    )


async def with_contents(client: GridClient, pairs: Pairs, maxdepth: int | None) -> Pairs:
    """Return the (source, target) `pairs`, extended with a pair for every other entry inside the
    source folders.
    """
    named = {source for source, _ in pairs}
    targets: dict[str, str] = {}

    async def add(folder: str, target: str) -> None:
        for stat in await list_below(client, folder, maxdepth):
            if stat.path not in named:
                targets[stat.path] = f"{target.rstrip('/')}/{stat.path[len(folder) :].lstrip('/')}"

    folders = await _folders(client, pairs)
    for source, target in sorted(pairs):  # an inner folder comes later, and so takes precedence
        if source in folders:
            await add(source, target)
    return [*pairs, *targets.items()]


async def move_all(client: GridClient, pairs: Pairs, **options: Any) -> None:
    """Move each (source, target) pair: create the target folders, rename the files, and remove the
    source folders that become empty.

    Each rename is atomic, so every file is at one path or another after a failure.

    :raises NoSuchPath: if a source does not exist. Nothing is moved.
    :raises InvalidRequest: if two files have one target, or one file has two. Nothing is moved.
    """
    folders = await _folders(client, pairs)
    files = sorted({pair for pair in pairs if pair[0] not in folders})
    for side, problem in enumerate(
        ("the file has several targets", "several files would move here")
    ):
        for path, count in Counter(pair[side] for pair in files).items():
            if count > 1:
                raise InvalidRequest(f"{problem}, so nothing was moved", path)

    async def run(chain: Pairs) -> None:
        for source, target in chain:
            await rename(client, source, target, **options)

    new_folders = {target for source, target in pairs if source in folders}
    await do_all(partial(client.mkdir, path, parents=True) for path in sorted(new_folders))
    token = f"{client.runtime.random.getrandbits(32):08x}"
    await do_all(partial(run, chain) for chain in chains(files, token))
    await remove_deepest_first(folders - new_folders - {"/"}, partial(remove_empty, client))


def chains(moves: Pairs, token: str) -> list[Pairs]:
    """Split (source, target) renames into independent sequences, each ordered so that a path is
    vacated before another file moves to it.

    A cycle, such as a swap, is broken by moving one file to a temporary name that contains the
    random string `token`.
    """
    source_of = {target: source for source, target in moves if source != target}
    sources = set(source_of.values())

    def ending_at(path: str) -> Pairs:
        chain = []
        while path in source_of:
            chain.append((source_of.pop(path), path))
            path = chain[-1][0]
        return chain

    found = [ending_at(target) for target in [*source_of] if target not in sources]
    while source_of:
        target, source = source_of.popitem()
        parked = f"{source.rpartition('/')[0]}/filegrid-moving-{token}-{len(found)}"
        found.append([(source, parked), *ending_at(source), (parked, target)])
    return found


async def _folders(client: GridClient, pairs: Pairs) -> set[str]:
    """Return the sources that are folders."""
    folders: set[str] = set()

    async def check(path: str) -> None:
        if (await client.stat(path)).is_folder:
            folders.add(path)

    await do_all(partial(check, source) for source, _ in pairs)
    return folders
