"""`filegrid restore`: create a new grid home from a backup and the chunk servers' data."""

from __future__ import annotations

import random
import re
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from shlex import quote
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, BinaryIO

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.common.output import counted, note
from filegrid.config.schema import expand_home
from filegrid.deploy.surviving_state import (
    MetadataSource,
    newest_backup,
    recency,
    scan,
    stored_revocations,
    survivors,
)
from filegrid.errors import NoSuchPath, NotPermitted, WrongGrid
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage.backup_file import HEADER_BYTES, STORED_AS, verify

if TYPE_CHECKING:
    from filegrid.deploy.previous_home import PreviousHome

new_home_option = click.option(
    "--home",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The new grid's home folder. It must be empty or not exist.",
)
old_home_option = click.option(
    "--chunk-data",
    "old",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The lost grid's home folder. It is not modified.",
)

FIRST_HEAD = "head-1"
"""The head that is restored from the backup. The other heads replicate from it."""


def _head_name(ctx: click.Context, parameter: click.Parameter, name: str) -> str:
    from filegrid.config.settings import NAME_ALLOWED, NAME_PATTERN

    if not re.fullmatch(NAME_PATTERN, name):
        raise click.BadParameter(f"expected {NAME_ALLOWED}")
    return name


first_head_option = click.option(
    "--head",
    default=FIRST_HEAD,
    callback=_head_name,
    metavar="NAME",
    help="The head whose data folder is created, for a grid on several machines."
    f"  [default: {FIRST_HEAD}]",
)


def start_advice(home: Path, head: str) -> str:
    """Return the words that follow "Start" in the advice on how to start a restored or rebuilt
    grid.
    """
    from filegrid.deploy.local_home import load_home

    if head in load_home(home).ports:
        return f"it with: filegrid up --home {quote(str(home))}"
    return f"{head} with a copy of {quote(str(home / 'nodes' / head))} as its data folder"


@click.command()
@click.argument("file", required=False, type=click.Path(dir_okay=False, path_type=Path))
@new_home_option
@old_home_option
@first_head_option
def restore(file: Path | None, home: Path, old: Path, head: str) -> None:
    """Recover a grid from a metadata backup and its chunks.

    Builds a new grid from the backup in FILE and the lost grid's chunk data. Without FILE, it uses
    the newest metadata it can find: a surviving head's data, or an automatic backup on the chunk
    servers.

    Start the new grid with 'filegrid up'. Chunks written after the backup are kept until you run
    'filegrid discard-unknown'.
    """
    from filegrid.deploy.local_grid import LocalGrid
    from filegrid.deploy.local_setup import make_home
    from filegrid.deploy.previous_home import PreviousHome

    home = expand_home(home).resolve()
    with ExitStack() as stack:
        backup = _open_backup(file, stack) if file is not None else None
        LocalGrid(old).require_stopped()
        previous_home = PreviousHome.find(old)
        if backup is not None and backup[0].grid_id != previous_home.grid_id:
            raise WrongGrid(
                f"the backup is of grid {backup[0].grid_id}, but {old} belongs to grid "
                f"{previous_home.grid_id}",
                str(file),
            )
        made: list[tuple[BackupHeader, int]] = []

        def fill(staging: Path) -> None:
            nodes = staging / "nodes"
            with TemporaryDirectory(dir=staging) as scratch:
                used = backup or _newest(previous_home, staging, Path(scratch))
                made.append((used[0], _create_head(nodes / head, used, previous_home, staging)))

        make_home(home, previous_home.shape, previous_home=previous_home, fill=fill)
    header, lineage = made[0]
    click.echo(
        f"{home}: restored {counted(header.files, 'file')} as of log entry {header.index} "
        f"({local_time(header.made_ms / 1000)}) in lineage {lineage}; start "
        f"{start_advice(home, head)}"
    )
    warn_about_grants(previous_home)


def warn_about_grants(previous_home: PreviousHome) -> None:
    """Warn that a recovered grid may lack recent permission grants, and may again have grants that
    were removed.
    """
    if previous_home.had_grants:
        note(
            "This grid used grants, and the latest changes to them may be lost. Review "
            "'filegrid grant ls'. If it lists only a grant for '-', only operators have "
            "access until they grant permissions again."
        )


def _open_backup(file: Path, stack: ExitStack) -> MetadataSource:
    read = reader(stack.enter_context(_open_file(file)))
    return verify(read, str(file)), read


def _newest(previous_home: PreviousHome, home: Path, scratch: Path) -> MetadataSource:
    """Return the newest metadata among the surviving heads and the backups on the chunk servers.

    :raises NoSuchPath: if there is none.
    """
    from filegrid.head.recovery.salvage import Salvage

    salvage = Salvage()
    stores = [
        scan(path, previous_home.grid_id, salvage) for path in previous_home.chunk_folders(home)
    ]
    found = survivors(previous_home.folder / "nodes", previous_home.grid_id, scratch)
    if (kept := newest_backup(salvage.take(STORED_AS), stores)) is not None:
        found.append(kept)
    if not found:
        raise NoSuchPath(
            "found neither a head's data nor an automatic backup",
            str(previous_home.folder),
            advice="run 'filegrid rebuild' to recover files from the chunks alone",
        )
    return max(found, key=lambda one: recency(one[0]))


def _create_head(
    folder: Path, backup: MetadataSource, previous_home: PreviousHome, home: Path
) -> int:
    """Create a head's data folder from a backup, and return the grid's new lineage, a number that
    each recovery increments.
    """
    from filegrid.head.recovery.lineage import NewLineage, begin_lineage, open_image
    from filegrid.storage.disk import RealDisk

    header, read = backup
    disk = RealDisk()
    birth = NewLineage(
        grid_id=header.grid_id,
        name=folder.name,
        lineage=max(header.lineage, previous_home.highest_lineage) + 1,
        rng=random.SystemRandom(),
        had_grants=previous_home.had_grants,
    )
    begin_lineage(
        disk,
        str(folder),
        birth,
        lambda path: open_image(
            disk, path, lambda length, offset: read(length, HEADER_BYTES + offset)
        ),
        stored_revocations(previous_home.chunk_folders(home)),
        [*previous_home.nodes, folder.name],
    )
    return birth.lineage


def reader(file: BinaryIO) -> Callable[[int, int], bytes]:
    """Return a function that reads `length` bytes of `file` at `offset`."""

    def read(length: int, offset: int) -> bytes:
        file.seek(offset)
        return file.read(length)

    return read


def _open_file(path: Path) -> BinaryIO:
    try:
        return path.open("rb")
    except FileNotFoundError:
        raise NoSuchPath("no such backup file", str(path)) from None
    except OSError as error:
        raise NotPermitted(f"cannot read the file ({error.strerror})", str(path)) from None
