"""Find a lost grid's metadata in surviving heads and in automatic backups on its chunk servers."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Callable, Iterable
from functools import partial
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from filegrid.deploy.notes import note
from filegrid.errors import GridError, NoSuchChunk, one_line
from filegrid.model import Chunk
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage.backup_file import HEADER_BYTES, verify

if TYPE_CHECKING:
    from filegrid.chunk.store import Store
    from filegrid.head.recovery.salvage import Salvage, SalvagedVersion
    from filegrid.protocol.wire.access_pb2 import Revocation


MetadataSource: TypeAlias = tuple[BackupHeader, Callable[[int, int], bytes]]
"""A verified backup, or a surviving head's metadata database presented as a backup: its header, and
a function that reads (length, offset). Offsets include the header page.
"""


def recency(header: BackupHeader) -> tuple[int, int, int]:
    """Return a sort key that orders metadata backups from oldest to newest: by restore generation
    (lineage), then election epoch, then log index.

    The epoch ranks above the index: a later epoch's log has every acknowledged change, even if a
    deposed leader's log is longer.
    """
    return header.lineage, header.epoch, header.index


def scan(folder: Path, grid_id: str, salvage: Salvage) -> Store:
    """Open a chunk server's data folder, and add its chunk headers to `salvage`, which reconstructs
    file versions from them.
    """
    from filegrid.chunk.store import Store
    from filegrid.storage.disk import RealDisk

    store = Store(RealDisk(), str(folder), grid_id=grid_id)
    for chunk in store.load():
        try:
            salvage.add(store.header(chunk.id))
        except GridError as error:
            note(f"skipped: {error}")
    return store


def stored_revocations(folders: Iterable[Path]) -> list[Revocation]:
    """Return the certificate revocations stored in these chunk server folders."""
    from filegrid.net.revocation_list import read_revoked
    from filegrid.storage.disk import RealDisk

    found: list[Revocation] = []
    for folder in folders:
        try:
            found += read_revoked(RealDisk(), str(folder))
        except GridError as error:
            note(f"skipped: {one_line(error)}")
    return found


def survivors(nodes: Path, grid_id: str, scratch: Path) -> list[MetadataSource]:
    """Return the metadata database of each surviving head. Those that have lost the fewest inline
    files (small files whose data is kept on the heads) come first.

    :param scratch: an empty folder that receives copies of the heads' data.
    """
    from filegrid.head.recovery.lineage import STATE
    from filegrid.head.recovery.survivor import catch_up
    from filegrid.storage.disk import RealDisk

    found: list[tuple[int, MetadataSource]] = []
    for state in sorted(nodes.glob(f"*/{STATE}")):
        folder = scratch / state.parent.name
        try:
            shutil.copytree(state.parent, folder)
            header, lost = catch_up(RealDisk(), str(folder))
        except (GridError, OSError, sqlite3.Error) as error:
            note(f"skipped {state.parent}: {one_line(error)}")
            continue
        if header.grid_id == grid_id:
            found.append((lost, (header, partial(_read, folder / STATE))))
    return [one for _, one in sorted(found, key=itemgetter(0))]


def _read(state: Path, length: int, offset: int) -> bytes:
    """Read from a head's metadata database as if it were a backup file, whose offsets include a
    header page.
    """
    with state.open("rb") as file:
        file.seek(offset - HEADER_BYTES)
        return file.read(length)


def newest_backup(
    versions: Iterable[SalvagedVersion], stores: list[Store]
) -> MetadataSource | None:
    """Return the newest complete automatic backup, or None."""
    best: MetadataSource | None = None
    for version in versions:
        if not version.whole:
            continue
        try:
            read = _version_reader(version, stores)
            header = verify(read, f"backup {version.content_id.hex()}")
        except GridError as error:
            note(f"skipped: {error}")
            continue
        if best is None or recency(header) > recency(best[0]):
            best = header, read
    return best


def _version_reader(version: SalvagedVersion, stores: list[Store]) -> Callable[[int, int], bytes]:
    """Return a function that reads a complete file version from verified replicas.

    :raises GridError: if a chunk has no good replica.
    """
    good = [(chunk, _good_replica(chunk, stores)) for chunk in version.runs[0]]

    def read(length: int, offset: int) -> bytes:
        place, start = divmod(offset, version.chunk_bytes)
        if place >= len(good):
            return b""
        chunk, store = good[place]
        return store.read(chunk, start, min(length, version.chunk_bytes - start))

    return read


def _good_replica(chunk: Chunk, stores: list[Store]) -> Store:
    trouble: GridError = NoSuchChunk("no chunk server has this chunk", chunk.id.hex())
    for store in stores:
        try:
            store.verify(chunk)
            return store
        except NoSuchChunk:
            continue
        except GridError as error:
            trouble = error
    raise trouble
