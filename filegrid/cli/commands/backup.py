"""`filegrid backup`, and what is done with one when all heads are lost."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path

import click

from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import human_bytes, print_json


@click.command()
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@as_json
def backup(file: Path, as_json: bool) -> None:
    """Save a backup of the grid's metadata in FILE, at any time.

    The backup can also contain, unencrypted, the data of recently written small files (up to
    grid.inline_bytes). The data of larger files is never included.
    """
    with open_grid() as grid:
        made = grid.backup(file)
    if as_json:
        print_json(asdict(made))
        return
    click.echo(
        f"{made.path}: {made.files} files of {human_bytes(made.bytes)}"
        f" as of log entry {made.log_index}, {human_bytes(made.size)}"
    )


@click.command("discard-unknown")
@click.option("--dry-run", is_flag=True, help="Only say how much it is.")
def discard_unknown(dry_run: bool) -> None:
    """Delete chunks that are kept although no file refers to them.

    After a restore or a rebuild the chunk servers keep what this grid's history does not know:
    it may be all that is left of some file. What was given up during uploads is kept as well,
    where it is very much at once. Only an operator may give these up.
    """
    with open_grid() as grid:
        count = grid.discard_unknown(dry_run=dry_run)
    click.echo(f"{count} chunks {'would be' if dry_run else 'are'} let go")
