"""Upload folders to the grid."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from filegrid.client import FileClient, normalize_path
from filegrid.client.core.attributes import ATTRIBUTES_NOT_STORED
from filegrid.client.local.save_batches import SaveBatcher
from filegrid.client.sync.decision import TransferOptions
from filegrid.client.sync.file_tree import Backups
from filegrid.client.sync.grid_entry import GridEntry
from filegrid.client.sync.grid_tree import GridTree
from filegrid.client.sync.local_folder import LocalEntry
from filegrid.client.sync.local_tree import LocalTree
from filegrid.client.sync.transfer import Synced, Tally, Transfer
from filegrid.client.transfer_report import TransferReport
from filegrid.errors import NotAFolder
from filegrid.levels import Level


async def upload_folder(
    client: FileClient,
    source: Path,
    path: str,
    *,
    replication: int | None,
    overwrite: bool,
    report: TransferReport,
    follow: bool = False,
    checksum: bool = False,
) -> None:
    """Upload the contents of the local folder `source` into the grid folder `path`.

    The folder and its subfolders may already exist. Identical files are skipped, and files that
    differ are replaced only with `overwrite`. Permission bits, times and symbolic links are
    preserved. Other kinds of entries are skipped and reported by name.

    :param follow: store the targets of symbolic links instead of the links.
    :param checksum: also compare the contents of files that have the same size and time.
    :raises GridError: if `path` cannot be created or the transfer cannot continue.
    """
    rules = TransferOptions(
        overwrite=overwrite,
        updates_attributes=True,
        replication=replication,
        follow=follow,
        checksum=checksum,
    )
    await send(client, source, path, rules, report)


async def send(
    client: FileClient,
    source: Path,
    path: str,
    rules: TransferOptions,
    report: TransferReport,
    backups: Backups[GridEntry] | None = None,
) -> Synced:
    """Transfer the local folder `source` to the grid folder `path`."""
    transfer = await _upload(client, source, normalize_path(path), rules, report, backups=backups)
    return await transfer.run()


async def upload_into(
    client: FileClient,
    sources: Sequence[Path],
    path: str,
    *,
    recursive: bool,
    replication: int | None,
    overwrite: bool,
    report: TransferReport,
    follow: bool = False,
    checksum: bool = False,
) -> None:
    """Upload each of `sources` under its own name into the existing grid folder `path`.

    Folders require `recursive`. The other options are those of :func:`upload_folder`.
    """
    top = await client.stat(path)
    if not top.is_folder:
        raise NotAFolder("this is a file, not a folder", path)
    rules = TransferOptions(
        overwrite=overwrite,
        updates_attributes=True,
        replication=replication,
        follow=follow,
        checksum=checksum,
    )
    transfer = await _upload(
        client, Path(), top.path, rules, report, named=sources, recursive=recursive
    )
    await transfer.fill()


async def _upload(
    client: FileClient,
    source: Path,
    path: str,
    rules: TransferOptions,
    report: TransferReport,
    *,
    backups: Backups[GridEntry] | None = None,
    named: Sequence[Path] | None = None,
    recursive: bool = True,
) -> Transfer[LocalEntry, GridEntry]:
    keeps_attributes = (await client.settings()).level >= Level.ATTRIBUTES
    if not keeps_attributes:  # such heads cannot store links either
        report.noted(ATTRIBUTES_NOT_STORED)
        rules = replace(rules, follow=True, updates_attributes=False)
    tally = Tally(report)
    saves = SaveBatcher(client.runtime)  # a source saves nothing, so this needs no closing
    local = LocalTree(saves, source, rules, tally.report, named=named, recursive=recursive)
    grid = GridTree(client, path, rules, tally.report, keeps_attributes=keeps_attributes)
    grid.backups = backups
    return Transfer(local, grid, rules, tally)
