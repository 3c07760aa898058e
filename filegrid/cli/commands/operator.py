"""Maintenance commands: `filegrid handover`, `drain`, `undrain`, `repair` and `balance`."""

from __future__ import annotations

import time
from typing import Any

import click

from filegrid.cli.commands.forecast import split_targets
from filegrid.cli.commands.status import work_line
from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import counted, human_bytes, note, print_json

POLL_SECONDS = 1.0
"""The polling interval of --wait."""

_Targets = click.argument(
    "targets", metavar="NODE|rack:RACK...", nargs=-1, required=True, callback=split_targets
)


@click.command()
@click.argument("head")
def handover(head: str) -> None:
    """Transfer leadership to another head.

    Writes pause briefly, and none is lost.
    """
    with open_grid() as grid:
        grid.hand_over(head)


@click.command()
@_Targets
@click.option(
    "--dry-run",
    is_flag=True,
    help="Show the data to move and any blockers, without changing anything.",
)
@click.option("--wait", is_flag=True, help="Wait until all the servers are safe to switch off.")
@as_json
def drain(targets: list[str], dry_run: bool, wait: bool, as_json: bool) -> None:
    """Move all data off chunk servers or racks.

    A draining server receives no new chunks, and its chunks are re-replicated to other servers.
    Once its state is "drained", it can be switched off without loss. Draining starts immediately
    and continues across leader changes until 'filegrid undrain'.

    Drain a permanently dead server to retire it. A rack (rack:dc1/r2) stands for the servers that
    are in it now.
    """
    if wait and dry_run:
        raise click.UsageError("--wait and --dry-run cannot be used together")
    with open_grid() as grid:
        found = grid.drain(*targets, dry_run=dry_run)
        shown = None
        while wait and any(one["state"] != "drained" for one in found):
            if found != shown and not as_json:
                show_drains(found)
            shown = found
            time.sleep(POLL_SECONDS)
            found = grid.drain(*targets, dry_run=True)
    if as_json:
        print_json({"servers": found})
    else:
        show_drains(found)


@click.command()
@_Targets
def undrain(targets: list[str]) -> None:
    """Cancel a drain.

    The chunk servers stay in the grid and accept new chunks again.
    """
    with open_grid() as grid:
        grid.drain(*targets, undo=True)


@click.command()
@click.option(
    "--now", is_flag=True, help="Repair immediately instead of waiting for absent servers."
)
@as_json
def repair(now: bool, as_json: bool) -> None:
    """Show the progress of repair, or start it early.

    Repair is automatic. It waits for repair.restraint_seconds after many servers fail together, and
    for chunk.maintenance_seconds after a server is stopped cleanly. --now skips these delays, and
    requires an operator certificate.
    """
    with open_grid() as grid:
        if now:
            grid.repair_now()
        status = grid.status()
    work = [one for one in status["work"] if one["kind"] == "repair"]
    is_known = status["condition"] != "unknown"
    if as_json:
        print_json({"work": work})
    elif not now or work:
        nothing = "nothing needs repair" if is_known else "; ".join(status["because"])
        click.echo("\n".join(map(work_line, work)) or nothing)


@click.command()
@click.option("--wait", is_flag=True, help="Wait until the servers are balanced.")
def balance(wait: bool) -> None:
    """Even out disk usage across chunk servers now.

    Chunks are moved at the speed of repair until every server is within balance.band_percent of the
    mean. The grid also balances automatically, but more slowly.
    """
    with open_grid() as grid:
        grid.balance()
        while wait:
            time.sleep(POLL_SECONDS)
            work = [one for one in grid.status()["work"] if one["kind"] == "balance"]
            if not work:
                break
            for one in work:
                note(work_line(one))


def show_drains(servers: list[dict[str, Any]]) -> None:
    for server in servers:
        if server["state"] == "drained":
            click.echo(f"{server['server']} is drained and safe to switch off")
            continue
        size = human_bytes(server["bytes_left"])
        click.echo(
            f"{server['server']} is {server['state']}: {counted(server['chunks_left'], 'chunk')} "
            f"({size}) left to move"
        )
        for blocker in server["blockers"]:
            note(f"{server['server']}: {blocker}")
