"""`filegrid put` and `filegrid get`."""

from __future__ import annotations

import sys
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, TypeAlias

import click

from filegrid.cli.common.connection import grid_paths, into_folder, note_too_few_servers, open_grid
from filegrid.cli.common.local_path import STDIO, LocalPath
from filegrid.cli.common.output import standard_input
from filegrid.cli.common.progress import progress
from filegrid.errors import IsAFolder, NoSuchPath
from filegrid.model import MAX_REPLICATION

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid

Work: TypeAlias = Callable[..., Coroutine[Any, Any, None]]

PIECE_BYTES = 1024 * 1024

_Recursive = click.option(
    "-r",
    "recursive",
    is_flag=True,
    help="Transfer folders recursively. If there is one source folder, the target receives its "
    "contents.",
)

_Checksum = click.option(
    "--checksum",
    is_flag=True,
    help="Compare existing files by digest, not only by size and time.",
)


@click.command()
@click.argument(
    "sources",
    metavar="LOCAL...",
    nargs=-1,
    required=True,
    type=LocalPath(),
)
@click.argument("path", callback=grid_paths)
@_Recursive
@click.option(
    "--replication",
    type=click.IntRange(1, MAX_REPLICATION),
    help="Number of replicas of each chunk.",
)
@click.option("--force", is_flag=True, help="Overwrite existing files.")
@click.option(
    "-L",
    "follow",
    is_flag=True,
    help="With -r, upload the files that symbolic links point to instead of the links.",
)
@_Checksum
@click.option("--type", "content_type", help="Set the HTTP content type of the file.")
@click.option(
    "--meta",
    "metadata",
    metavar="KEY=VALUE",
    multiple=True,
    help="Set a metadata entry on the file. Repeatable.",
)
def put(
    sources: tuple[Path, ...],
    path: str,
    recursive: bool,
    replication: int | None,
    force: bool,
    follow: bool,
    checksum: bool,
    content_type: str | None,
    metadata: tuple[str, ...],
) -> None:
    """Upload files and folders.

    Uploads LOCAL as PATH, or into PATH if that is a folder. Use - to read standard input. With
    several sources, PATH must be a folder. Permissions and times are preserved.

    With -r or several sources, files that already exist are skipped, so a second run sends only new
    files; --force also sends changed ones. Symbolic links are stored as links. Devices, pipes and
    sockets are skipped and listed at the end. If a file fails, the rest are still uploaded, and the
    exit code is that of the first failure.
    """
    is_tree = len(sources) > 1 or (recursive and sources[0].is_dir())
    entries = parse_metadata(metadata)
    if is_tree and (content_type or entries):
        raise click.UsageError("--type and --meta apply only to a single file")
    if is_tree and STDIO in sources:
        raise click.UsageError("standard input cannot be uploaded together with other files")
    with open_grid() as grid:
        if is_tree:
            from filegrid.client.tree import upload_folder, upload_into

            work: Work = partial(upload_folder, grid.client, sources[0], path)
            if len(sources) > 1:
                work = partial(upload_into, grid.client, sources, path, recursive=recursive)
            choices = {"replication": replication, "follow": follow}
            transfer(grid, path, partial(work, **choices), overwrite=force, checksum=checksum)
        else:
            from filegrid.client.sync.names import grid_name

            target = (
                path if sources[0] == STDIO else into_folder(grid, path, grid_name(sources[0].name))
            )
            asks_more = force or replication or content_type or entries
            if checksum and not asks_more and has_same_bytes(grid, sources[0], target):
                return
            put_one(
                grid,
                sources[0],
                target,
                replication=replication,
                overwrite=force,
                content_type=content_type,
                metadata=entries,
            )
        note_too_few_servers(grid, replication)


def parse_metadata(texts: tuple[str, ...]) -> dict[str, str]:
    """Parse `KEY=VALUE` arguments."""
    found = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not key or not equals:
            raise click.UsageError(f"--meta takes KEY=VALUE, not {text!r}")
        found[key] = value
    return found


