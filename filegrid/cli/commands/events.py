"""`filegrid events` and `filegrid watch`: what came to pass, and what is being changed."""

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

ANYBODY = "*"


@click.command()
@click.option(
    "--who",
    metavar="NAME",
    help="What this certificate or key changed; * is anybody.",
)
@click.option("--path", callback=grid_paths, help="What was changed at or below this path.")
@as_json
def events(who: str | None, path: str | None, as_json: bool) -> None:
    """List the grid's events, oldest first.

    Servers that joined, died and returned, repairs, damage that was found and healed, elections and
    verdicts. With --who or --path instead: who changed what, from where and when, as far as the
    grid keeps it; the last 100,000 changes.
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
        note("warning: not every health node can be reached, and they keep the events")


def list_changes(grid: Grid, who: str | None, path: str | None, as_json: bool) -> None:
    changes = grid.history(path or "", "" if who in (None, ANYBODY) else who)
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
    help="Begin after the change with this number, not with the next one.",
)
@click.option("--json", "as_json", is_flag=True, help="Print each as one line of JSON.")
def watch(path: str, since: int | None, as_json: bool) -> None:
    """Print what is changed at or below a path, as it happens, until Ctrl-C. PATH is / by default.

    A folder that is moved, removed or restored is one change, whatever lies in it.
    """
    with open_grid() as grid:
        for change in grid.watch(path, since):
            click.echo(json.dumps(change._asdict()) if as_json else change_line(change))
            sys.stdout.flush()


def change_line(change: Change) -> str:
    who = change.who or "the grid"
    asker = f"{who} at {change.host}" if change.host else who
    return f"{local_time(change.at)}  {shown(f'{asker}: {told(change)}')}"


def told(change: Change) -> str:
    """What was done, in words."""
    path = f"{change.path}/" if change.is_folder and change.path != "/" else change.path
    words = {
        "appended": "appended to",
        "moved": f"moved {change.source} to",
        "attributes": "changed the attributes of",
    }
    kind = words.get(change.kind, change.kind.replace("_", " "))
    return " ".join(part for part in (kind, path, change.text) if part)
