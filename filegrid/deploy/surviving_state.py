"""What is left of a lost grid's names: with heads whose data is there, and in the backups that the
grid kept on its own chunk servers."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Callable, Iterable
from functools import partial
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

from filegrid.cli.common.output import note
from filegrid.errors import GridError, NoSuchChunk, one_line
from filegrid.model import Chunk
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage.backup_file import HEADER_BYTES, verify

if TYPE_CHECKING:
    from filegrid.chunk.store import Store
    from filegrid.head.recovery.salvage import Salvage, Version
    from filegrid.protocol.wire.access_pb2 import Revocation


Found: TypeAlias = tuple[BackupHeader, Callable[[int, int], bytes]]
"""A backup that was checked, or a head's state that is read like one: what it says of itself, and
up to so many of its bytes from an offset on, the header's page with them."""


def history(header: BackupHeader) -> tuple[int, int, int]:
    """How far it had come. The log of a later epoch has all that was ever answered, however long
    that of a leader grew which nobody followed any more."""
    return header.lineage, header.epoch, header.index


def scan(folder: Path, grid_id: str, salvage: Salvage) -> Store:
    """Open a chunk server's data, and add what its chunks say to the salvage."""
    from filegrid.chunk.store import Store
    from filegrid.storage.disk import RealDisk

    store = Store(RealDisk(), str(folder), grid_id=grid_id)
    for chunk in store.load():
        try:
            salvage.add(store.header(chunk.id))
        except GridError as error:
            note(f"left out: {error}")
    return store


def revoked(folders: Iterable[Path]) -> list[Revocation]:
    """Whose certificates were revoked, as the chunk servers know whose folders these are."""
    from filegrid.net.revocation_list import read_revoked
    from filegrid.storage.disk import RealDisk

    found: list[Revocation] = []
    for folder in folders:
        try:
            found += read_revoked(RealDisk(), str(folder))
        except GridError as error:
            note(f"left out: {one_line(error)}")
    return found


def survivors(nodes: Path, grid_id: str, scratch: Path) -> list[Found]:
    """What the heads know whose data is there; of those that know the same, first the one that has
    the contents of the most short files.

    :param scratch: an empty folder, in which copies of their states stay.
    """
    from filegrid.head.recovery.lineage import STATE
    from filegrid.head.recovery.survivor import catch_up
    from filegrid.storage.disk import RealDisk

    found: list[tuple[int, Found]] = []
    for state in sorted(nodes.glob(f"*/{STATE}")):
        folder = scratch / state.parent.name
        try:
            shutil.copytree(state.parent, folder)
            header, lost = catch_up(RealDisk(), str(folder))
        except (GridError, OSError, sqlite3.Error) as error:
            note(f"left out: {state.parent}: {one_line(error)}")
            continue
        if header.grid_id == grid_id:
            found.append((lost, (header, partial(_read, folder / STATE))))
    return [one for _, one in sorted(found, key=itemgetter(0))]


def _read(state: Path, length: int, offset: int) -> bytes:
    """As a backup is read: behind a header's page."""
    with state.open("rb") as file:
        file.seek(offset - HEADER_BYTES)
        return file.read(length)


def newest(versions: Iterable[Version], stores: list[Store]) -> Found | None:
    """The newest whole backup of those that the grid kept in itself."""
    best: Found | None = None
    for version in versions:
        if not version.whole:
            continue
        try:
            read = _reading(version, stores)
            header = verify(read, f"backup {version.content_id.hex()}")
        except GridError as error:
            note(f"left out: {error}")
            continue
        if best is None or history(header) > history(best[0]):
            best = header, read
    return best


def _reading(version: Version, stores: list[Store]) -> Callable[[int, int], bytes]:
    """Reads a whole version, from replicas that were checked.

    :raises GridError: where a chunk has no good replica.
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
    trouble: GridError = NoSuchChunk("it is on no chunk server", chunk.id.hex())
    for store in stores:
        try:
            store.verify(chunk)
            return store
        except NoSuchChunk:
            continue
        except GridError as error:
            trouble = error
    raise trouble
