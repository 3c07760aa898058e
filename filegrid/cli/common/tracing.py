"""`--trace`: where the time of a command went."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from filegrid.cli.common.output import note, shown

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.protocol.wire.trace_pb2 import Spent

LEAST_SHARE = 0.01
"""Of the whole; less is not worth a line."""


def traced(grid: Grid) -> Grid:
    """The same; when the command ends, it tells where the time went that it used this."""
    from filegrid.client.blocking import Grid
    from filegrid.client.core.tracing import TracedRunner

    trace = grid.client.access.runtime.tracer.begin(wants_all=True)

    def tell() -> None:
        spent = trace.spent(trace.now() - trace.began_at)
        note(f"{_ms(spent.microseconds)}  request {trace.name}")
        for line in lines(spent, LEAST_SHARE * spent.microseconds):
            note(line)

    click.get_current_context().call_on_close(tell)
    return Grid(grid.client, TracedRunner(grid.runner, trace))


def lines(spent: Spent, least_microseconds: float, indent: str = "  ") -> Iterator[str]:
    """What took longest comes first; below what was asked of a node, what that says of it."""
    found: list[tuple[int, str, Spent | None]]
    found = [(one.microseconds, one.name, None) for one in spent.parts]
    for asked in spent.asked:
        text = f"{asked.node} {asked.call}"
        if asked.times > 1:
            text += f", {asked.times} times; the slowest, {_ms(asked.slowest_microseconds)}:"
        found.append((asked.microseconds, text, asked.slowest))
    for microseconds, text, within in sorted(found, key=lambda one: -one[0]):
        if microseconds >= least_microseconds:
            yield f"{indent}{_ms(microseconds)}  {shown(text)}"
            if within is not None:
                yield from lines(within, least_microseconds, indent + "    ")


def _ms(microseconds: int) -> str:
    return f"{microseconds / 1000:.1f} ms"
