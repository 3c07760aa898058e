"""Upload, download and copy files, as coroutines for the client's reactor."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from stat import S_ISDIR
from typing import Any

from fsspec.callbacks import DEFAULT_CALLBACK

from filegrid.client import GridClient, make_folders
from filegrid.fsspec.operations import create_with_parents, do_all, stat_following_links
from filegrid.fsspec.plans import Pairs


async def upload(
    client: GridClient,
    source: Any,
    path: str,
    callback: Any = DEFAULT_CALLBACK,
    **choices: Any,
) -> None:
    """Upload a local file. For a folder, create the folder without its contents.

    :param choices: the options of :meth:`GridClient.put`.
    """
    local = Path(source)
    info = await client.runtime.threads.run(local.stat)
    if S_ISDIR(info.st_mode):
        await client.mkdir(path, parents=True)
        return
    callback.set_size(info.st_size)
    choices["moved"] = callback.relative_update
    await create_with_parents(client, path, partial(client.put, local, path, **choices))


async def download(
    client: GridClient, path: str, target: Any, callback: Any = DEFAULT_CALLBACK, **choices: Any
) -> None:
    """Download a file. For a folder, create the local folder without its contents."""
    stat, local = await stat_following_links(client, path), Path(target)
    folder = local if stat.is_folder else local.parent
    await client.runtime.threads.run(make_folders, folder)
    if not stat.is_folder:
        callback.set_size(stat.size)
        await client.get(path, local, moved=callback.relative_update, **choices)


async def duplicate(
    client: GridClient, source: str, target: str, callback: Any = DEFAULT_CALLBACK, **choices: Any
) -> None:
    """Copy a file within the grid without moving data. For a folder, create only the folder."""
    if (await stat_following_links(client, source)).is_folder:
        await client.mkdir(target, parents=True)
    else:
        work = partial(client.copy, source, target, **choices)
        await create_with_parents(client, target, work, source)


async def transfer_all(
    client: GridClient,
    verb: Callable[..., Coroutine[Any, Any, None]],
    pairs: Pairs,
    callback: Any = DEFAULT_CALLBACK,
    *,
    skip_missing: bool = False,
) -> None:
    """Run :func:`upload`, :func:`download` or :func:`duplicate` for each pair.

    Pairs run concurrently, unless a target is another pair's source or target: then order matters.

    :param skip_missing: skip sources that do not exist.
    """
    callback.set_size(len(pairs))

    async def one(source: str, target: str) -> None:
        with callback.branched(source, target) as child:
            try:
                await verb(client, source, target, child)
            except FileNotFoundError:
                if not skip_missing:
                    raise
        callback.relative_update(1)

    moved = [pair for pair in pairs if pair[0] != pair[1]]
    targets = {target for _, target in moved}
    if len(targets) == len(moved) and targets.isdisjoint(source for source, _ in moved):
        await do_all(partial(one, *pair) for pair in pairs)
    else:
        for pair in pairs:
            await one(*pair)
