"""`filegrid trash`: manage removed and replaced files until they expire."""

from __future__ import annotations

from dataclasses import asdict
from datetime import datetime, timedelta

import click

from filegrid.cli.commands.status import table
from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import human_bytes, print_json, shown
from filegrid.errors import NoSuchPath


@click.group()
def trash() -> None:
    """List, restore or purge removed and replaced files."""


@trash.command("ls")
@as_json
def list_trash(as_json: bool) -> None:
    """List the entries in the trash, with their numbers."""
    with open_grid() as grid:
        found = grid.list_trash()
    if as_json:
        print_json([asdict(one) for one in found])
        return
    rows = [
        (
            str(one.id),
            one.kind,
            str(one.files),
            human_bytes(one.bytes),
            datetime.fromtimestamp(one.removed).strftime("%Y-%m-%d %H:%M:%S"),
            str(timedelta(seconds=round(one.left_seconds))),
            shown(one.path),
        )
        for one in found
    ]
    table(("number", "kind", "files", "size", "removed", "time left", "path"), rows)


@trash.command()
@click.argument("what", metavar="NUMBER|PATH")
@click.argument("target", required=False, default="")
def restore(what: str, target: str) -> None:
    """Restore an entry from the trash.

    It returns to its original path, or to TARGET. Given a PATH, the command restores the entry that
    was most recently removed from that path.
    """
    with open_grid() as grid:
        if what.isdigit():
            number = int(what)
        else:
            of_path = [one for one in grid.list_trash() if one.path == what]
            if not of_path:
                raise NoSuchPath("the trash has no entry for this path", what)
            number = max(of_path, key=lambda one: one.removed).id
        click.echo(shown(grid.restore(number, target).path))


@trash.command()
@click.argument("numbers", nargs=-1, type=int)
def empty(numbers: tuple[int, ...]) -> None:
    """Permanently delete entries from the trash.

    Deletes the entries with the given NUMBERS, or all entries. Requires an operator certificate.
    """
    with open_grid() as grid:
        grid.empty_trash(*numbers)
