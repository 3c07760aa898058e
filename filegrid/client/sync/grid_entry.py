"""A file, link or folder of the grid, as an entry of a transfer."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from filegrid.client import Content, FileClient, Stat
from filegrid.client.local.compare import is_same
from filegrid.client.local.source import read_small
from filegrid.client.sync.decision import EntryInfo
from filegrid.errors import GridError
from filegrid.runtime import Runtime


class GridEntry(NamedTuple):
    """An entry of a :class:`~filegrid.client.sync.grid_tree.GridTree`."""

    client: FileClient
    name: str
    stat: Stat
    content: Content | None = None
    """The opened file, if the listing included its manifest."""

    @property
    def location(self) -> str:
        return self.stat.path

    @property
    def entry_info(self) -> EntryInfo:
        stat = self.stat
        time_ns = stat.modified_ns if stat.is_folder else stat.dated_ns
        return EntryInfo(stat.kind, stat.size, time_ns, stat.mode, stat.target, stat.replication)

    async def open(self) -> Content:
        """Open the file for reading."""
        return self.content or await self.client.open_read(self.stat.path)


async def compare_with_local(
    runtime: Runtime, files: Sequence[tuple[Path, Stat]]
) -> list[bool | GridError]:
    """Return for each pair whether the local file has the same digest as the grid file."""
    results: list[bool | GridError] = []
    contents = await runtime.threads.run(read_small, [path for path, _ in files])
    for (path, stat), content in zip(files, contents, strict=True):
        try:
            if isinstance(content, GridError):
                raise content
            results.append(await is_same(runtime, path if content is None else content.data, stat))
        except GridError as error:
            results.append(error)
    return results
