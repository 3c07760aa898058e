"""`filegrid ca revoke`: a certificate that opens nothing any more."""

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
    help="The grid's folder, where the authority is on this machine; it notes the revocation, and"
    " operator.toml there is the default of --grid.",
)
@click.option(
    "--lose-server",
    is_flag=True,
    help="Also of a chunk server that was not drained: what only it holds is lost.",
)
def revoke(name: str, home: Path | None, lose_server: bool) -> None:
    """Let the certificates of NAME open nothing any more.

    Within seconds no node answers them, and their connections are closed. One that is issued
    afterwards for the same NAME opens again. Needs an operator's certificate, of another name.
    """
    from filegrid.client.tools.enrollment import revoke as end_certificates

    authority = find_authority(home, click.get_current_context().ensure_object(Invocation))
    with open_grid() as grid:
        revoked = grid.runner.run(
            lambda: end_certificates(
                grid.client, name, authority=authority, lose_server=lose_server
            )
        )
        has_key = any(key.name == name for key in grid.runner.run(grid.client.accounts.keys))
    # Certificates know whole seconds: what is issued once we have ended is surely later.
    time.sleep(1 - time.time() % 1)
    click.echo(f"{name}: its certificates open nothing any more")
    if has_key:
        note(f"{name} has a key as well, which is good: end it with 'filegrid key remove {name}'")
    elif not revoked.was_seen:
        note(f"nobody called {name} is known here: is it spelt so? See 'filegrid ca list'")
