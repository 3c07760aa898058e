"""`filegrid page`: the grid in a browser, without a gateway."""

from __future__ import annotations

import os
import signal
import webbrowser
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile

import click

from filegrid.cli.commands.share import find_gateway
from filegrid.cli.common.authority import find_authority
from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.output import Invocation


@click.command()
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    help="Where it is on this machine.  [default: any that is free]",
)
@click.option(
    "--home",
    type=click.Path(file_okay=False, path_type=Path),
    help="The grid's folder, where the authority is on this machine; operator.toml there is the"
    " default of --grid.",
)
@click.option("--no-browser", is_flag=True, help="Only say where it is.")
def page(port: int, home: Path | None, no_browser: bool) -> None:
    """Show files, grid and rights in a browser, until Ctrl-C.

    The page that gateways have, for you alone, and with your own certificate: an operator makes
    keys and invitations there, too. Whoever has its address can do what you can.
    """
    from filegrid.client.core.runner import ReactorThread
    from filegrid.gateway.page.local import LocalPage

    authority = find_authority(home, click.get_current_context().ensure_object(Invocation))
    with open_grid() as grid:
        runner = ReactorThread()
        # The first part says what to put there where nobody knows a gateway.
        local = LocalPage(grid.client, authority, find_gateway() or "https://GATEWAY")
        address = runner.run(lambda: local.start(runner.reactor, port))
        try:
            click.echo(address)
            if no_browser:
                signal.pause()
                return
            with leading_to(address) as way:
                webbrowser.open(way)
                signal.pause()
        finally:
            runner.run(local.stop)


@contextmanager
def leading_to(address: str) -> Iterator[str]:
    """A file that takes a browser to the page, as a URL. All users of a machine see with which
    arguments programs run there, and the address itself would let them in."""
    # Some browsers may read nowhere else, nor what is hidden. It stays "~" where nobody knows it.
    home = os.path.expanduser("~")  # noqa: PTH111
    folder = home if os.access(home, os.W_OK) else None
    with NamedTemporaryFile("w", dir=folder, prefix="filegrid-page-", suffix=".html") as file:
        file.write(f'<!doctype html>\n<meta http-equiv="refresh" content="0; url={address}">\n')
        file.flush()
        yield Path(file.name).as_uri()
