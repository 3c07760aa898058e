"""`filegrid find`."""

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
    """`+10M` is more than 10 MiB, `-10M` less, `10M` just that."""
    if value is None:
        return None
    found = _SIZE.fullmatch(value)
    if found is None:
        raise click.BadParameter(f"'{value}' is no size; write +10M, -4k or 0", ctx, param)
    sign, number, unit = found.groups()
    wanted = int(number) * _UNITS[unit]
    if sign == "+":
        return lambda size: size > wanted
    return (lambda size: size < wanted) if sign else (lambda size: size == wanted)


def moment(ctx: click.Context, param: click.Parameter, value: str | None) -> float | None:
    """Seconds since 1970, of a date, or of so long ago."""
    if value is None:
        return None
    try:
        return datetime.fromisoformat(value).timestamp()
    except ValueError:
        pass
    try:
        return time.time() - duration(ctx, param, value)
    except click.BadParameter:
        message = f"'{value}' is no time; write 2026-12-24, '2026-12-24 18:00', 12h or 7d"
        raise click.BadParameter(message, ctx, param) from None


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option("--name", metavar="GLOB", help="Called so: '*.jpg'.")
@click.option("--type", "kind", type=click.Choice([*KINDS]), help="A file, folder or link.")
@click.option(
    "--size",
    metavar="[+-]N[kMGT]",
    callback=size_test,
    help="A file of more than (+), less than (-) or just so many bytes, KiB, MiB, GiB, TiB.",
)
@click.option("--newer", metavar="TIME", callback=moment, help="Changed since a date, or in 7d.")
@click.option("--older", metavar="TIME", callback=moment, help="Not changed since then.")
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
    """Print the paths of all that is at PATH and below, and is as the options say.

    The time is that of the file where it came from, if that is known, or else when it came.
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
        found = filter(matches, beneath(grid, path))
        if as_json:
            print_json([entry.document() for entry in found])
            return
        for entry in found:
            if null:
                sys.stdout.buffer.write(entry.path.encode() + b"\0")
            else:
                click.echo(shown(entry.path))
        sys.stdout.buffer.flush()


def beneath(grid: Grid, path: str) -> Iterator[Stat]:
    top = grid.stat(path)
    yield top
    if top.is_folder:
        yield from grid.walk(top.path)
