"""`--trace`: print a timing breakdown of a command."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from filegrid.cli.common.output import note, shown

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.protocol.wire.trace_pb2 import Spent

MIN_FRACTION = 0.01
"""The smallest fraction of the total time that gets its own line."""


def traced(grid: Grid) -> Grid:
    """Return a client that wraps `grid` and times its requests, and print the timings when the
    command ends.
    """
    from filegrid.client.blocking import Grid
    from filegrid.client.core.tracing import TracedRunner

    trace = grid.client.access.runtime.tracer.begin(wants_all=True)

    def print_timings() -> None:
        spent = trace.spent(trace.now() - trace.began_at)
        note(f"{_ms(spent.microseconds)}  request {trace.name}")
        for line in lines(spent, MIN_FRACTION * spent.microseconds):
            note(line)

    click.get_current_context().call_on_close(print_timings)
    return Grid(grid.client, TracedRunner(grid.runner, trace))


def lines(spent: Spent, min_microseconds: float, indent: str = "  ") -> Iterator[str]:
    """Yield the `--trace` output: a line for each step or remote call that took at least
    `min_microseconds`, slowest first. The remote server's own breakdown is indented below each
    call.
    """
    found: list[tuple[int, str, Spent | None]]
    found = [(one.microseconds, one.name, None) for one in spent.parts]
    for asked in spent.asked:
        text = f"{asked.node} {asked.call}"
        if asked.times > 1:
            text += f", {asked.times} calls; the slowest took {_ms(asked.slowest_microseconds)}:"
        found.append((asked.microseconds, text, asked.slowest))
    for microseconds, text, within in sorted(found, key=lambda one: -one[0]):
        if microseconds >= min_microseconds:
            yield f"{indent}{_ms(microseconds)}  {shown(text)}"
            if within is not None:
                yield from lines(within, min_microseconds, indent + "    ")


def _ms(microseconds: int) -> str:
    return f"{microseconds / 1000:.1f} ms"
