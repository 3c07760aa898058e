"""`filegrid key`: who has no certificate, and speaks to the grid through a gateway."""

from __future__ import annotations

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import print_json


@click.group()
def key() -> None:
    """Keys for programs and people without a certificate, as S3's clients use them; for operators.

    A key's rights are those of its name, as 'filegrid grant' says them.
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
    """Make a key for NAME. The secret is shown this once."""
    _show(name, renew=False, as_json=as_json)


@key.command()
@click.argument("name")
@as_json
def renew(name: str, as_json: bool) -> None:
    """Give NAME another key; the one before opens nothing any more."""
    _show(name, renew=True, as_json=as_json)


@key.command()
@click.argument("name")
def remove(name: str) -> None:
    """Let the key of NAME open nothing any more."""
    with open_grid() as grid:
        grid.runner.run(lambda: grid.client.accounts.remove_key(name))


@key.command()
@as_json
def ls(as_json: bool) -> None:
    """List the keys, and the hour in which each was used last."""
    with open_grid() as grid:
        found = grid.runner.run(grid.client.accounts.keys)
    if as_json:
        print_json({"keys": [one._asdict() for one in found]})
        return
    for one in found:
        used = f"used {local_time(one.used)}" if one.used is not None else "never used"
        lost = "" if one.has_secret else "  without secret: filegrid key renew"
        click.echo(f"{one.name:24}  {one.access_key}  {used}{lost}")
