"""`filegrid key`: manage the access keys that gateways accept."""

from __future__ import annotations

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import print_json


@click.group()
def key() -> None:
    """Manage access keys for S3 and HTTPS clients.

    An access key lets a program or person without a certificate use a gateway. It has the
    permissions that 'filegrid grant' gives to its name. Requires an operator certificate.
    """


def _show(name: str, *, renew: bool, as_json: bool) -> None:
    with open_grid() as grid:
        made = grid.runner.run(lambda: grid.client.accounts.add_key(name, renew=renew))
    if as_json:
        print_json(made._asdict())
    else:
        click.echo(f"access key  {made.access_key}\nsecret key  {made.secret_key}")


@key.command()
@click.argument("name")
@as_json
def add(name: str, as_json: bool) -> None:
    """Create an access key for NAME.

    The secret key is shown only once.
    """
    _show(name, renew=False, as_json=as_json)


@key.command()
@click.argument("name")
@as_json
def renew(name: str, as_json: bool) -> None:
    """Replace the access key of NAME and revoke the old one."""
    _show(name, renew=True, as_json=as_json)


@key.command()
@click.argument("name")
def remove(name: str) -> None:
    """Revoke the access key of NAME."""
    with open_grid() as grid:
        grid.runner.run(lambda: grid.client.accounts.remove_key(name))


@key.command()
@as_json
def ls(as_json: bool) -> None:
    """List access keys and the hour of their last use."""
    with open_grid() as grid:
        found = grid.runner.run(grid.client.accounts.keys)
    if as_json:
        print_json({"keys": [one._asdict() for one in found]})
        return
    for one in found:
        used = f"used {local_time(one.used)}" if one.used is not None else "never used"
        lost = "" if one.has_secret else "  secret lost; run 'filegrid key renew'"
        click.echo(f"{one.name:24}  {one.access_key}  {used}{lost}")