def has_same_bytes(grid: Grid, local: Path, path: str) -> bool:
    """Return whether `local` and `path` are both regular files with the same digest."""
    from filegrid.client.local.compare import is_same

    try:
        stat = grid.stat(path)
    except NoSuchPath:
        return False
    if local == STDIO or stat.kind != "file" or not local.is_file():
        return False
    return grid.runner.run(lambda: is_same(grid.client.context.runtime, local, stat))


def put_one(grid: Grid, local: Path, target: str, **choices: Any) -> None:
    from filegrid.client.local.source import is_stream
    from filegrid.client.local.streams import local_errors

    if local == STDIO:
        put_stream(grid, standard_input(), target, **choices)
        return
    if is_stream(local):
        with local_errors(local), local.open("rb", buffering=0) as source:
            put_stream(grid, source, target, **choices)
        return
    with progress(target) as report:
        if local.is_file():
            report.expect_all(1, local.stat().st_size)
        work = partial(grid.client.put, local, target, moved=report.moved, noted=report.noted)
        grid.runner.run(lambda: work(**choices))


def put_stream(grid: Grid, source: BinaryIO, path: str, **choices: Any) -> None:
    """Upload a stream. The main thread reads it, so that Ctrl-C interrupts a blocked read."""
    is_typed = source.isatty()
    with grid.writer(path, **choices) as file, progress(path, is_typed=is_typed) as report:
        while piece := source.read(PIECE_BYTES):
            file.write(piece)
            report.moved(len(piece))


def transfer(grid: Grid, title: str, work: Work, *, overwrite: bool, checksum: bool) -> None:
    """Run an upload or download of many files, with a progress bar."""
    with progress(title) as report:
        grid.runner.run(lambda: work(overwrite=overwrite, checksum=checksum, report=report))


@click.command()
@click.argument("paths", metavar="PATH...", nargs=-1, required=True, callback=grid_paths)
@click.argument("local", type=LocalPath())
@_Recursive
@click.option("--force", is_flag=True, help="Overwrite existing local files.")
@_Checksum
def get(paths: tuple[str, ...], local: Path, recursive: bool, force: bool, checksum: bool) -> None:
    """Download files and folders.

    Downloads PATH as LOCAL, or into LOCAL if that is a folder. Use - to write to standard output.
    With several sources, LOCAL must be a folder. Each file appears atomically: an existing file is
    replaced only when the download is complete.

    With -r or several sources, permissions and times are restored, files that already exist are
    skipped, and existing symbolic links are not followed. If a file fails, the rest are still
    downloaded, and the exit code is that of the first failure.
    """
    path = paths[0]
    with open_grid() as grid:
        if local == STDIO:
            for one in paths:
                for piece in grid.stream(one):
                    sys.stdout.buffer.write(piece)
            sys.stdout.buffer.flush()
            return
        from filegrid.client.tree import download_folder, download_into

        if len(paths) > 1:
            work: Work = partial(download_into, grid.client, paths, local, recursive=recursive)
            transfer(grid, str(local), work, overwrite=force, checksum=checksum)
            return
        found = grid.stat(path)
        if found.is_folder and not recursive:
            raise IsAFolder("is a folder", path, advice="use -r to download folders")
        if found.is_folder:
            work = partial(download_folder, grid.client, path, local)
            transfer(grid, path, work, overwrite=force, checksum=checksum)
            return
        from filegrid.client.local.source import is_stream
        from filegrid.client.sync.names import local_name

        target = local / local_name(found.name) if local.is_dir() else local
        if is_stream(target):
            grid.get(path, target)
            return
        if checksum and not force and has_same_bytes(grid, target, path):
            return
        with progress(path) as report:
            report.expect_all(1, found.size)
            grid.runner.run(
                lambda: grid.client.get(path, target, overwrite=force, moved=report.moved)
            )
