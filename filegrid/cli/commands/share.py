"""`filegrid share`: links for people without an account."""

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
    """A path begins with a slash, and no command does: so `add` can be left out."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        return super().resolve_command(ctx, args if args[0] in self.commands else ["add", *args])


@click.group(cls=_Share, context_settings={"ignore_unknown_options": True})
def share() -> None:
    """Links to files and folders, for people without an account.

    'filegrid share PATH' makes one: it is short for 'filegrid share add PATH'.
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
    help="How long it can be used: 30m, 12h, 30d.",
)
@click.option("--upload", is_flag=True, help="Let people add files to the folder, and see nothing.")
@as_json
def add(path: str, lasts_seconds: float, upload: bool, as_json: bool) -> None:
    """Make a link to PATH, and print it: this once, as the grid does not keep it.

    Whoever has it can read the file, or the folder with all below it, in a browser or with curl.
    The gateway's address is that of $FILEGRID_WEB_URL, or of the web.env beside the configuration.
    """
    with open_grid() as grid:
        made = grid.share(path, expires_seconds=lasts_seconds, upload=upload)
    gateway = find_gateway()
    if as_json:
        print_json({**asdict(made), "url": f"{gateway}{made.link}" if gateway else None})
        return
    click.echo(f"{gateway}{made.link}")
    if not gateway:
        note(f"note: put the address of a gateway before it, or set {WEB_URL}")


@share.command()
@as_json
def ls(as_json: bool) -> None:
    """List the links that you made or can end; those that have ended are not kept."""
    with open_grid() as grid:
        found = grid.shares()
    if as_json:
        print_json([{k: v for k, v in asdict(one).items() if k != "link"} for one in found])
        return
    rows = [
        (one.id, one.level, local_time(one.expires), one.made_by, shown(one.path) or "in the trash")
        for one in found
    ]
    table(("id", "level", "ends", "made by", "path"), rows)


@share.command()
@click.argument("share_id", metavar="ID")
def remove(share_id: str) -> None:
    """Let the link with this ID, of 'share ls', open nothing any more."""
    with open_grid() as grid:
        grid.remove_share(share_id)


def find_gateway() -> str:
    """The address of one; empty where none is known."""
    invocation = Invocation.current()
    known = {**read_environment(invocation.config_file().parent), **os.environ}
    return known.get(WEB_URL, "").rstrip("/")
