"""`filegrid backup` and `filegrid discard-unknown`."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path

import click

from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import counted, human_bytes, print_json


@click.command()
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@as_json
def backup(file: Path, as_json: bool) -> None:
    """Save a backup of the grid's metadata to FILE.

    The grid stays online. The backup can also contain, unencrypted, the data of recently written
    small files (up to grid.inline_bytes). The data of larger files is never included.
    """
    with open_grid() as grid:
        made = grid.backup(file)
    if as_json:
        print_json(asdict(made))
        return
    click.echo(
        f"{made.path}: backed up the metadata of {counted(made.files, 'file')} "
        f"({human_bytes(made.bytes)}) as of log entry {made.log_index}; the backup is "
        f"{human_bytes(made.size)}"
    )


@click.command("discard-unknown")
@click.option("--dry-run", is_flag=True, help="Only report how many chunks would be deleted.")
def discard_unknown(dry_run: bool) -> None:
    """Delete unreferenced chunks that were kept for safety.

    After a restore or a rebuild, chunk servers keep the chunks that the metadata does not know,
    because they may be the only remains of a file. Chunks of abandoned uploads are also kept if
    there are very many at once. Requires an operator certificate.
    """
    with open_grid() as grid:
        count = grid.discard_unknown(dry_run=dry_run)
    click.echo(f"{counted(count, 'chunk')} {'would' if dry_run else 'will'} be deleted")
