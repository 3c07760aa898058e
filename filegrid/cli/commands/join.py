"""`filegrid create` and `filegrid join`: set up the first machine of a grid, and the others."""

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

MAX_CLOCK_SKEW_SECONDS = 60
"""The largest difference between this machine's clock and the grid's that causes no warning."""


_Address = partial(click.option, "--address", metavar="HOST:PORT")
_Home = partial(
    click.option, "--home", required=True, type=click.Path(file_okay=False, path_type=Path)
)
_Settings = click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="SECTION.KEY=VALUE",
    help="Set a node setting, such as node.rack=dc1/r2. Repeatable.",
)


@click.command()
@click.argument("token")
@_Home(help="The folder for the certificate, configuration and data. It is created if needed.")
@_Address(
    help="The address at which other nodes reach this one.  [default: the local address used to "
    "reach the heads, and a free port]"
)
@_Settings
@as_json
def join(
    token: str, home: Path, address: str | None, settings: tuple[str, ...], as_json: bool
) -> None:
    """Join a grid using an invitation.

    TOKEN is the output of 'filegrid invite'; use - to read it from standard input. The private key
    is generated on this machine and never leaves it. The last line of the output is the command to
    run next.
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
    click.echo(f"{enrolled.role} {enrolled.name} has joined grid {invitation.grid_id}")
    if joined.unit_file is not None:
        unit = shlex.quote(str(joined.unit_file))
        click.echo(f"Start it now and at every boot: systemctl enable --now {unit}")
        click.echo("Or start it manually:")
    click.echo(shlex.join(command))


@click.command()
@click.argument("name", metavar="HEAD")
@_Home(
    help="The folder for the certificate authority, the operator's configuration and the head's "
    "files."
)
@_Address(required=True, help="The address at which other nodes reach the head.")
@_Settings
def create(name: str, home: Path, address: str, settings: tuple[str, ...]) -> None:
    """Create a new grid with its first head on this machine.

    HEAD is the name of that head. Add all other nodes with 'filegrid invite'. To run a whole grid
    on one machine, use 'filegrid up' instead.
    """
    from filegrid.deploy.node_home import create

    head, unit, operator = create(home, name, address, parse_settings(settings))
    click.echo("Start the head. Use --create only this first time:")
    click.echo(f"    {shlex.join([*head, '--create'])}")
    click.echo("Enable it to start at boot:")
    click.echo(f"    systemctl enable {shlex.quote(str(unit))}")
    click.echo("Then invite the other nodes:")
    click.echo(f"    export FILEGRID_GRID={shlex.quote(str(operator))}")
    click.echo("    filegrid invite chunk chunk-1")


def _enroll(invitation: Invitation, joined: JoinedHome) -> Enrolled:
    """Request a certificate from the heads, authenticating with the certificate in the
    invitation.
    """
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
    """Check that the invitation is valid according to this machine's clock.

    :raises NotPermitted: if it is not.
    """
    now, certificate = datetime.now(timezone.utc), invitation.certificate
    if not certificate.not_valid_before_utc <= now < certificate.not_valid_after_utc:
        raise NotPermitted(
            f"the invitation is valid until {invitation.ends:%Y-%m-%d %H:%M} UTC, and this "
            f"machine's clock says {now:%Y-%m-%d %H:%M}",
            advice="correct the clock if it is wrong, or ask for a new invitation",
        )


def _compare_clocks(enrolled: Enrolled) -> None:
    ahead_seconds = time.time() - enrolled.wall_ms / 1000
    if abs(ahead_seconds) > MAX_CLOCK_SKEW_SECONDS:
        minutes = round(abs(ahead_seconds) / 60)
        side = "ahead of" if ahead_seconds > 0 else "behind"
        note(f"this machine's clock is {minutes} min {side} the grid's; correct it")
