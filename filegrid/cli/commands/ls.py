"""`filegrid ls` and `filegrid stat`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime
from functools import partial
from itertools import chain, islice
from stat import filemode
from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.common.connection import as_json, grid_paths, human
from filegrid.cli.common.output import Invocation, human_bytes, print_json, shown
from filegrid.errors import NoSuchPath, NotAFolder

if TYPE_CHECKING:
    from filegrid.cli.quick.client import QuickClient
    from filegrid.client.blocking import Grid
    from filegrid.client.stat import Stat

PAGE = 1000
"""The number of consecutive entries of a listing whose columns are aligned together."""


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option("-l", "long", is_flag=True, help="Show permissions, replication, size and time.")
@human
@click.option("-R", "recursive", is_flag=True, help="List subfolders recursively.")
@as_json
def ls(path: str, long: bool, human: bool, recursive: bool, as_json: bool) -> None:
    """List a folder or a file.

    PATH defaults to /. Times are the original modification times if they are known, and otherwise
    the upload times.
    """
    from filegrid.cli.quick.client import QuickClient

    show = partial(line, long=long, human=human)
    with QuickClient(Invocation.current()) as grid:
        if not (long or recursive or as_json):
            with suppress(NotAFolder):
                for name in grid.names(path):
                    click.echo(shown(name))
                return
        top = grid.stat(path)
        if as_json:
            print_json([entry.document() for entry in list_entries(grid, top, recursive)])
        elif not top.is_folder:
            click.echo(show(top, top.path))
        elif recursive:
            list_recursively(grid, top.path, show)
        else:
            for _, text in lines(grid.listdir(top.path), show):
                click.echo(text)


def list_entries(grid: QuickClient, top: Stat, recursive: bool) -> Iterator[Stat]:
    if not top.is_folder:
        return iter([top])
    return grid.client().walk(top.path) if recursive else grid.listdir(top.path)


def list_recursively(grid: QuickClient, top: str, show: Callable[[Stat, str], str]) -> None:
    """List folders recursively in the format of `ls -R`, skipping any that disappear meanwhile."""
    folders = [top]
    while folders:
        folder = folders.pop()
        below = []
        try:
            found = lines(grid.listdir(folder), show)
            first = next(found, None)
            click.echo(f"{shown(folder)}:" if folder == top else f"\n{shown(folder)}:")
            for entry, text in chain([first] if first else [], found):
                click.echo(text)
                if entry.is_folder:
                    below.append(entry.path)
        except (NoSuchPath, NotAFolder):
            if folder == top:
                raise
        folders += reversed(below)


def lines(entries: Iterator[Stat], show: Callable[..., str]) -> Iterator[tuple[Stat, str]]:
    """Yield each entry with its formatted line, aligning the columns one page at a time."""
    while page := list(islice(entries, PAGE)):
        width = max(len(permissions(entry)) for entry in page)
        for entry in page:
            yield entry, show(entry, entry.name, width=width)


def line(entry: Stat, name: str, *, long: bool, human: bool, width: int = 0) -> str:
    """Format one entry of a listing.

    :param width: the width of the permissions column.
    """
    if not long:
        return shown(name)
    replication = "-" if entry.is_folder else str(entry.replication)
    size = human_bytes(entry.size) if human else str(entry.size)
    time = local_time(entry.mtime if entry.modified is None else entry.modified)
    leads = f" -> {shown(entry.target)}" if entry.kind == "link" else ""
    return f"{permissions(entry):<{width}} {replication:>2} {size:>14} {time} {shown(name)}{leads}"


def permissions(entry: Stat) -> str:
    """Format a mode like `-rw-r--r--`, or return only the type letter if no mode is stored."""
    kind = {"folder": "d", "link": "l"}.get(entry.kind, "-")
    return kind if entry.mode is None else kind + filemode(entry.mode)[1:]


def local_time(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds):%Y-%m-%d %H:%M:%S}"


@click.command()
@click.argument("path", callback=grid_paths)
@as_json
def stat(path: str, as_json: bool) -> None:
    """Show the details of a file or folder.

    With --json, the output also lists the location of each replica. There, `mtime` is when this
    version was stored in the grid, and `modified` is the file's original modification time.
    """
    from filegrid.cli.quick.client import QuickClient

    with QuickClient(Invocation.current()) as grid:
        found = grid.stat(path)
        if as_json:
            chunks = [] if found.is_folder else chunks_document(grid.client(), found)
            print_json({**found.document(), "chunks": chunks})
            return
    click.echo(f"path         {shown(found.path)}")
    click.echo(f"kind         {found.kind}")
    if found.target:
        click.echo(f"target       {shown(found.target)}")
    if found.modified is not None:
        click.echo(f"modified     {local_time(found.modified)}")
    click.echo(f"stored       {local_time(found.mtime)}")
    click.echo(f"version      {found.version}")
    if found.mode is not None:
        click.echo(f"permissions  {permissions(found)} (0{found.mode:o})")
    if found.content_type:
        click.echo(f"type         {shown(found.content_type)}")
    for name, value in sorted(found.metadata.items()):
        click.echo(f"metadata     {shown(name)}={shown(value)}")
    if not found.is_folder:
        in_short = f" ({human_bytes(found.size)})" if found.size >= 1000 else ""
        click.echo(f"size         {found.size} bytes{in_short}")
        click.echo(f"replication  {found.replication}")
        click.echo(f"chunks       {found.chunk_count} of up to {found.chunk_bytes} bytes")
        click.echo(f"digest       {found.digest}")


def chunks_document(grid: Grid, found: Stat) -> list[dict[str, Any]]:
    """Return a file's chunks as JSON, with each replica's location as its server reports it."""
    from filegrid.client.tools.fsck import inspect_file

    return [
        {
            "id": placed.chunk.id.hex(),
            "length": placed.chunk.length,
            "digest": placed.chunk.digest.hex(),
            "offset": placed.index * found.chunk_bytes + placed.start,  # in the file
            "replicas": [replica.document() for replica in replicas],
        }
        for placed, replicas in grid.runner.run(lambda: inspect_file(grid.client, found))
    ]
