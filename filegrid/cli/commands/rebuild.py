"""`filegrid rebuild`: a new grid home from the chunk servers' data alone."""

from __future__ import annotations

import random
import sqlite3
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from filegrid.cli.commands.restore import FirstHead, New, Old, start_advice, tell_of_grants
from filegrid.cli.common.connection import as_json
from filegrid.cli.common.output import print_json, shown
from filegrid.config.schema import expanded
from filegrid.deploy.surviving_state import newest, revoked, scan
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage.backup_file import HEADER_BYTES, STORED_AS

if TYPE_CHECKING:
    from filegrid.deploy.previous_home import PreviousHome
    from filegrid.head.recovery.rebuild import Rebuilt

MAX_SHOWN = 20
"""Lines about /lost+found; `--json` has all."""


@click.command()
@New
@Old
@FirstHead
@click.option("--without-backup", is_flag=True, help="Use the chunks alone.")
@as_json
def rebuild(home: Path, old: Path, head: str, without_backup: bool, as_json: bool) -> None:
    """Build a new grid from a lost grid's chunks, when all heads and backups are lost.

    Chunks say which file they are of. The names are taken from the newest backup that the grid kept
    in itself, where one is found; whole files that are newer get the path that they were written
    as, what is not whole goes to /lost+found. This is the best that can be done, not what was.
    """
    from filegrid.deploy.local_grid import LocalGrid
    from filegrid.deploy.local_setup import make_home
    from filegrid.deploy.previous_home import PreviousHome

    LocalGrid(old).need_stopped()
    previous_home = PreviousHome.find(old)
    replication = previous_home.shape.settings.get("grid.replication", "3")
    made: list[_Made] = []
    make_home(
        expanded(home).resolve(),
        previous_home.shape,
        previous_home=previous_home,
        fill=lambda corner: made.append(
            _rebuild(
                previous_home,
                corner,
                head=head,
                replication=int(replication),
                with_backup=not without_backup,
            )
        ),
    )
    _tell(expanded(home).resolve(), head, made[0], as_json=as_json)
    tell_of_grants(previous_home)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Made:
    rebuilt: Rebuilt
    backup: BackupHeader | None
    lineage: int
    chunks: int
    damaged: int


def _tell(home: Path, head: str, made: _Made, *, as_json: bool) -> None:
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
    click.echo(f"{made.chunks} chunks were found, {made.damaged} of them damaged.")
    if header is None:
        click.echo("No backup was found among them.")
    else:
        click.echo(f"The newest backup among them has {header.files} files.")
        click.echo(f"Of {made.rebuilt.lacking} of these, chunks are not there.")
    click.echo(f"{made.rebuilt.found} files were made of chunks that no backup knows.")
    click.echo(f"{len(made.rebuilt.lost)} versions of files went to /lost+found.")
    for path in made.rebuilt.lost[:MAX_SHOWN]:
        click.echo(f"  {shown(path)}")
    if len(made.rebuilt.lost) > MAX_SHOWN:
        click.echo("  ...")
    click.echo(
        "Permissions and times are those with which files were stored."
        " Of links, empty files and later changes chunks know nothing."
    )
    click.echo(f"This is the best effort, in lineage {made.lineage}: look through it.")
    click.echo(f"Start {start_advice(home, head)}")


def _rebuild(
    previous_home: PreviousHome, home: Path, *, head: str, replication: int, with_backup: bool
) -> _Made:
    """Scan what the new home has inherited, and make its first head's data of it."""
    from filegrid.head.recovery.lineage import Birth, begin_lineage, open_image
    from filegrid.head.recovery.rebuild import begin_anew, rebuild
    from filegrid.head.recovery.salvage import Salvage
    from filegrid.head.state.schema import open_schema
    from filegrid.storage.disk import RealDisk

    disk, salvage, grid_id = RealDisk(), Salvage(), previous_home.grid_id
    stores = [scan(path, grid_id, salvage) for path in previous_home.chunk_folders(home)]
    stored = salvage.take(STORED_AS)
    backup = newest(stored, stores) if with_backup else None
    rebuilt: list[Rebuilt] = []

    def fill(path: str) -> sqlite3.Connection:
        if backup is not None:
            _, read = backup
            database = open_image(disk, path, lambda size, at: read(size, HEADER_BYTES + at))
        else:
            database = disk.database(path)
            open_schema(database)
            begin_anew(database, grid_id)
        rebuilt.append(rebuild(database, salvage, replication=replication))
        return database

    header = backup[0] if backup is not None else None
    highest = max(
        previous_home.highest_lineage, salvage.highest_lineage, header.lineage if header else 0
    )
    birth = Birth(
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
        revoked(previous_home.chunk_folders(home)),
        [*previous_home.nodes, head],
    )
    return _Made(
        rebuilt=rebuilt[0],
        backup=header,
        lineage=birth.lineage,
        chunks=len(salvage.chunk_ids),
        damaged=sum(len(store.damaged) for store in stores),
    )
