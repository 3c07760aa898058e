"""`filegrid mkdir`, `mv`, `rm`, `cat` and `digest`."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from filegrid.cli.common.connection import (
    as_json,
    for_each_path,
    grid_paths,
    into_folder,
    open_grid,
    reject_same_names,
)
from filegrid.cli.common.local_path import STDIO, LocalPath
from filegrid.cli.common.output import Invocation, print_json, standard_input
from filegrid.errors import FolderNotEmpty, NoSuchPath, NotAFolder
from filegrid.model import split_path


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, callback=grid_paths)
@click.option(
    "-p", "parents", is_flag=True, help="Create missing parents; no error if the folder exists."
)
def mkdir(paths: tuple[str, ...], parents: bool) -> None:
    """Create folders."""
    missing = NoSuchPath, "use -p to create missing parents"
    with open_grid() as grid:
        for_each_path(paths, lambda path: grid.mkdir(path, parents=parents), missing)


@click.command()
@click.argument("sources", metavar="SOURCE...", nargs=-1, required=True, callback=grid_paths)
@click.argument("target", callback=grid_paths)
@click.option("--force", is_flag=True, help="Overwrite existing files.")
def mv(sources: tuple[str, ...], target: str, force: bool) -> None:
    """Move or rename files and folders.

    Renames SOURCE to TARGET, or moves it into TARGET if that is a folder. With several sources,
    TARGET must be a folder. Each move is atomic, regardless of the size of a folder.
    """
    if force:
        reject_same_names(sources)
    with open_grid() as grid:
        if len(sources) > 1 and not grid.stat(target).is_folder:
            raise NotAFolder("the target must be a folder when moving several paths", target)

        def move(source: str) -> None:
            names = split_path(source)
            goal = into_folder(grid, target, names[-1]) if names else target
            grid.rename(source, goal, overwrite=force)

        for_each_path(sources, move)


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, callback=grid_paths)
@click.option("-r", "recursive", is_flag=True, help="Remove folders and their contents.")
@click.option(
    "--now",
    is_flag=True,
    help="Delete permanently instead of moving to the trash. The space is freed after a grace "
    "period for readers; see 'filegrid df'.",
)
def rm(paths: tuple[str, ...], recursive: bool, now: bool) -> None:
    """Move files and folders to the trash.

    They can be restored with 'filegrid trash restore' until they expire.
    """
    full = FolderNotEmpty, "use -r to remove it with its contents"
    with open_grid() as grid:
        for_each_path(paths, lambda path: grid.remove(path, recursive=recursive, now=now), full)


@click.command()
@click.argument("path", callback=grid_paths)
@click.option("--offset", type=click.IntRange(min=0), default=0, help="Start at this byte offset.")
@click.option("--length", type=click.IntRange(min=0), help="Print at most this many bytes.")
def cat(path: str, offset: int, length: int | None) -> None:
    """Write a file to standard output.

    All data is verified against its digest before it is written.
    """
    with open_grid() as grid:
        for piece in grid.stream(path, offset, length):
            sys.stdout.buffer.write(piece)
        sys.stdout.buffer.flush()


@click.command()
@click.argument("local", type=LocalPath())
@click.option(
    "--chunk-bytes",
    type=click.IntRange(min=1),
    help="The grid's chunk size.  [default: from the configuration, or 64 MiB]",
)
@as_json
@click.pass_obj
def digest(invocation: Invocation, local: Path, chunk_bytes: int | None, as_json: bool) -> None:
    """Compute the grid digest of a local file.

    The result is the digest that 'filegrid stat' would show after an upload. Use - for standard
    input. The grid is not contacted.
    """
    from filegrid.client.local.streams import local_errors
    from filegrid.hashing import file_digest

    chunk_bytes = chunk_bytes or configured_chunk_bytes(invocation)
    with local_errors(local):
        if local == STDIO:
            size, found = file_digest(standard_input(), chunk_bytes)
        else:
            with open(local, "rb") as file:
                size, found = file_digest(file, chunk_bytes)
    if as_json:
        print_json(
            {"path": str(local), "size": size, "digest": found.hex(), "chunk_bytes": chunk_bytes}
        )
    else:
        click.echo(found.hex())


def configured_chunk_bytes(invocation: Invocation) -> int:
    """Return the configured chunk size, or the default if there is no configuration."""
    from filegrid.config.client import load_client
    from filegrid.model import DEFAULT_CHUNK_BYTES

    try:
        file = invocation.config_file()
    except NoSuchPath:
        if invocation.grid:
            raise
        return DEFAULT_CHUNK_BYTES
    return load_client(file).grid.chunk_bytes
