"""`filegrid cp`."""

from __future__ import annotations

from functools import partial

import click

from filegrid.cli.common.connection import grid_paths, into_folder, open_grid, reject_same_names
from filegrid.cli.common.progress import progress
from filegrid.errors import GridError, IsAFolder, NotAFolder
from filegrid.model import split_path


@click.command()
@click.argument("sources", metavar="SOURCE...", nargs=-1, required=True, callback=grid_paths)
@click.argument("target", callback=grid_paths)
@click.option("-r", "recursive", is_flag=True, help="Folders with all that is in them.")
@click.option("--force", is_flag=True, help="Replace files that exist.")
def cp(sources: tuple[str, ...], target: str, recursive: bool, force: bool) -> None:
    """Copy the file SOURCE to TARGET, or into TARGET if that is a folder; or several files into the
    folder TARGET.

    Copies share what they hold, so that no byte is moved, and a large file takes no longer than a
    small one. Permissions, times and metadata go along. What a
    link leads to is copied; links in folders stay links. Where a file fails, the others go on; the
    exit code is that of the first failure.
    """
    from filegrid.client.tree import copy_folder

    if force:
        reject_same_names(sources)
    with open_grid() as grid, progress(target) as report:
        if len(sources) > 1 and not grid.stat(target).is_folder:
            raise NotAFolder("several files are copied into a folder", target)
        for source in sources:
            try:
                names = split_path(source)
                goal = into_folder(grid, target, names[-1]) if names else target
                if recursive and grid.stat(source).is_folder:
                    work = partial(copy_folder, grid.client, source, goal, overwrite=force)
                    grid.runner.run(partial(work, report=report))
                else:
                    grid.copy(source, goal, overwrite=force)
            except GridError as error:
                if isinstance(error, IsAFolder) and error.subject == source:
                    error.advice = "copy it with -r"
                report.failed(error)
