"""The `sync` operation, which makes a target folder match a source folder."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from filegrid.client import FileClient
from filegrid.client.sync.backups import GridBackups, LocalBackups
from filegrid.client.sync.decision import TransferOptions
from filegrid.client.sync.downloads import receive
from filegrid.client.sync.exclude import Excludes, literal_pattern
from filegrid.client.sync.file_tree import Backups
from filegrid.client.sync.transfer import Synced
from filegrid.client.sync.uploads import send
from filegrid.client.transfer_report import TransferReport
from filegrid.errors import GridError, InvalidRequest

IN_GRID = "grid:"


async def sync(
    client: FileClient,
    source: str | os.PathLike[str],
    target: str | os.PathLike[str],
    *,
    delete: bool = False,
    dry_run: bool = False,
    checksum: bool = False,
    exclude: Sequence[str] = (),
    update: bool = False,
    backup_dir: str | os.PathLike[str] | None = None,
    max_delete: int | None = None,
    report: TransferReport,
) -> Synced:
    """Run :meth:`GridClient.sync`, passing progress and failures to `report`."""
    if "" in (os.fspath(source), os.fspath(target)):  # Path("") would be the current folder
        raise InvalidRequest(
            "the source or the target is an empty path", advice="use '.' for the current folder"
        )
    from_grid, to_grid = _grid_path(source), _grid_path(target)
    if (from_grid is None) == (to_grid is None):
        raise InvalidRequest(
            "exactly one of the source and the target must be a grid path that starts with grid:/",
            f"{os.fspath(source)} {os.fspath(target)}",
            advice="to copy or move within the grid, use 'filegrid cp' or 'filegrid mv'",
        )
    if max_delete is not None and not delete:
        raise InvalidRequest("--max-delete requires --delete")
    if max_delete is not None and max_delete < 0:
        raise InvalidRequest(f"--max-delete must be 0 or more, not {max_delete}")
    patterns = [exclude] if isinstance(exclude, str) else [*exclude]
    backups = None if backup_dir is None else await _backups(client, backup_dir, target)
    if backups is not None and backups.inner:
        patterns.append(literal_pattern(backups.inner))
    rules = TransferOptions(
        overwrite=True,
        updates_attributes=True,
        exact=True,
        delete=delete,
        dry_run=dry_run,
        checksum=checksum,
        excludes=Excludes(patterns),
        update=update,
        max_delete=max_delete,
    )
    if to_grid is not None:
        return await send(client, Path(source), to_grid, rules, report, backups)
    assert from_grid is not None
    return await receive(client, from_grid, Path(target), rules, report, backups)


async def sync_all(
    client: FileClient,
    source: str | os.PathLike[str],
    target: str | os.PathLike[str],
    failed: Callable[[GridError], None] | None,
    **options: Any,
) -> Synced:
    """Run :func:`sync`. Failures go to `failed`; without it, the first is raised at the end."""
    failures: list[GridError] = []
    report = TransferReport(
        expected=_ignore,
        moved=_ignore,
        failed=failed or failures.append,
        left_out=lambda error: None,
    )
    done = await sync(client, source, target, report=report, **options)
    if failures:
        raise failures[0]
    return done


async def _backups(
    client: FileClient, folder: str | os.PathLike[str], target: str | os.PathLike[str]
) -> Backups[Any]:
    """Return the folder in which a sync saves the files that it overwrites or deletes. It must be
    local if `target` is local, and in the grid otherwise.
    """
    name, in_grid, to_grid = os.fspath(folder), _grid_path(folder), _grid_path(target)
    if to_grid is None and in_grid is None:
        return await client.runtime.threads.run(LocalBackups, client.runtime, name, Path(target))
    if to_grid is not None and not name.startswith("/"):
        return GridBackups(client, name.removeprefix(IN_GRID), to_grid)
    kind = "local" if to_grid is None else IN_GRID
    raise InvalidRequest(
        "the backup folder must be on the same side as the target",
        name,
        advice=f"use a {kind} path or one relative to the target",
    )


def _ignore(size: int) -> None:
    pass


def _grid_path(end: str | os.PathLike[str]) -> str | None:
    """Return the grid path of a `grid:` argument, or None for a local path."""
    if isinstance(end, str) and end.startswith(IN_GRID):
        return end.removeprefix(IN_GRID)
    return None
