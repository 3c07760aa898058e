"""`filegrid find`: search for files by name, type, size and time."""

from __future__ import annotations

import re
import sys
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

import click

from filegrid.cli.common.connection import as_json, grid_paths, open_grid
from filegrid.cli.common.duration import duration
from filegrid.cli.common.output import print_json, shown

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.client.stat import Stat

_SIZE = re.compile(r"([+-]?)(\d+)([kMGT]?)")
_UNITS = {"": 1, "k": 2**10, "M": 2**20, "G": 2**30, "T": 2**40}

KINDS = {"f": "file", "d": "folder", "l": "link"}


def size_test(
    ctx: click.Context, param: click.Parameter, value: str | None
) -> Callable[[int], bool] | None:
    """Parse a size test: `+10M` is more than 10 MiB, `-10M` is less, and `10M` is exactly that."""
    if value is None:
        return None
    found = _SIZE.fullmatch(value)
    if found is None:
        raise click.BadParameter(
            f"'{value}' is not a size; use a form such as +10M, -4k or 0", ctx, param
        )
    sign, number, unit = found.groups()
    wanted = int(number) * _UNITS[unit]
    if sign == "+":
        return lambda size: size > wanted
    return (lambda size: size < wanted) if sign else (lambda size: size == wanted)


def parse_time(ctx: click.Context, param: click.Parameter, value: str | None) -> float | None:
    """Parse a date, or a duration before now, into seconds since 1970."""
    if value is None:
        return None
    try:
        return datetime.fromisoformat(value).timestamp()
    except ValueError:
        pass
    try:
        return time.time() - duration(ctx, param, value)
    except click.BadParameter:
        message = (
            f"'{value}' is not a time; use a form such as 2026-12-24, '2026-12-24 18:00', 12h or 7d"
        )
        raise click.BadParameter(message, ctx, param) from None


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option("--name", metavar="GLOB", help="Match the name against a pattern, such as '*.jpg'.")
@click.option(
    "--type", "kind", type=click.Choice([*KINDS]), help="Match files (f), folders (d) or links (l)."
)
@click.option(
    "--size",
    metavar="[+-]N[kMGT]",
    callback=size_test,
    help="Match files larger than (+), smaller than (-) or exactly N bytes, KiB, MiB, GiB or TiB.",
)
@click.option(
    "--newer",
    metavar="TIME",
    callback=parse_time,
    help="Match entries modified after TIME: a date, or an age such as 7d.",
)
@click.option(
    "--older", metavar="TIME", callback=parse_time, help="Match entries not modified after TIME."
)
@click.option("-0", "null", is_flag=True, help="End each path with a NUL, for xargs -0.")
@as_json
def find(
    path: str,
    name: str | None,
    kind: str | None,
    size: Callable[[int], bool] | None,
    newer: float | None,
    older: float | None,
    null: bool,
    as_json: bool,
) -> None:
    """Search for files by name, type, size or time.

    Prints every path at or below PATH that matches all the options. Times are the original
    modification times if they are known, and otherwise the upload times.
    """
    if null and as_json:
        raise click.UsageError("-0 and --json cannot be used together")

    def matches(entry: Stat) -> bool:
        changed = entry.mtime if entry.modified is None else entry.modified
        return (
            (name is None or fnmatchcase(entry.name, name))
            and (kind is None or entry.kind == KINDS[kind])
            and (size is None or (entry.kind == "file" and size(entry.size)))
            and (newer is None or changed > newer)
            and (older is None or changed <= older)
        )

    with open_grid() as grid:
        found = filter(matches, walk_from(grid, path))
        if as_json:
            print_json([entry.document() for entry in found])
            return
        for entry in found:
            if null:
                sys.stdout.buffer.write(entry.path.encode() + b"\0")
            else:
                click.echo(shown(entry.path))
        sys.stdout.buffer.flush()


def walk_from(grid: Grid, path: str) -> Iterator[Stat]:
    top = grid.stat(path)
    yield top
    if top.is_folder:
        yield from grid.walk(top.path)
