"""`filegrid ca`: manage the grid's certificate authority and the certificates that it issues.

In the home folder, ``ca/`` holds the authority and ``certificates/NAME.pem`` each certificate.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING, Any, TypeVar

import click

from filegrid.cli.app import with_shared_options
from filegrid.cli.commands.revoke import revoke
from filegrid.cli.common.output import note, print_json
from filegrid.deploy.authority_files import authority_folder, certificate_file
from filegrid.errors import AlreadyExists
from filegrid.model import HOLDERS, Role

if TYPE_CHECKING:
    from filegrid.net.pki.authority import Authority, Issued

Command = TypeVar("Command", bound=Callable[..., Any])

_Home = click.option(
    "--home",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The grid's home folder. The certificate authority is in HOME/ca.",
)


def _days(default: int) -> Callable[[Command], Command]:
    return click.option("--days", type=click.IntRange(min=1), default=default, show_default=True)


@click.group()
def ca() -> None:
    """Manage the certificates of nodes and users."""


@ca.command()
@_Home
@_days(3650)
def init(home: Path, days: int) -> None:
    """Create a certificate authority and a new grid id."""
    from filegrid.net.pki.authority import Authority

    authority = Authority.create(authority_folder(home), uuid.uuid4().hex, days)
    click.echo(
        f"created the certificate authority of grid {authority.grid_id}: "
        f"{authority.certificate_file}"
    )


@ca.command()
@click.argument("role", type=click.Choice([role.value for role in Role if role in HOLDERS]))
@click.argument("name")
@_Home
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    help="The file for the certificate and its private key.  [default: HOME/certificates/NAME.pem]",
)
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="For a gateway, a host name or address that clients use to reach it. Repeatable.",
)
@_days(365)
def issue(
    role: str, name: str, home: Path, out: Path | None, hosts: tuple[str, ...], days: int
) -> None:
    """Issue a certificate for the node or user NAME."""
    authority = _load(home)
    file = out or certificate_file(home, name)
    if file.exists():
        advice = f"choose another file with --out, or run: filegrid ca renew {quote(str(file))}"
        raise AlreadyExists("a certificate already exists", str(file), advice=advice)
    authority.issue(Role(role), name, days=days, hosts=hosts).write(file)
    click.echo(f"{role} {name}: {file} (its holder also needs {authority.certificate_file})")


@ca.command()
@click.argument("files", metavar="[FILE]...", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="Renew all unrevoked certificates in HOME/certificates.",
)
@_Home
@_days(365)
def renew(files: tuple[Path, ...], everything: bool, home: Path, days: int) -> None:
    """Replace certificates with new ones that have new keys.

    Running services and clients load them within a second and use them for new connections.
    """
    if everything == bool(files):
        raise click.UsageError("give either the files to renew or --all")
    authority = _load(home)
    if everything:
        files = tuple(sorted((home / "certificates").glob("*.pem")))
    for file in files:
        if everything and authority.has_revoked(file):
            note(f"{file}: not renewed because it was revoked")
            continue
        identity = authority.renew(file, days=days)
        click.echo(f"{identity}: {file}")


@ca.command(name="list")
@_Home
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def list_issued(home: Path, as_json: bool) -> None:
    """List each holder's newest certificate and its expiry date."""
    authority = _load(home)
    lines = authority.listing()
    if as_json:
        certificates = [_to_json(line) for line in lines]
        print_json({"grid_id": authority.grid_id, "certificates": certificates})
        return
    for line in lines:
        ends = f"{line.not_after:%Y-%m-%d}"
        click.echo(f"{line.role.value:8}  {line.name:24}  {ends}  {line.state.value}")


def _load(home: Path) -> Authority:
    from filegrid.net.pki.authority import Authority

    return Authority.load(authority_folder(home))


def _to_json(line: Issued) -> dict[str, str]:
    return {
        "role": line.role.value,
        "name": line.name,
        "serial": line.serial,
        "not_after": line.not_after.isoformat(),
        "state": line.state.value,
    }


ca.add_command(with_shared_options(revoke))  # the only subcommand that contacts the grid
