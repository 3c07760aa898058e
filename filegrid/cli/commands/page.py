"""`filegrid page`: serve the web page locally, without a gateway."""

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
    help="The local port to listen on.  [default: any free port]",
)
@click.option(
    "--home",
    type=click.Path(file_okay=False, path_type=Path),
    help="The home folder with the certificate authority. --grid then defaults to "
    "HOME/operator.toml.",
)
@click.option("--no-browser", is_flag=True, help="Print the URL without opening a browser.")
def page(port: int, home: Path | None, no_browser: bool) -> None:
    """Open the grid's web page in a browser.

    Serves the same page as a gateway, with files, status and permissions, on this machine until
    Ctrl-C. It uses your certificate, so an operator can also create access keys and invitations.
    Anyone who has the URL can act as you.
    """
    from filegrid.client.core.runner import ReactorThread
    from filegrid.gateway.page.local import LocalPage

    authority = find_authority(home, click.get_current_context().ensure_object(Invocation))
    with open_grid() as grid:
        runner = ReactorThread()
        # If no gateway is known, links start with a placeholder for the user to replace.
        local = LocalPage(grid.client, authority, find_gateway() or "https://GATEWAY")
        address = runner.run(lambda: local.start(runner.reactor, port))
        try:
            click.echo(address)
            if no_browser:
                signal.pause()
                return
            with redirect_file(address) as url:
                webbrowser.open(url)
                signal.pause()
        finally:
            runner.run(local.stop)


@contextmanager
def redirect_file(address: str) -> Iterator[str]:
    """Yield the URL of a temporary file that redirects a browser to `address`.

    The address is a secret, and a browser's command line is visible to all local users.
    """
    # Sandboxed browsers can read only non-hidden files in the home folder. If the home folder is
    # unknown, "~" stays unexpanded.
    home = os.path.expanduser("~")  # noqa: PTH111
    folder = home if os.access(home, os.W_OK) else None
    with NamedTemporaryFile("w", dir=folder, prefix="filegrid-page-", suffix=".html") as file:
        file.write(f'<!doctype html>\n<meta http-equiv="refresh" content="0; url={address}">\n')
        file.flush()
        yield Path(file.name).as_uri()
