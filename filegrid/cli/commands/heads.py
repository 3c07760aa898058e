"""`filegrid heads`: change the set of voting heads."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import click

from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.output import Invocation, note
from filegrid.errors import DeadlineExceeded, UnsupportedVersion

POLL_SECONDS = 0.5

WAIT_SECONDS = 60.0


def _seconds(ctx: click.Context, _: click.Parameter, value: float | None) -> float:
    """Return the value of --wait, which defaults to --timeout and then to WAIT_SECONDS."""
    invocation = ctx.find_object(Invocation) or Invocation()
    return value if value is not None else invocation.timeout_seconds or WAIT_SECONDS


Wait = click.option(
    "--wait",
    "wait_seconds",
    type=float,
    callback=_seconds,
    metavar="SECONDS",
    help="How long to wait for the change to finish. After that, it continues in the "
    "background.  [default: --timeout, or 60]",
)


@click.group()
def heads() -> None:
    """Add or remove a head while the grid is running.

    Change one head at a time. 'filegrid status' lists the heads.
    """


@heads.command()
@click.argument("name")
@click.argument("address", metavar="HOST:PORT")
@Wait
def add(name: str, address: str, wait_seconds: float) -> None:
    """Add the head NAME at HOST:PORT as a voting member.

    Start the head first, with an empty data folder and the other heads in its node.heads. It gets a
    vote once it has caught up. An even number of heads tolerates no more failures than one head
    fewer.
    """
    with open_grid() as grid:
        grid.add_head(name, address)
        _wait_until(lambda: has_vote(grid.status(), name), name, wait_seconds)
    click.echo(f"{name} is now a voting member")


@heads.command()
@click.argument("name")
@Wait
def remove(name: str, wait_seconds: float) -> None:
    """Remove the head NAME so that it can be stopped.

    If NAME is the leader, it first hands leadership to another head. A permanently dead head can
    also be removed.
    """
    with open_grid() as grid:
        grid.remove_head(name)
        _wait_until(lambda: _role(grid.status(), name) is None, name, wait_seconds)
    click.echo(f"{name} is no longer a member; stop it and remove it from node.heads")


def has_vote(status: dict[str, Any], name: str) -> bool:
    """Return whether the head is a voting member.

    :raises UnsupportedVersion: if its release is too old for this grid.
    """
    for one in status["upgrade"]["unable"]:
        if one["head"] == name:
            raise UnsupportedVersion(
                f"the head cannot vote until it is upgraded ({one['reason']})", name
            )
    return _role(status, name) in ("leader", "standby")


def _role(status: dict[str, Any], name: str) -> str | None:
    return next((one["role"] for one in status["heads"] if one["name"] == name), None)


def _wait_until(is_done: Callable[[], bool], name: str, wait_seconds: float) -> None:
    """Poll until `is_done` returns true.

    :raises DeadlineExceeded: if that takes longer than `wait_seconds`.
    """
    deadline_at = time.monotonic() + wait_seconds
    while not is_done():
        if time.monotonic() > deadline_at:
            note(
                "the change was recorded and continues in the background; see the warnings in "
                "'filegrid status'"
            )
            raise DeadlineExceeded(f"the change did not finish within {wait_seconds:g} s", name)
        time.sleep(POLL_SECONDS)
