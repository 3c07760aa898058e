"""`filegrid ca revoke`: revoke certificates."""

from __future__ import annotations

import time
from pathlib import Path

import click

from filegrid.cli.common.authority import find_authority
from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.output import Invocation, note


@click.command()
@click.argument("name")
@click.option(
    "--home",
    type=click.Path(file_okay=False, path_type=Path),
    help="The home folder with the certificate authority, which records the revocation. --grid "
    "then defaults to HOME/operator.toml.",
)
@click.option(
    "--lose-server",
    is_flag=True,
    help="Revoke a chunk server even if it is not drained. Data that only it holds is lost.",
)
def revoke(name: str, home: Path | None, lose_server: bool) -> None:
    """Revoke all certificates of NAME.

    Within seconds, all nodes reject the certificates and close their connections. A certificate
    issued later for the same NAME is valid. Requires an operator certificate with a different name.
    """
    from filegrid.client.tools.enrollment import revoke as revoke_certificates

    authority = find_authority(home, click.get_current_context().ensure_object(Invocation))
    with open_grid() as grid:
        revoked = grid.runner.run(
            lambda: revoke_certificates(
                grid.client, name, authority=authority, lose_server=lose_server
            )
        )
        has_key = any(key.name == name for key in grid.runner.run(grid.client.accounts.keys))
    # Certificate times have a resolution of one second. Wait, so that a certificate issued after
    # this command is newer than the revocation.
    time.sleep(1 - time.time() % 1)
    click.echo(f"{name}: all certificates are revoked")
    if has_key:
        note(
            f"{name} also has an access key, which is still valid; revoke it with 'filegrid key "
            f"remove {name}'"
        )
    elif not revoked.was_seen:
        note(f"no certificate named {name} is known; check the spelling with 'filegrid ca list'")
