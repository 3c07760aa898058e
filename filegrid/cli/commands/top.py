"""`filegrid top`: the grid at work, on one screen."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.commands.status import poll_status, work_line
from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.output import error_line, human_bytes, shown
from filegrid.errors import Unavailable

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.table import Table

_COLOURS = {
    **dict.fromkeys(("green", "live", "leader", "standby", "coordinator", "member"), "green"),
    **dict.fromkeys(("yellow", "suspect", "draining", "unknown"), "yellow"),
    **dict.fromkeys(("red", "dead", "down"), "red"),
}
"""Of words that say how something is; each is also there to read."""

_FULL = 0.9
"""Of a server's disks, from which on it is shown in red."""

_BAR_CELLS = 10

_MOST_REASONS = 5

_WIDE = 200
"""Columns, where there is no terminal that could have too few."""


@click.command()
def top() -> None:
    """Show the grid at work, until Ctrl-C.

    What is wrong, what is done about it, and how busy each chunk server is. Where the output is no
    terminal, it is shown once.
    """
    from rich.console import Console
    from rich.live import Live

    console = Console()
    with open_grid() as grid:
        if console.is_terminal:
            with Live(console=console, screen=True, auto_refresh=False) as live:
                for state in poll_status(grid):
                    live.update(picture(state), refresh=True)
        Console(width=_WIDE).print(picture(grid.status()))


def picture(state: dict[str, Any] | Unavailable) -> RenderableType:
    """What is most important comes first: a small terminal cuts off the end."""
    from rich.console import Group
    from rich.text import Text

    if isinstance(state, Unavailable):
        return Text(error_line(state), style="red")
    lines = [Text.assemble(*line) for line in _lines(state)]
    return Group(*lines, Text(), _servers(state["chunk_servers"]))


def _lines(state: dict[str, Any]) -> Iterator[list[str | tuple[str, str]]]:
    """Pieces of text, some with a style."""
    leader = state["leader"] or "no leader: nothing can be changed"
    chunks = state["chunks"]
    yield [
        _coloured(state["condition"]),
        f"  {leader}, epoch {state['epoch']}",
        f"  {state['files']} files, {human_bytes(state['bytes'])}",
        f"  {chunks['healthy']} of {chunks['total']} chunks have all their replicas",
    ]
    because = state["because"]
    for reason in because[:_MOST_REASONS]:
        yield [f"  {shown(reason)}"]
    if len(because) > _MOST_REASONS:
        yield [f"  and {len(because) - _MOST_REASONS} more, see 'filegrid status'"]
    for work in state["work"]:
        yield [("  " + shown(work_line(work)), "cyan")]
    for title, nodes in (("heads", state["heads"]), ("health", state["health"])):
        if nodes:
            pieces: list[str | tuple[str, str]] = [f"{title:<7}"]
            for node in nodes:
                pieces += [f"{shown(node['name'])} ", _coloured(node["role"]), "  "]
            yield pieces


def _servers(servers: list[dict[str, Any]]) -> Table:
    from rich.table import Table
    from rich.text import Text

    table = Table(box=None, pad_edge=False, header_style="bold")
    for title in ("chunk server", "state", "rack", "used"):
        table.add_column(title, no_wrap=True)
    for title in ("free", "chunks", "cpu", "network/s", "disk/s"):
        table.add_column(title, justify="right", no_wrap=True)
    for server in servers:
        capacity = server["capacity_bytes"]
        used = 1 - server["free_bytes"] / capacity if capacity else 0.0
        table.add_row(
            Text(shown(server["name"])),
            Text(*_coloured(server["state"])),
            Text(shown(server["rack"])),
            Text(_bar(used), style="red" if used >= _FULL else ""),
            human_bytes(server["free_bytes"]),
            str(server["chunks"]),
            f"{server['cpu_percent']:.0f}%",
            human_bytes(round(server["network_bytes_per_second"])),
            human_bytes(round(server["disk_bytes_per_second"])),
        )
    return table


def _coloured(word: str) -> tuple[str, str]:
    return word, _COLOURS.get(word, "")


def _bar(part: float) -> str:
    """``####......  40%``"""
    filled = round(min(1.0, max(0.0, part)) * _BAR_CELLS)
    return f"{'#' * filled}{'.' * (_BAR_CELLS - filled)} {part:4.0%}"
