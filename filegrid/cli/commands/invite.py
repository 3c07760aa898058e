"""`filegrid invite`: lets a machine or a person belong to the grid."""

from __future__ import annotations

from pathlib import Path

import click

from filegrid.cli.common.authority import find_authority
from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.duration import duration
from filegrid.cli.common.output import Invocation
from filegrid.model import HOLDERS, Role


@click.command()
@click.argument("role", type=click.Choice([one.value for one in Role if one in HOLDERS]))
@click.argument("name")
@click.option(
    "--expires",
    "lasts_seconds",
    default="1h",
    show_default=True,
    callback=duration,
    metavar="TIME",
    help="How long it can be used: 30m, 1h, 2d; 30 days at most.",
)
@click.option(
    "--home",
    type=click.Path(file_okay=False, path_type=Path),
    help="The grid's folder, where the authority is on this machine: the first invitation needs it,"
    " unless the configuration names it. operator.toml there is the default of --grid.",
)
def invite(role: str, name: str, lasts_seconds: float, home: Path | None) -> None:
    """Invite the node or user NAME: print one line that 'filegrid join' takes, once.

    Whoever has that line can join in the given ROLE and under this name. For operators only.
    """
    from filegrid.client.tools.enrollment import invite

    authority = find_authority(home, click.get_current_context().ensure_object(Invocation))
    with open_grid() as grid:
        invitation = grid.runner.run(
            lambda: invite(
                grid.client,
                Role(role),
                name,
                lasts_seconds=lasts_seconds,
                authority=authority,
            )
        )
    click.echo(invitation.to_text())
