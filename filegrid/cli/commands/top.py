"""`filegrid top`: a live, full-screen view of the grid."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.commands.status import poll_status, work_line
from filegrid.cli.common.connection import open_grid
from filegrid.cli.common.output import counted, error_line, human_bytes, shown
from filegrid.errors import Unavailable

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.table import Table

_COLOURS = {
    **dict.fromkeys(("green", "live", "leader", "standby", "coordinator", "member"), "green"),
    **dict.fromkeys(("yellow", "suspect", "draining", "unknown"), "yellow"),
    **dict.fromkeys(("red", "dead", "down"), "red"),
}
"""The colour of each state. The state is always shown as text too."""

_FULL = 0.9
"""The fraction of a server's capacity from which its usage is shown in red."""

_BAR_CELLS = 10

_MAX_REASONS = 5

_WIDE = 200
"""The width to use if the output is not a terminal."""


@click.command()
def top() -> None:
    """Show a live view of the grid's health and load.

    Shows current problems, background work and the load of each chunk server until Ctrl-C. If the
    output is not a terminal, it prints the view once.
    """
    from rich.console import Console
    from rich.live import Live

    console = Console()
    with open_grid() as grid:
        if console.is_terminal:
            with Live(console=console, screen=True, auto_refresh=False) as live:
                for state in poll_status(grid):
                    live.update(render_screen(state), refresh=True)
        Console(width=_WIDE).print(render_screen(grid.status()))


def render_screen(state: dict[str, Any] | Unavailable) -> RenderableType:
    """Render the screen, most important lines first, because a small terminal cuts off the end."""
    from rich.console import Group
    from rich.text import Text

    if isinstance(state, Unavailable):
        return Text(error_line(state), style="red")
    lines = [Text.assemble(*line) for line in _lines(state)]
    return Group(*lines, Text(), _servers(state["chunk_servers"]))


def _lines(state: dict[str, Any]) -> Iterator[list[str | tuple[str, str]]]:
    """Yield each line above the table as a list of plain and styled pieces."""
    leader = state["leader"] or "no leader (no changes are possible)"
    chunks = state["chunks"]
    yield [
        _coloured(state["condition"]),
        f"  {leader}, epoch {state['epoch']}",
        f"  {counted(state['files'], 'file')}, {human_bytes(state['bytes'])}",
        f"  {chunks['healthy']} of {chunks['total']} chunks fully replicated",
    ]
    because = state["because"]
    for reason in because[:_MAX_REASONS]:
        yield [f"  {shown(reason)}"]
    if len(because) > _MAX_REASONS:
        yield [f"  and {len(because) - _MAX_REASONS} more; see 'filegrid status'"]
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


def _bar(fraction: float) -> str:
    """Format a fraction as a bar: ``####......  40%``."""
    filled = round(min(1.0, max(0.0, fraction)) * _BAR_CELLS)
    return f"{'#' * filled}{'.' * (_BAR_CELLS - filled)} {fraction:4.0%}"
