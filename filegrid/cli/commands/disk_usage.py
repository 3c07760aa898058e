"""`filegrid df` and `filegrid du`: what takes the room."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.commands.status import table
from filegrid.cli.common.connection import as_json, grid_paths, human, open_grid
from filegrid.cli.common.output import human_bytes, print_json, shown

if TYPE_CHECKING:
    from filegrid.client.grid import GridClient
    from filegrid.client.tools.disk_usage import Weighed

_BYTES = ("capacity_bytes", "chunk_bytes", "other_bytes", "free_bytes")


@click.command()
@click.option("-h", is_flag=True, expose_value=False, help="As it is anyway: sizes like 1.5 MB.")
@as_json
def df(as_json: bool) -> None:
    """Show how much space the grid uses, for what, and how much is free.

    Files, what is in the trash and what was removed are counted once; the chunk servers hold as
    many replicas of it as the files want.
    """
    from filegrid.client.tools.disk_usage import space

    with open_grid() as grid:
        found = grid.runner.run(lambda: space(grid.client))
    if as_json:
        print_json(found)
        return
    files, trash, removed = found["files"], found["trash"], found["removed"]
    backups = found["backups"]
    rows = [
        ("files", human_bytes(files["bytes"]), f"{files['files']} files"),
        ("trash", human_bytes(trash["bytes"]), f"{trash['files']} files: 'filegrid trash ls'"),
        ("removed", human_bytes(removed["bytes"]), removed_line(removed)),
        ("backups", human_bytes(backups["last_bytes"]), f"the last of {backups['kept']}"),
    ]
    table(("in the grid", "size", ""), rows)
    click.echo()
    servers = [*found["chunk_servers"], {"name": "all", **found["total"]}]
    table(
        ("chunk server", "size", "replicas", "other data", "free"),
        [(one["name"], *(human_bytes(one[key]) for key in _BYTES)) for one in servers],
    )


def removed_line(removed: dict[str, Any]) -> str:
    """When the room of what was removed for good is free."""
    if not removed["chunks"]:
        return ""
    first, last = removed["first_seconds"], removed["last_seconds"]
    if not last:
        return "free soon"
    minutes = dict.fromkeys(f"{seconds / 60:.0f}" for seconds in (first, last))
    return f"free in {' to '.join(minutes)} min: it may be open somewhere yet"


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option(
    "-d",
    "--max-depth",
    "depth",
    type=click.IntRange(min=0),
    default=0,
    help="Also of what is in it, so many levels deep.",
)
@human
@as_json
def du(path: str, depth: int, human: bool, as_json: bool) -> None:
    """Count the bytes and files in a folder and all folders below it. PATH is / by default.

    What is in the trash is not in any folder: see 'filegrid df'.
    """
    from filegrid.client.transfer_report import usage

    size = human_bytes if human else str
    with open_grid() as grid:
        entries = grid.runner.run(lambda: _entries(grid.client, path, depth))
        if not as_json:
            for one in entries:
                click.echo(f"{size(one.bytes)}\t{one.files} files\t{shown(one.entry.path)}")
        total = grid.runner.run(lambda: usage(grid.client, path))
    if not as_json:
        click.echo(f"{size(total.bytes)}\t{total.files} files\t{shown(path)}")
        return
    document: dict[str, Any] = {
        "path": path,
        "bytes": total.bytes,
        "files": total.files,
        "folders": total.folders,
    }
    if depth:
        document["entries"] = [
            {
                "path": one.entry.path,
                "kind": one.entry.kind,
                "bytes": one.bytes,
                "files": one.files,
            }
            for one in entries
        ]
    print_json(document)


async def _entries(client: GridClient, path: str, depth: int) -> list[Weighed]:
    from filegrid.client.tools.disk_usage import weigh

    if not depth or not (await client.stat(path)).is_folder:
        return []
    return [one async for one in weigh(client, path, depth)]
