"""`filegrid whatif` and `filegrid explain`: show which failures the grid would survive."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import timedelta
from typing import Any

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.common.connection import as_json, grid_paths, open_grid
from filegrid.cli.common.output import counted, human_bytes, note, print_json, shown

MAX_SHOWN = 20
"""The maximum number of paths printed per category. --json lists all."""


def split_targets(ctx: click.Context, param: click.Parameter, value: Sequence[str]) -> list[str]:
    """Split comma-separated server and rack names into a flat list."""
    return [name.strip() for text in value for name in text.split(",") if name.strip()]


@click.command()
@click.option(
    "--down",
    metavar="NODE|rack:RACK[,...]",
    multiple=True,
    required=True,
    callback=split_targets,
    help="The chunk servers and racks to assume down, separated by commas. Repeatable.",
)
@as_json
def whatif(down: list[str], as_json: bool) -> None:
    """Predict the effect of losing servers or racks.

    Lists the files that would be unreadable, down to one replica or unwritable, and estimates how
    long repair would take. Nothing is changed.
    """
    with open_grid() as grid:
        found = grid.what_if(*down)
    if as_json:
        print_json(found)
        return
    click.echo(
        f"Without {', '.join(found['down'])}, {found['unreadable_chunks']} of "
        f"{counted(found['chunks'], 'chunk')} would be unreadable, "
        f"{found['one_replica_chunks']} would have one replica left, and "
        f"{found['under_replicated_chunks']} would be under-replicated."
    )
    for key, text in (
        ("unreadable", "would be unreadable"),
        ("one_replica", "would have one replica left"),
        ("unwritable", "would be unwritable"),
    ):
        for path in found[key][:MAX_SHOWN]:
            click.echo(f"  {shown(path) if path else '(in the trash)'} {text}")
        if len(found[key]) > MAX_SHOWN:
            click.echo(f"  and {len(found[key]) - MAX_SHOWN} more {text}")
    if not found["writable"]:
        click.echo(
            f"With {counted(found['servers_left'], 'server')} left, no new files could be written."
        )
    click.echo(repair_line(found["repair"]))
    if found["incomplete"]:
        note("warning: some chunk servers have not reported their chunks yet")


def repair_line(repair: dict[str, Any]) -> str:
    if not repair["bytes"]:
        return "Nothing would have to be copied."
    size = human_bytes(repair["bytes"])
    if not repair["fits"]:
        return f"Repair would have to copy {size}, but the remaining servers lack the free space."
    took = "an unknown time, because repair.mib_per_second is unlimited"
    if repair["seconds"] is not None:
        took = f"about {timedelta(seconds=round(repair['seconds']))}"
    whole = "" if repair["full_redundancy"] else "; full replication could not be restored"
    return f"Repair would copy {size} in {took}{whole}."


@click.command()
@click.argument("path", callback=grid_paths)
@as_json
def explain(path: str, as_json: bool) -> None:
    """Show where a file's replicas are stored, and why.

    For each chunk, also shows how many server and rack failures it would survive.
    """
    from filegrid.client.tools.explain import explain as explained

    with open_grid() as grid:
        found = grid.runner.run(lambda: explained(grid.client, path))
    if as_json:
        print_json(found)
        return
    click.echo(f"{shown(found['path'])}: replication {found['replication']}")
    for chunk in found["chunks"]:
        survives = chunk["survives"]
        click.echo(
            f"chunk {chunk['index']} ({human_bytes(chunk['length'])}) survives the loss of any "
            f"{counted(survives['servers'], 'server')} or any "
            f"{counted(survives['racks'], 'rack')}"
        )
        for replica in chunk["replicas"]:
            when = replica.get("verified")
            verified = (
                f"verified {local_time(when)}" if when else "not verified since it was written"
            )
            click.echo(
                f"  {replica['server']} ({replica['rack']}, {replica['server_state']}):"
                f" {replica['state']}, {verified}"
            )
        for reason in chunk["why"]:
            click.echo(f"  {reason}")
