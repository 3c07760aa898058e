"""`filegrid restore`: a new grid home from a backup and the chunk servers' data."""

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
from filegrid.cli.common.output import note
from filegrid.config.schema import expanded
from filegrid.deploy.surviving_state import Found, history, newest, revoked, scan, survivors
from filegrid.errors import NoSuchPath, NotPermitted, WrongGrid
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage.backup_file import HEADER_BYTES, STORED_AS, verify

if TYPE_CHECKING:
    from filegrid.deploy.previous_home import PreviousHome

New = click.option(
    "--home",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The new grid's folder; it must not exist, or be empty.",
)
Old = click.option(
    "--chunk-data",
    "old",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The lost grid's folder; nothing in it is changed.",
)

FIRST_HEAD = "head-1"
"""Made of the backup; the other heads learn all from it."""


def _head_name(ctx: click.Context, parameter: click.Parameter, name: str) -> str:
    from filegrid.config.settings import NAME_ALLOWED, NAME_PATTERN

    if not re.fullmatch(NAME_PATTERN, name):
        raise click.BadParameter(f"the name of a head has {NAME_ALLOWED}")
    return name


FirstHead = click.option(
    "--head",
    default=FIRST_HEAD,
    callback=_head_name,
    metavar="NAME",
    help="The head whose data folder is created, for a grid on several machines."
    f"  [default: {FIRST_HEAD}]",
)


def start_advice(home: Path, head: str) -> str:
    """Return the next step after a restore or a rebuild, as the end of a sentence."""
    from filegrid.deploy.local_home import load_home

    if head in load_home(home).ports:
        return f"it with: filegrid up --home {quote(str(home))}"
    return f"{head} with a copy of {quote(str(home / 'nodes' / head))} as its data folder"


@click.command()
@click.argument("file", required=False, type=click.Path(dir_okay=False, path_type=Path))
@New
@Old
@FirstHead
def restore(file: Path | None, home: Path, old: Path, head: str) -> None:
    """Build a new grid from a backup in FILE and a lost grid's chunks.

    Without FILE the names are the newest that can be found: those of a head whose data is there, or
    of a backup that the grid kept on its own chunk servers. Start the new home with 'filegrid up'.
    Chunks that were written later are kept until 'filegrid discard-unknown'.
    """
    from filegrid.deploy.local_grid import LocalGrid
    from filegrid.deploy.local_setup import make_home
    from filegrid.deploy.previous_home import PreviousHome

    home = expanded(home).resolve()
    with ExitStack() as stack:
        backup = _given(file, stack) if file is not None else None
        LocalGrid(old).need_stopped()
        previous_home = PreviousHome.find(old)
        if backup is not None and backup[0].grid_id != previous_home.grid_id:
            raise WrongGrid(
                f"a backup of grid {backup[0].grid_id}, and {old} is of {previous_home.grid_id}",
                str(file),
            )
        made: list[tuple[BackupHeader, int]] = []

        def fill(corner: Path) -> None:
            nodes = corner / "nodes"
            with TemporaryDirectory(dir=corner) as scratch:
                used = backup or _newest(previous_home, corner, Path(scratch))
                made.append((used[0], _begin(nodes / head, used, previous_home, corner)))

        make_home(home, previous_home.shape, previous_home=previous_home, fill=fill)
    header, lineage = made[0]
    click.echo(
        f"{home}: {header.files} files as of log entry {header.index},"
        f" {local_time(header.made_ms / 1000)}, lineage {lineage};"
        f" start {start_advice(home, head)}"
    )
    tell_of_grants(previous_home)


def tell_of_grants(previous_home: PreviousHome) -> None:
    """Some may be lost, and some that were taken away may be back."""
    if previous_home.had_grants:
        note(
            "People had rights of their own in this grid, and the last changes of these may be"
            " lost: look through 'filegrid grant ls'. Where it has none but that of '-', operators"
            " alone may do anything until they grant it anew."
        )


def _given(file: Path, stack: ExitStack) -> Found:
    read = reader(stack.enter_context(_opened(file)))
    return verify(read, str(file)), read


def _newest(previous_home: PreviousHome, home: Path, scratch: Path) -> Found:
    """Of what the heads know that are there, and of the backups that the chunk servers have.

    :raises NoSuchPath: where there is neither.
    """
    from filegrid.head.recovery.salvage import Salvage

    salvage = Salvage()
    stores = [
        scan(path, previous_home.grid_id, salvage) for path in previous_home.chunk_folders(home)
    ]
    found = survivors(previous_home.folder / "nodes", previous_home.grid_id, scratch)
    if (kept := newest(salvage.take(STORED_AS), stores)) is not None:
        found.append(kept)
    if not found:
        raise NoSuchPath(
            "holds no head's data, and no backup that the grid kept in itself",
            str(previous_home.folder),
            advice="make the names of what the chunks tell: filegrid rebuild",
        )
    return max(found, key=lambda one: history(one[0]))


def _begin(folder: Path, backup: Found, previous_home: PreviousHome, home: Path) -> int:
    """Make a head's data of a backup; returns its lineage."""
    from filegrid.head.recovery.lineage import Birth, begin_lineage, open_image
    from filegrid.storage.disk import RealDisk

    header, read = backup
    disk = RealDisk()
    birth = Birth(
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
        revoked(previous_home.chunk_folders(home)),
        [*previous_home.nodes, folder.name],
    )
    return birth.lineage


def reader(file: BinaryIO) -> Callable[[int, int], bytes]:
    """Reads so many bytes from an offset on."""

    def read(length: int, offset: int) -> bytes:
        file.seek(offset)
        return file.read(length)

    return read


def _opened(path: Path) -> BinaryIO:
    try:
        return path.open("rb")
    except FileNotFoundError:
        raise NoSuchPath("there is no such backup", str(path)) from None
    except OSError as error:
        raise NotPermitted(f"cannot be read: {error.strerror}", str(path)) from None
