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
"""Entries whose columns are made equally wide."""


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option(
    "-l", "long", is_flag=True, help="With permissions, replication, size and time of each."
)
@human
@click.option("-R", "recursive", is_flag=True, help="With all folders below.")
@as_json
def ls(path: str, long: bool, human: bool, recursive: bool, as_json: bool) -> None:
    """List a folder, or a single file. PATH is / by default.

    The time is that of the file where it came from, if that is known, or else when it came.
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
            print_json([entry.document() for entry in listed(grid, top, recursive)])
        elif not top.is_folder:
            click.echo(show(top, top.path))
        elif recursive:
            list_below(grid, top.path, show)
        else:
            for _, text in lines(grid.listdir(top.path), show):
                click.echo(text)


def listed(grid: QuickClient, top: Stat, recursive: bool) -> Iterator[Stat]:
    if not top.is_folder:
        return iter([top])
    return grid.client().walk(top.path) if recursive else grid.listdir(top.path)


def list_below(grid: QuickClient, top: str, show: Callable[[Stat, str], str]) -> None:
    """As `ls -R`: each folder under a line with its path; not those removed meanwhile."""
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
    """Each with its line; a page at a time has its columns under each other."""
    while page := list(islice(entries, PAGE)):
        width = max(len(permissions(entry)) for entry in page)
        for entry in page:
            yield entry, show(entry, entry.name, width=width)


def line(entry: Stat, name: str, *, long: bool, human: bool, width: int = 0) -> str:
    """:param width: of the permissions."""
    if not long:
        return shown(name)
    replication = "-" if entry.is_folder else str(entry.replication)
    size = human_bytes(entry.size) if human else str(entry.size)
    time = local_time(entry.mtime if entry.modified is None else entry.modified)
    leads = f" -> {shown(entry.target)}" if entry.kind == "link" else ""
    return f"{permissions(entry):<{width}} {replication:>2} {size:>14} {time} {shown(name)}{leads}"


def permissions(entry: Stat) -> str:
    """As ls: `-rw-r--r--`; only the first letter where nobody said which."""
    kind = {"folder": "d", "link": "l"}.get(entry.kind, "-")
    return kind if entry.mode is None else kind + filemode(entry.mode)[1:]


def local_time(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds):%Y-%m-%d %H:%M:%S}"


@click.command()
@click.argument("path", callback=grid_paths)
@as_json
def stat(path: str, as_json: bool) -> None:
    """Show everything about a file or folder; with --json also where each replica is.

    Of the times, `mtime` is when this version came into the grid, and `modified` when the file was
    changed where it came from.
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
        click.echo(f"leads to     {shown(found.target)}")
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
        click.echo(f"chunks       {found.chunk_count} of {found.chunk_bytes} bytes at most")
        click.echo(f"digest       {found.digest}")


def chunks_document(grid: Grid, found: Stat) -> list[dict[str, Any]]:
    """The chunks of a file, and of each replica where it lies, as its own server says."""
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
