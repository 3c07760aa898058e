"""`filegrid events` and `filegrid watch`: the event log, the audit log and live changes."""

from __future__ import annotations

import json
import sys
from typing import TYPE_CHECKING

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.commands.status import event_line
from filegrid.cli.common.connection import as_json, grid_paths, open_grid
from filegrid.cli.common.output import note, print_json, shown

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.client.watch import Change

ALL_USERS = "*"


@click.command()
@click.option(
    "--who",
    metavar="NAME",
    help="Show the changes made by this certificate or key; * means all users.",
)
@click.option("--path", callback=grid_paths, help="Show the changes at or below this path.")
@as_json
def events(who: str | None, path: str | None, as_json: bool) -> None:
    """Show the event log or the audit log.

    The event log lists, oldest first, servers that joined, died or returned, repairs, corruption
    that was found and fixed, elections, and the health nodes' verdicts.

    With --who or --path, the command shows the audit log instead: who changed what, when, and from
    which host. The grid keeps the last 100,000 changes.
    """
    with open_grid() as grid:
        if who is not None or path is not None:
            list_changes(grid, who, path, as_json)
        else:
            list_events(grid, as_json)


def list_events(grid: Grid, as_json: bool) -> None:
    found = grid.events()
    if as_json:
        print_json(found)
    else:
        for event in found["events"]:
            click.echo(event_line(event))
    if found["incomplete"]:
        note(
            "warning: events may be missing because some health nodes, which store them, are "
            "unreachable"
        )


def list_changes(grid: Grid, who: str | None, path: str | None, as_json: bool) -> None:
    changes = grid.history(path or "", "" if who in (None, ALL_USERS) else who)
    if as_json:
        print_json({"changes": [change._asdict() for change in changes]})
    else:
        for change in changes:
            click.echo(change_line(change))


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option(
    "--since",
    type=click.IntRange(min=0),
    metavar="NUMBER",
    help="Start after the change with this number instead of with the next new change.",
)
@click.option("--json", "as_json", is_flag=True, help="Print each change as one line of JSON.")
def watch(path: str, since: int | None, as_json: bool) -> None:
    """Print changes under a path as they happen.

    Runs until Ctrl-C. PATH defaults to /. Moving, removing or restoring a folder is reported as one
    change, regardless of its contents.
    """
    with open_grid() as grid:
        for change in grid.watch(path, since):
            click.echo(json.dumps(change._asdict()) if as_json else change_line(change))
            sys.stdout.flush()


def change_line(change: Change) -> str:
    who = change.who or "the grid"
    asker = f"{who} at {change.host}" if change.host else who
    return f"{local_time(change.at)}  {shown(f'{asker}: {describe_change(change)}')}"


def describe_change(change: Change) -> str:
    """Describe a change in words."""
    path = f"{change.path}/" if change.is_folder and change.path != "/" else change.path
    words = {
        "appended": "appended to",
        "moved": f"moved {change.source} to",
        "attributes": "changed the attributes of",
    }
    kind = words.get(change.kind, change.kind.replace("_", " "))
    return " ".join(part for part in (kind, path, change.text) if part)
