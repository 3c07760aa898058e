"""`filegrid invite`: create an invitation for a new machine or user."""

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
    help="How long the invitation is valid, such as 30m, 1h or 2d; at most 30 days.",
)
@click.option(
    "--home",
    type=click.Path(file_okay=False, path_type=Path),
    help="The home folder with the certificate authority. The first invitation needs it, unless "
    "the configuration names it. --grid then defaults to HOME/operator.toml.",
)
def invite(role: str, name: str, lasts_seconds: float, home: Path | None) -> None:
    """Create an invitation for a new node or user.

    Prints a single-use token for 'filegrid join'. Anyone who has the token can join as NAME with
    the given role, so keep it secret. Requires an operator certificate.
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
