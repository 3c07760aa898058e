"""`filegrid share`: manage share links for people without an account."""

from __future__ import annotations

import os
from dataclasses import asdict

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.commands.status import table
from filegrid.cli.common.connection import as_json, grid_paths, open_grid
from filegrid.cli.common.duration import duration
from filegrid.cli.common.output import Invocation, note, print_json, shown
from filegrid.deploy.environment import read_environment

WEB_URL = "FILEGRID_WEB_URL"


class _Share(click.Group):
    """A group whose default subcommand is `add`. A path starts with a slash, so it is
    unambiguous.
    """

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        return super().resolve_command(ctx, args if args[0] in self.commands else ["add", *args])


@click.group(cls=_Share, context_settings={"ignore_unknown_options": True})
def share() -> None:
    """Manage share links for people without an account.

    'filegrid share PATH' is short for 'filegrid share add PATH'.
    """


@share.command()
@click.argument("path", callback=grid_paths)
@click.option(
    "--expires",
    "lasts_seconds",
    default="7d",
    show_default=True,
    callback=duration,
    metavar="TIME",
    help="How long the link is valid, such as 30m, 12h or 30d.",
)
@click.option(
    "--upload",
    is_flag=True,
    help="Let people upload files to the folder without seeing its contents.",
)
@as_json
def add(path: str, lasts_seconds: float, upload: bool, as_json: bool) -> None:
    """Create a share link to PATH and print it.

    The link is shown only once, because the grid does not store it. Anyone who has it can read the
    file, or the folder and everything below it, with a browser or curl. The gateway's address is
    taken from $FILEGRID_WEB_URL, or from web.env next to the configuration file.
    """
    with open_grid() as grid:
        made = grid.share(path, expires_seconds=lasts_seconds, upload=upload)
    gateway = find_gateway()
    if as_json:
        print_json({**asdict(made), "url": f"{gateway}{made.link}" if gateway else None})
        return
    click.echo(f"{gateway}{made.link}")
    if not gateway:
        note(f"note: prefix the link with a gateway's address, or set {WEB_URL}")


@share.command()
@as_json
def ls(as_json: bool) -> None:
    """List the active links that you created or can revoke."""
    with open_grid() as grid:
        found = grid.shares()
    if as_json:
        print_json([{k: v for k, v in asdict(one).items() if k != "link"} for one in found])
        return
    rows = [
        (one.id, one.level, local_time(one.expires), one.made_by, shown(one.path) or "in the trash")
        for one in found
    ]
    table(("id", "level", "expires", "created by", "path"), rows)


@share.command()
@click.argument("share_id", metavar="ID")
def remove(share_id: str) -> None:
    """Revoke a share link.

    'filegrid share ls' shows the ID of each link.
    """
    with open_grid() as grid:
        grid.remove_share(share_id)


def find_gateway() -> str:
    """Return the URL of a gateway, or an empty string if none is known."""
    invocation = Invocation.current()
    known = {**read_environment(invocation.config_file().parent), **os.environ}
    return known.get(WEB_URL, "").rstrip("/")
