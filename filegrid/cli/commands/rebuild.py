"""`filegrid rebuild`: create a new grid home from the chunk servers' data alone."""

from __future__ import annotations

import random
import sqlite3
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from filegrid.cli.commands.restore import (
    first_head_option,
    new_home_option,
    old_home_option,
    start_advice,
    warn_about_grants,
)
from filegrid.cli.common.connection import as_json
from filegrid.cli.common.output import counted, print_json, shown
from filegrid.config.schema import expand_home
from filegrid.deploy.surviving_state import newest_backup, scan, stored_revocations
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage.backup_file import HEADER_BYTES, STORED_AS

if TYPE_CHECKING:
    from filegrid.deploy.previous_home import PreviousHome
    from filegrid.head.recovery.rebuild import RebuildResult

MAX_SHOWN = 20
"""The maximum number of /lost+found paths to print. `--json` lists all."""


@click.command()
@new_home_option
@old_home_option
@first_head_option
@click.option(
    "--without-backup", is_flag=True, help="Ignore any metadata backups among the chunks."
)
@as_json
def rebuild(home: Path, old: Path, head: str, without_backup: bool, as_json: bool) -> None:
    """Recover files from chunks alone, as a last resort.

    Use this to build a new grid when all heads and backup files are lost. Each chunk records the
    file that it belongs to. The namespace starts from the newest automatic backup among the chunks,
    if there is one. Newer complete files get the path under which they were written, and incomplete
    files go to /lost+found. The result is a best effort and may differ from the lost grid.
    """
    from filegrid.deploy.local_grid import LocalGrid
    from filegrid.deploy.local_setup import make_home
    from filegrid.deploy.previous_home import PreviousHome

    LocalGrid(old).require_stopped()
    previous_home = PreviousHome.find(old)
    replication = previous_home.shape.settings.get("grid.replication", "3")
    made: list[_RebuildOutcome] = []
    make_home(
        expand_home(home).resolve(),
        previous_home.shape,
        previous_home=previous_home,
        fill=lambda staging: made.append(
            _rebuild(
                previous_home,
                staging,
                head=head,
                replication=int(replication),
                with_backup=not without_backup,
            )
        ),
    )
    _print_outcome(expand_home(home).resolve(), head, made[0], as_json=as_json)
    warn_about_grants(previous_home)


@dataclass(frozen=True, slots=True, kw_only=True)
class _RebuildOutcome:
    rebuilt: RebuildResult
    backup: BackupHeader | None
    lineage: int
    chunks: int
    damaged: int


def _print_outcome(home: Path, head: str, made: _RebuildOutcome, *, as_json: bool) -> None:
    header = made.backup
    if as_json:
        backup = header and {
            "made": header.made_ms / 1000,
            "files": header.files,
            "log_index": header.index,
            "lineage": header.lineage,
        }
        counts = {"chunks": made.chunks, "damaged_chunks": made.damaged, "lineage": made.lineage}
        print_json({"best_effort": True, **asdict(made.rebuilt), **counts, "backup": backup})
        return
    click.echo(f"Found {counted(made.chunks, 'chunk')}, {made.damaged} of them damaged.")
    if header is None:
        click.echo("No backup was found among them.")
    else:
        click.echo(f"The newest backup among them has {counted(header.files, 'file')}.")
        click.echo(f"Chunks are missing for {made.rebuilt.lacking} of those files.")
    click.echo(
        f"Recovered {counted(made.rebuilt.found, 'file')} from chunks that are in no backup."
    )
    click.echo(f"Put {counted(len(made.rebuilt.lost), 'file version')} in /lost+found.")
    for path in made.rebuilt.lost[:MAX_SHOWN]:
        click.echo(f"  {shown(path)}")
    if len(made.rebuilt.lost) > MAX_SHOWN:
        click.echo("  ...")
    click.echo(
        "Recovered files have the permissions and times with which they were stored. Chunks do "
        "not record links, empty files or later changes."
    )
    click.echo(
        f"The new grid has lineage {made.lineage}. Recovery is a best effort, so review the files."
    )
    click.echo(f"Start {start_advice(home, head)}")


def _rebuild(
    previous_home: PreviousHome, home: Path, *, head: str, replication: int, with_backup: bool
) -> _RebuildOutcome:
    """Scan the chunks in the new home, and build the first head's data folder from them."""
    from filegrid.head.recovery.lineage import NewLineage, begin_lineage, open_image
    from filegrid.head.recovery.rebuild import initialize_empty_state, rebuild
    from filegrid.head.recovery.salvage import Salvage
    from filegrid.head.state.schema import open_schema
    from filegrid.storage.disk import RealDisk

    disk, salvage, grid_id = RealDisk(), Salvage(), previous_home.grid_id
    stores = [scan(path, grid_id, salvage) for path in previous_home.chunk_folders(home)]
    stored = salvage.take(STORED_AS)
    backup = newest_backup(stored, stores) if with_backup else None
    rebuilt: list[RebuildResult] = []

    def fill(path: str) -> sqlite3.Connection:
        if backup is not None:
            _, read = backup
            database = open_image(disk, path, lambda size, at: read(size, HEADER_BYTES + at))
        else:
            database = disk.database(path)
            open_schema(database)
            initialize_empty_state(database, grid_id)
        rebuilt.append(rebuild(database, salvage, replication=replication))
        return database

    header = backup[0] if backup is not None else None
    highest = max(
        previous_home.highest_lineage, salvage.highest_lineage, header.lineage if header else 0
    )
    birth = NewLineage(
        grid_id=grid_id,
        name=head,
        lineage=highest + 1,
        rng=random.SystemRandom(),
        had_grants=previous_home.had_grants,
    )
    begin_lineage(
        disk,
        str(home / "nodes" / head),
        birth,
        fill,
        stored_revocations(previous_home.chunk_folders(home)),
        [*previous_home.nodes, head],
    )
    return _RebuildOutcome(
        rebuilt=rebuilt[0],
        backup=header,
        lineage=birth.lineage,
        chunks=len(salvage.chunk_ids),
        damaged=sum(len(store.damaged) for store in stores),
    )
