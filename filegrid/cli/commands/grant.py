"""`filegrid grant`: who may do what in which folder."""

from __future__ import annotations

from dataclasses import asdict

import click

from filegrid.cli.commands.status import table
from filegrid.cli.common.connection import as_json, grid_paths, open_grid
from filegrid.cli.common.output import note, print_json, shown

LEVELS = ("read", "add", "change", "manage")

_Who = click.argument("who")
_Folder = click.argument("path", callback=grid_paths)


@click.group()
def grant() -> None:
    """Who may do what in which folder, with all below it.

    Without any grant everybody may do everything. Operators always may.
    """


@grant.command("set")
@_Who
@click.argument("level", type=click.Choice(LEVELS))
@_Folder
def set_grant(who: str, level: str, path: str) -> None:
    """Let WHO do something in the folder PATH and all below it.

    WHO is the name in a certificate, or a key's; '*' is everybody. LEVEL is read; add, for new
    files and folders, but no change of what is there; change; or manage, to grant rights to others.
    Each includes those before it. It takes the place of what WHO had at this folder before.
    """
    with open_grid() as grid:
        grid.grant(who, level, path)
        here = [one for one in grid.grants(path) if one.who == who and one.connected]
    if who != "*" and not here:
        note(f"note: no key is called {shown(who)}, and nobody of this name is connected now")


@grant.command("unset")
@_Who
@_Folder
def unset_grant(who: str, path: str) -> None:
    """Take away what was granted to WHO at the folder PATH.

    What WHO has by folders above, or as one of everybody ('*'), stays.
    """
    with open_grid() as grid:
        grid.revoke_grant(who, path)
        if grid.status()["rights"]["open"]:
            note("note: no grant is left, so everybody may do everything in this grid again")


@grant.command("ls")
@click.argument("path", callback=grid_paths, default="/")
@as_json
def list_grants(path: str, as_json: bool) -> None:
    """List the grants that hold at PATH or below it.

    Those of others are shown where you may manage them.
    """
    with open_grid() as grid:
        found = grid.grants(path)
    if as_json:
        print_json([asdict(one) for one in found])
        return
    table(("who", "level", "path"), [(shown(o.who), o.level, shown(o.path)) for o in found])
