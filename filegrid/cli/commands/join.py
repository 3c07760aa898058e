"""`filegrid create` and `filegrid join`: the first machine of a grid, and all others."""

from __future__ import annotations

import shlex
import time
from datetime import datetime, timezone
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

import click

from filegrid.cli.commands.local_grid import parse_settings
from filegrid.cli.common.connection import as_json
from filegrid.cli.common.output import connect, note, print_json, standard_input
from filegrid.config.schema import write_toml
from filegrid.errors import NotPermitted

if TYPE_CHECKING:
    from filegrid.deploy.node_home import JoinedHome
    from filegrid.net.pki.invitation import Invitation
    from filegrid.protocol.wire.joining_pb2 import Enrolled

ENROLL_SECONDS = 30.0

MOST_APART_SECONDS = 60
"""Clocks that differ by less are no trouble."""


_Address = partial(click.option, "--address", metavar="HOST:PORT")
_Home = partial(
    click.option, "--home", required=True, type=click.Path(file_okay=False, path_type=Path)
)
_Settings = click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="SECTION.KEY=VALUE",
    help="A setting of the node, such as node.rack=dc1/r2; may be repeated.",
)


@click.command()
@click.argument("token")
@_Home(help="Where certificate, configuration and data go; made where it is missing.")
@_Address(
    help="Where others reach the node.  [default: the address from which this machine reaches the"
    " heads, and a free port]"
)
@_Settings
@as_json
def join(
    token: str, home: Path, address: str | None, settings: tuple[str, ...], as_json: bool
) -> None:
    """Make this machine a part of the grid that the invitation TOKEN is from; '-' reads it.

    The key is made here and stays here. The last line says how to go on.
    """
    from filegrid.deploy.node_home import JoinedHome
    from filegrid.net.pki.invitation import Invitation

    text = standard_input().read().decode(errors="replace") if token == "-" else token
    invitation = Invitation.from_text(text)
    _check_clock(invitation)
    joined = JoinedHome(
        home,
        invitation.role,
        address=address,
        heads=invitation.heads,
        settings=parse_settings(settings),
    )
    enrolled = _enroll(invitation, joined)
    _compare_clocks(enrolled)
    command = joined.fill(enrolled)
    if as_json:
        print_json(
            {
                "role": enrolled.role,
                "name": enrolled.name,
                "grid_id": invitation.grid_id,
                "config": str(joined.config_file),
                "command": command,
            }
        )
        return
    click.echo(f"{enrolled.role} {enrolled.name} belongs to grid {invitation.grid_id}")
    if joined.unit_file is not None:
        unit = shlex.quote(str(joined.unit_file))
        click.echo(f"Start it with this machine: systemctl enable --now {unit}")
        click.echo("or by hand:")
    click.echo(shlex.join(command))


@click.command()
@click.argument("name", metavar="HEAD")
@_Home(help="Where the authority, the operator's configuration and all of the head go.")
@_Address(required=True, help="Where others reach the head.")
@_Settings
def create(name: str, home: Path, address: str, settings: tuple[str, ...]) -> None:
    """Make a new grid, whose first head is to run on this machine under the name HEAD.

    All others join by 'filegrid invite'. A whole grid on one machine is made by 'filegrid up'.
    """
    from filegrid.deploy.node_home import create

    head, unit, operator = create(home, name, address, parse_settings(settings))
    click.echo("Start the head; this first time, and never again, with --create:")
    click.echo(f"    {shlex.join([*head, '--create'])}")
    click.echo("From then on let it start with this machine:")
    click.echo(f"    systemctl enable {shlex.quote(str(unit))}")
    click.echo("Then let others join:")
    click.echo(f"    export FILEGRID_GRID={shlex.quote(str(operator))}")
    click.echo("    filegrid invite chunk chunk-1")


def _enroll(invitation: Invitation, joined: JoinedHome) -> Enrolled:
    """Ask the grid with the invitation's own certificate, which is gone with the folder."""
    from filegrid.client.tools.enrollment import enroll

    with TemporaryDirectory() as folder:
        config = Path(folder) / "grid.toml"
        heads = [str(one) for one in invitation.heads]
        tls = {"certificate": "invited.pem", "authority": "ca.pem"}
        config.write_text(
            write_toml({"grid": {"id": invitation.grid_id, "heads": heads}, "tls": tls}),
            encoding="utf-8",
        )
        (config.parent / "invited.pem").write_bytes(invitation.certificate_pem)
        (config.parent / "ca.pem").write_bytes(invitation.authority_pem())
        with connect(config, ENROLL_SECONDS) as grid:
            answer: Enrolled = grid.runner.run(
                lambda: enroll(grid.client, joined.key.public_key(), joined.address)
            )
    return answer


def _check_clock(invitation: Invitation) -> None:
    """:raises NotPermitted: where it has surely ended, unless this clock is wrong."""
    now, certificate = datetime.now(timezone.utc), invitation.certificate
    if not certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc:
        raise NotPermitted(
            f"the invitation is good until {invitation.ends:%Y-%m-%d %H:%M} UTC, and this machine's"
            f" clock says {now:%Y-%m-%d %H:%M}",
            advice="set the clock where it is wrong, or ask for another invitation",
        )


def _compare_clocks(enrolled: Enrolled) -> None:
    ahead_seconds = time.time() - enrolled.wall_ms / 1000
    if abs(ahead_seconds) > MOST_APART_SECONDS:
        minutes = round(abs(ahead_seconds) / 60)
        side = "ahead of" if ahead_seconds > 0 else "behind"
        note(f"this machine's clock is {minutes} min {side} the grid's: set it")
