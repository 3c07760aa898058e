"""`filegrid policy` and `filegrid quota`: manage the policies and quotas of folders."""

from __future__ import annotations

import re
from dataclasses import asdict
from typing import Any

import click

from filegrid.cli.commands.status import table
from filegrid.cli.common.connection import as_json, grid_paths, note_too_few_servers, open_grid
from filegrid.cli.common.output import human_bytes, print_json, shown
from filegrid.model import MAX_REPLICATION

_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*([kmgtp]?)(?:i?b)?", re.IGNORECASE)
_POWERS = {"": 0, "k": 1, "m": 2, "g": 3, "t": 4, "p": 5}

_POLICY = ("replication", "spread", "trash_seconds")
_QUOTA = ("quota_bytes", "quota_files")


def size(ctx: click.Context, param: click.Parameter, value: str | None) -> int | None:
    """Parse a size such as 1000000, 500M or 1.5T. The units are powers of 1024."""
    if value is None:
        return None
    found = _SIZE.fullmatch(value.strip())
    if found is None:
        raise click.BadParameter(
            f"'{value}' is not a size; use a form such as 1000000, 500M or 1.5T", ctx, param
        )
    number, unit = found.groups()
    return int(float(number) * 1024 ** _POWERS[unit.lower()])


_Folder = click.argument("path", callback=grid_paths)


@click.group()
def policy() -> None:
    """Manage replication and trash retention per folder.

    A policy sets the replication, the spread of replicas and the time in the trash. Subfolders
    inherit it.
    """


@policy.command("set")
@_Folder
@click.option(
    "--replication",
    type=click.IntRange(1, MAX_REPLICATION),
    help="Number of replicas of each chunk.",
)
@click.option(
    "--spread",
    type=click.Choice(["rack", "host"]),
    help="Spread new replicas across racks if possible, or only across servers.",
)
@click.option(
    "--trash-seconds",
    type=click.IntRange(min=0),
    help="How long removed files stay in the trash; 0 disables the trash.",
)
def set_policy(
    path: str, replication: int | None, spread: str | None, trash_seconds: int | None
) -> None:
    """Set the policy of PATH and everything below it.

    Existing files gradually adopt a new replication, unless they were uploaded with their own
    --replication. Requires an operator certificate.
    """
    from filegrid.protocol.wire import values_pb2

    given = {"replication": replication, "trash_seconds": trash_seconds}
    values: dict[str, Any] = {name: value for name, value in given.items() if value is not None}
    if spread is not None:
        values["spread"] = values_pb2.SPREAD_HOST if spread == "host" else values_pb2.SPREAD_RACK
    if not values:
        raise click.UsageError("give at least one of --replication, --spread and --trash-seconds")
    with open_grid() as grid:
        grid.set_policy(path, **values)
        note_too_few_servers(grid, replication)


@policy.command("unset")
@_Folder
@click.option("--replication", is_flag=True, help="Inherit the replication again.")
@click.option("--spread", is_flag=True, help="Inherit the spread again.")
@click.option("--trash-seconds", is_flag=True, help="Inherit the time in the trash again.")
def unset_policy(path: str, **chosen: bool) -> None:
    """Remove the policy of PATH, or parts of it.

    Requires an operator certificate.
    """
    with open_grid() as grid:
        grid.set_policy(path, unset=[name for name in _POLICY if chosen[name]] or _POLICY)


@policy.command("ls")
@as_json
def list_policies(as_json: bool) -> None:
    """List the folders that have policies."""
    with open_grid() as grid:
        found = [one for one in grid.policies() if _has_any(asdict(one), _POLICY)]
    if as_json:
        print_json([_select_keys(asdict(one), ("path", *_POLICY)) for one in found])
        return
    rows = [
        (_or_dash(one.replication), one.spread or "-", _or_dash(one.trash_seconds), shown(one.path))
        for one in found
    ]
    table(("replication", "spread", "trash seconds", "path"), rows)


@click.group()
def quota() -> None:
    """Limit the size and file count of folders.

    A quota covers a folder and everything below it.
    """


@quota.command("set")
@_Folder
@click.option(
    "--bytes",
    "most_bytes",
    callback=size,
    metavar="SIZE",
    help="Maximum total size, such as 1000000, 500M or 1.5T.",
)
@click.option("--files", type=click.IntRange(min=0), help="Maximum number of files.")
def set_quota(path: str, most_bytes: int | None, files: int | None) -> None:
    """Limit the bytes or files in PATH.

    Writes that would exceed the quota fail with exit code 8. Existing files are kept even if they
    exceed it, and files in the trash do not count. Requires an operator certificate.
    """
    given = {"quota_bytes": most_bytes, "quota_files": files}
    values: dict[str, Any] = {name: value for name, value in given.items() if value is not None}
    if not values:
        raise click.UsageError("give --bytes, --files or both")
    with open_grid() as grid:
        grid.set_policy(path, **values)


@quota.command("unset")
@_Folder
def unset_quota(path: str) -> None:
    """Remove the quotas of PATH.

    Requires an operator certificate.
    """
    with open_grid() as grid:
        grid.set_policy(path, unset=_QUOTA)


@quota.command("ls")
@as_json
def list_quotas(as_json: bool) -> None:
    """List the folders that have quotas, and their usage."""
    with open_grid() as grid:
        found = [one for one in grid.policies() if _has_any(asdict(one), _QUOTA)]
    if as_json:
        columns = ("path", "used_bytes", "quota_bytes", "used_files", "quota_files")
        print_json([_select_keys(asdict(one), columns) for one in found])
        return
    rows = [
        (
            human_bytes(one.used_bytes),
            human_bytes(one.quota_bytes) if one.quota_bytes is not None else "-",
            str(one.used_files),
            _or_dash(one.quota_files),
            shown(one.path),
        )
        for one in found
    ]
    table(("size", "size limit", "files", "file limit", "path"), rows)


def _has_any(document: dict[str, Any], names: tuple[str, ...]) -> bool:
    return any(document[name] is not None for name in names)


def _select_keys(document: dict[str, Any], names: tuple[str, ...]) -> dict[str, Any]:
    return {name: document[name] for name in names}


def _or_dash(value: int | None) -> str:
    return "-" if value is None else str(value)
