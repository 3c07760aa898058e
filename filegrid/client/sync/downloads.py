"""Download folders from the grid."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from filegrid.client import FileClient
from filegrid.client.local.save_batches import SaveBatcher
from filegrid.client.sync.decision import TransferOptions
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
    """Download the contents of the grid folder `path` into the local folder `target`.

    Identical files are skipped, and files that differ are replaced only with `overwrite`. New
    files, folders and links get their stored permission bits and times; existing ones keep their
    own unless `overwrite` is set. Symbolic links below `target` are never followed, because they
    may have come from the grid and can point anywhere.

    :param checksum: also compare the contents of files that have the same size and time.
    :raises GridError: if `target` cannot be created or the transfer cannot continue.
    """
    rules = TransferOptions(overwrite=overwrite, updates_attributes=overwrite, checksum=checksum)
    await receive(client, path, target, rules, report)


async def receive(
    client: FileClient,
    path: str,
    target: Path,
    rules: TransferOptions,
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
    """Download each of `paths` under its own name into the existing local folder `target`.

    Folders require `recursive`. The other options are those of :func:`download_folder`.
    """
    rules = TransferOptions(overwrite=overwrite, updates_attributes=overwrite, checksum=checksum)
    tally = Tally(report)
    grid = GridTree(client, "/", rules, tally.report, named=paths, recursive=recursive)
    async with SaveBatcher(client.runtime) as saves:
        await Transfer(grid, LocalTree(saves, target, rules, tally.report), rules, tally).fill()
