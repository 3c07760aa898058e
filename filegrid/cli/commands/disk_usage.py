"""`filegrid df` and `filegrid du`: report space usage."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.commands.status import table
from filegrid.cli.common.connection import as_json, grid_paths, human, open_grid
from filegrid.cli.common.output import counted, human_bytes, print_json, shown

if TYPE_CHECKING:
    from filegrid.client.grid import GridClient
    from filegrid.client.tools.disk_usage import EntryUsage

_BYTES = ("capacity_bytes", "chunk_bytes", "other_bytes", "free_bytes")


@click.command()
@click.option(
    "-h", is_flag=True, expose_value=False, help="Ignored; sizes are always human-readable."
)
@as_json
def df(as_json: bool) -> None:
    """Show the grid's used and free space.

    The first table counts files, trash and removed data once. The second shows the space that all
    their replicas take on each chunk server.
    """
    from filegrid.client.tools.disk_usage import space

    with open_grid() as grid:
        found = grid.runner.run(lambda: space(grid.client))
    if as_json:
        print_json(found)
        return
    files, trash, removed = found["files"], found["trash"], found["removed"]
    backups = found["backups"]
    kept = f"size of the latest; {backups['kept']} kept" if backups["kept"] else "none yet"
    rows = [
        ("files", human_bytes(files["bytes"]), counted(files["files"], "file")),
        (
            "trash",
            human_bytes(trash["bytes"]),
            f"{counted(trash['files'], 'file')}; see 'filegrid trash ls'",
        ),
        ("removed", human_bytes(removed["bytes"]), removed_line(removed)),
        ("backups", human_bytes(backups["last_bytes"]), kept),
    ]
    table(("in the grid", "size", ""), rows)
    click.echo()
    servers = [*found["chunk_servers"], {"name": "all", **found["total"]}]
    table(
        ("chunk server", "size", "replicas", "other data", "free"),
        [(one["name"], *(human_bytes(one[key]) for key in _BYTES)) for one in servers],
    )


def removed_line(removed: dict[str, Any]) -> str:
    """Describe when the space of permanently removed files will be freed."""
    if not removed["chunks"]:
        return ""
    first, last = removed["first_seconds"], removed["last_seconds"]
    if not last:
        return "will be freed soon"
    minutes = dict.fromkeys(f"{seconds / 60:.0f}" for seconds in (first, last))
    return f"will be freed in {' to '.join(minutes)} min; clients may still have it open"


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option(
    "-d",
    "--max-depth",
    "depth",
    type=click.IntRange(min=0),
    default=0,
    help="Also show the entries up to this many levels below PATH.",
)
@human
@as_json
def du(path: str, depth: int, human: bool, as_json: bool) -> None:
    """Show the total size and file count of a folder.

    PATH defaults to /. Files in the trash are not counted; see 'filegrid df'.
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


async def _entries(client: GridClient, path: str, depth: int) -> list[EntryUsage]:
    from filegrid.client.tools.disk_usage import walk_usage

    if not depth or not (await client.stat(path)).is_folder:
        return []
    return [one async for one in walk_usage(client, path, depth)]
