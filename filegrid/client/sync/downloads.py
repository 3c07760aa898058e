"""Downloads of whole folders: the entry points and their rules."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from filegrid.client import FileClient
from filegrid.client.local.save_batches import SaveBatcher
from filegrid.client.sync.decision import Rules
from filegrid.client.sync.file_tree import Backups
from filegrid.client.sync.grid_tree import GridTree
from filegrid.client.sync.local_folder import LocalEntry
from filegrid.client.sync.local_tree import LocalTree
from filegrid.client.sync.transfer import Synced, Tally, Transfer
from filegrid.client.transfer_report import TransferReport


async def download_folder(
    client: FileClient,
    path: str,
    target: Path,
    *,
    overwrite: bool,
    report: TransferReport,
    checksum: bool = False,
) -> None:
    """Make the local folder `target` hold all that the folder `path` holds.

    A file that is there already is left as it is, and one that is not the same is replaced only
    with `overwrite`. Files, folders and links get the permission bits and times that their owners
    gave them; those that are there keep their own unless `overwrite`. Nothing is written through
    links below `target`: they may have come from the grid, and lead anywhere.

    :param checksum: read files of the same length and time, too, to see whether they are the same.
    :raises GridError: where `target` cannot be made, or nothing can be done any more.
    """
    rules = Rules(overwrite=overwrite, dresses=overwrite, checksum=checksum)
    await receive(client, path, target, rules, report)


async def receive(
    client: FileClient,
    path: str,
    target: Path,
    rules: Rules,
    report: TransferReport,
    backups: Backups[LocalEntry] | None = None,
) -> Synced:
    """Transfer the grid folder `path` to the local folder `target`."""
    tally = Tally(report)
    async with SaveBatcher(client.runtime) as saves:
        local = LocalTree(saves, target, rules, tally.report)
        local.backups = backups
        return await Transfer(
            GridTree(client, path, rules, tally.report), local, rules, tally
        ).run()


async def download_into(
    client: FileClient,
    paths: Sequence[str],
    target: Path,
    *,
    recursive: bool,
    overwrite: bool,
    report: TransferReport,
    checksum: bool = False,
) -> None:
    """Download files, and folders where `recursive`, each under its own name into the local folder
    `target`, which exists; otherwise as :func:`download_folder`."""
    rules = Rules(overwrite=overwrite, dresses=overwrite, checksum=checksum)
    tally = Tally(report)
    grid = GridTree(client, "/", rules, tally.report, named=paths, recursive=recursive)
    async with SaveBatcher(client.runtime) as saves:
        await Transfer(grid, LocalTree(saves, target, rules, tally.report), rules, tally).fill()
