"""`filegrid heads`: which heads the grid has."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import click

from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.output import Invocation, note
from filegrid.errors import DeadlineExceeded, UnsupportedVersion

LOOK_SECONDS = 0.5

WAIT_SECONDS = 60.0


def _seconds(ctx: click.Context, _: click.Parameter, value: float | None) -> float:
    """--timeout, where only that was given, bounds this too."""
    invocation = ctx.find_object(Invocation) or Invocation()
    return value if value is not None else invocation.timeout_seconds or WAIT_SECONDS


Wait = click.option(
    "--wait",
    "wait_seconds",
    type=float,
    callback=_seconds,
    metavar="SECONDS",
    help="How long to wait until it is so; it goes on by itself afterwards."
    "  [default: as --timeout, or 60]",
)


@click.group()
def heads() -> None:
    """Add and remove heads while the grid goes on, one at a time. 'filegrid status' lists them."""


@heads.command()
@click.argument("name")
@click.argument("address", metavar="HOST:PORT")
@Wait
def add(name: str, address: str, wait_seconds: float) -> None:
    """Give the head NAME, which listens at HOST:PORT, a vote.

    Start it first, with an empty data folder and the other heads in its node.heads. It counts once
    it has caught up. A grid of an even number of heads outlives no more than one of one head less.
    """
    with open_grid() as grid:
        grid.add_head(name, address)
        _until(lambda: has_vote(grid.status(), name), name, wait_seconds)
    click.echo(f"{name} has a vote")


@heads.command()
@click.argument("name")
@Wait
def remove(name: str, wait_seconds: float) -> None:
    """Take the vote of the head NAME away, so that it can be stopped.

    Where it leads, another head does first. One that is dead for good can be removed as well.
    """
    with open_grid() as grid:
        grid.remove_head(name)
        _until(lambda: _role(grid.status(), name) is None, name, wait_seconds)
    click.echo(f"{name} has no vote any more: stop it, and take it out of node.heads")


def has_vote(status: dict[str, Any], name: str) -> bool:
    """:raises UnsupportedVersion: where its release is too old for this grid."""
    for one in status["upgrade"]["unable"]:
        if one["head"] == name:
            raise UnsupportedVersion(f"it gets a vote once it is upgraded: {one['reason']}", name)
    return _role(status, name) in ("leader", "standby")


def _role(status: dict[str, Any], name: str) -> str | None:
    return next((one["role"] for one in status["heads"] if one["name"] == name), None)


def _until(is_so: Callable[[], bool], name: str, wait_seconds: float) -> None:
    """:raises DeadlineExceeded: where it is not so in time."""
    deadline_at = time.monotonic() + wait_seconds
    while not is_so():
        if time.monotonic() > deadline_at:
            note("it is noted, and goes on by itself: see the warnings of 'filegrid status'")
            raise DeadlineExceeded(f"not done within {wait_seconds:g} s", name)
        time.sleep(LOOK_SECONDS)
