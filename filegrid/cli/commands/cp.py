"""`filegrid cp`: copy files within the grid."""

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
@click.option("-r", "recursive", is_flag=True, help="Copy folders recursively.")
@click.option("--force", is_flag=True, help="Overwrite existing files.")
def cp(sources: tuple[str, ...], target: str, recursive: bool, force: bool) -> None:
    """Copy files and folders within the grid.

    Copies SOURCE to TARGET, or into TARGET if it is a folder. With several sources, TARGET must be
    a folder.

    A copy shares its chunks with the original, so no data is transferred and a large file takes no
    longer than a small one. Permissions, times and metadata are preserved. A symbolic link given as
    SOURCE is followed; links inside folders are copied as links. If a file fails, the rest are
    still copied, and the exit code is that of the first failure.
    """
    from filegrid.client.tree import copy_folder

    if force:
        reject_same_names(sources)
    with open_grid() as grid, progress(target) as report:
        if len(sources) > 1 and not grid.stat(target).is_folder:
            raise NotAFolder("the target must be a folder when copying several files", target)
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
                    error.advice = "use -r to copy folders"
                report.failed(error)
