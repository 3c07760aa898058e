"""`filegrid config`: print sample configuration files."""

from __future__ import annotations

import click

from filegrid.deploy.samples import SAMPLES, read_sample


@click.command()
@click.argument("what", type=click.Choice([*SAMPLES]))
def config(what: str) -> None:
    """Print a sample configuration file for a service.

    Each sample lists every setting with its default and a comment. 'systemd' prints a unit file
    that keeps a service running.
    """
    click.echo(read_sample(what), nl=False)
