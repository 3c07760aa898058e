"""Files on their way, as coroutines on the client's reactor; also many at the same time."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from stat import S_ISDIR
from typing import Any

from fsspec.callbacks import DEFAULT_CALLBACK

from filegrid.client import GridClient
from filegrid.fsspec.verbs import do_all, look, make


async def upload(
    client: GridClient,
    source: Any,
    path: str,
    callback: Any = DEFAULT_CALLBACK,
    mode: str = "overwrite",
    **choices: Any,
) -> None:
    """A file of this machine; of a folder, only itself.

    :param choices: as of :meth:`GridClient.put`.
    """
    local = Path(source)
    info = await client.runtime.threads.run(local.stat)
    if S_ISDIR(info.st_mode):
        await client.mkdir(path, parents=True)
        return
    callback.set_size(info.st_size)
    choices |= {"overwrite": mode != "create", "moved": callback.relative_update}
    await make(client, path, partial(client.put, local, path, **choices))


async def download(
    client: GridClient, path: str, target: Any, callback: Any = DEFAULT_CALLBACK
) -> None:
    """To a file of this machine; of a folder, only itself."""
    stat, local = await look(client, path), Path(target)
    folder = local if stat.is_folder else local.parent
    await client.runtime.threads.run(partial(folder.mkdir, parents=True, exist_ok=True))
    if not stat.is_folder:
        callback.set_size(stat.size)
        await client.get(path, local, moved=callback.relative_update)


async def duplicate(
    client: GridClient, source: str, target: str, callback: Any = DEFAULT_CALLBACK
) -> None:
    """Within the grid, which moves no byte; of a folder, only itself."""
    if (await look(client, source)).is_folder:
        await client.mkdir(target, parents=True)
    else:
        work = partial(client.copy, source, target, overwrite=True)
        await make(client, target, work, source)


class Pairs:
    """Stands in for a file system where fsspec goes from one file to the next: it notes what is to
    go where, so that all can go at the same time."""

    def __init__(self, fs: Any) -> None:
        self._fs = fs
        self._noted: list[tuple[Any, Any]] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._fs, name)

    def cp_file(self, source: Any, target: Any, **kwargs: Any) -> None:
        self._noted.append((self._strip_protocol(source), self._strip_protocol(target)))

    def get_file(self, source: Any, target: Any, **kwargs: Any) -> None:
        self._noted.append((self._strip_protocol(source), target))

    def put_file(self, source: Any, target: Any, **kwargs: Any) -> None:
        self._noted.append((source, self._strip_protocol(target)))

    def move(
        self,
        verb: Callable[..., Coroutine[Any, Any, None]],
        callback: Any = DEFAULT_CALLBACK,
        *,
        skip: bool = False,
    ) -> None:
        """Let them go.

        :param verb: one of those above.
        :param skip: those whose source is gone by now.
        """
        client = self.grid.client
        callback.set_size(len(self._noted))

        async def one(source: Any, target: Any) -> None:
            with callback.branched(source, target) as child:
                try:
                    await verb(client, source, target, child)
                except FileNotFoundError:
                    if not skip:
                        raise
            callback.relative_update(1)

        self._run(partial(do_all, [partial(one, *pair) for pair in self._noted]))
