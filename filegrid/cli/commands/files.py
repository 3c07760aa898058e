"""`filegrid mkdir, mv, rm, cat, digest`."""

from __future__ import annotations

import sys
from pathlib import Path

import click

from filegrid.cli.common.connection import (
    as_json,
    each,
    grid_paths,
    into_folder,
    open_grid,
    reject_same_names,
)
from filegrid.cli.common.local_path import STDIO, Local
from filegrid.cli.common.output import Invocation, print_json, standard_input
from filegrid.errors import FolderNotEmpty, NoSuchPath, NotAFolder
from filegrid.model import split_path


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, callback=grid_paths)
@click.option("-p", "parents", is_flag=True, help="Make missing parents; no error if it exists.")
def mkdir(paths: tuple[str, ...], parents: bool) -> None:
    """Create folders."""
    missing = NoSuchPath, "with -p it is made as well"
    with open_grid() as grid:
        each(paths, lambda path: grid.mkdir(path, parents=parents), missing)


@click.command()
@click.argument("sources", metavar="SOURCE...", nargs=-1, required=True, callback=grid_paths)
@click.argument("target", callback=grid_paths)
@click.option("--force", is_flag=True, help="Replace files of the same name.")
def mv(sources: tuple[str, ...], target: str, force: bool) -> None:
    """Rename SOURCE to TARGET, or move it into TARGET if that is a folder; or several into the
    folder TARGET.

    Each is one step, however much a folder holds.
    """
    if force:
        reject_same_names(sources)
    with open_grid() as grid:
        if len(sources) > 1 and not grid.stat(target).is_folder:
            raise NotAFolder("several are moved into a folder", target)

        def move(source: str) -> None:
            names = split_path(source)
            goal = into_folder(grid, target, names[-1]) if names else target
            grid.rename(source, goal, overwrite=force)

        each(sources, move)


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, callback=grid_paths)
@click.option("-r", "recursive", is_flag=True, help="Remove folders with all that is in them.")
@click.option(
    "--now",
    is_flag=True,
    help="For good, not into the trash. Its room is free once nobody can be reading it any more:"
    " see 'filegrid df'.",
)
def rm(paths: tuple[str, ...], recursive: bool, now: bool) -> None:
    """Remove files and folders; they stay in the trash for a while."""
    full = FolderNotEmpty, "remove it with all that is in it: -r"
    with open_grid() as grid:
        each(paths, lambda path: grid.remove(path, recursive=recursive, now=now), full)


@click.command()
@click.argument("path", callback=grid_paths)
@click.option("--offset", type=click.IntRange(min=0), default=0, help="Begin at this byte.")
@click.option("--length", type=click.IntRange(min=0), help="Print this many bytes at most.")
def cat(path: str, offset: int, length: int | None) -> None:
    """Print the bytes of a file; each was verified before it is printed."""
    with open_grid() as grid:
        for piece in grid.stream(path, offset, length):
            sys.stdout.buffer.write(piece)
        sys.stdout.buffer.flush()


@click.command()
@click.argument("local", type=Local())
@click.option(
    "--chunk-bytes",
    type=click.IntRange(min=1),
    help="Length of the grid's chunks.  [default: as the configuration says, or 64 MiB]",
)
@as_json
@click.pass_obj
def digest(invocation: Invocation, local: Path, chunk_bytes: int | None, as_json: bool) -> None:
    """Print the digest that `stat` would show for this local file, or for - standard input.

    No grid is asked.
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
    """The grid's, where a configuration is found."""
    from filegrid.config.client import load_client
    from filegrid.model import DEFAULT_CHUNK_BYTES

    try:
        file = invocation.config_file()
    except NoSuchPath:
        if invocation.grid:
            raise
        return DEFAULT_CHUNK_BYTES
    return load_client(file).grid.chunk_bytes
