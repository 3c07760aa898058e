"""`filegrid grant`: manage folder permissions."""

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
    """Manage who may read or change each folder.

    A grant applies to a folder and everything below it. While the grid has no grants, every user
    has full access. Operators always have full access.
    """


@grant.command("set")
@_Who
@click.argument("level", type=click.Choice(LEVELS))
@_Folder
def set_grant(who: str, level: str, path: str) -> None:
    """Give WHO a permission on the folder PATH.

    WHO is the name of a certificate or access key, or '*' for all users. The grant also applies to
    everything below PATH, and replaces WHO's previous grant on PATH. Each level includes the ones
    listed before it:

    \b
      read    list folders and read files
      add     create files and folders, but not change existing ones
      change  replace, move and remove files and folders
      manage  grant permissions to others
    """
    with open_grid() as grid:
        grid.grant(who, level, path)
        here = [one for one in grid.grants(path) if one.who == who and one.connected]
    if who != "*" and not here:
        note(f"note: no access key or connected client is named {shown(who)}; check the spelling")


@grant.command("unset")
@_Who
@_Folder
def unset_grant(who: str, path: str) -> None:
    """Remove the grant of WHO on the folder PATH.

    Permissions that WHO inherits from parent folders or through '*' are not affected.
    """
    with open_grid() as grid:
        grid.revoke_grant(who, path)
        if grid.status()["rights"]["open"]:
            note("note: that was the last grant, so every user now has full access to the grid")


@grant.command("ls")
@click.argument("path", callback=grid_paths, default="/")
@as_json
def list_grants(path: str, as_json: bool) -> None:
    """List the grants that apply at or below PATH.

    Other users' grants are shown only for folders that you may manage.
    """
    with open_grid() as grid:
        found = grid.grants(path)
    if as_json:
        print_json([asdict(one) for one in found])
        return
    table(("who", "level", "path"), [(shown(o.who), o.level, shown(o.path)) for o in found])
