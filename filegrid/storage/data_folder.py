"""A node's data folder, and the file that identifies it.

The file ``node`` is human-readable JSON::

    {"format": 1, "grid_id": "…", "role": "chunk", "name": "chunk-1",
     "incarnation": "32 hexadecimal digits", "boot_count": 7}

The incarnation is generated with the folder, so a node that loses its data becomes a new node (R2).
The boot count increases at every start, which exposes a disk that was rolled back (R3).
"""

from __future__ import annotations

import json
import random
from dataclasses import dataclass
from typing import TypedDict

from filegrid.errors import (
    DiskFailed,
    DuplicateName,
    GridError,
    IntegrityError,
    InvalidRequest,
    NoSpace,
    UnsupportedVersion,
    WrongGrid,
)
from filegrid.formats import NODE
from filegrid.model import Identity, Role
from filegrid.runtime import Disk, Lock
from filegrid.storage.disk import grid_errors, read_file, replace_file

NODE_FILE = "node"
"""The name of the file that marks a folder as a data folder."""

REJOIN_ADVICE = (
    "if the grid works without this node, move its data folder aside and restart it to join as "
    "a new node (otherwise keep the folder, which may be the only copy, and see docs/backup.md)"
)
"""The advice for a head or health node that has lost its vote or data. Usually, the other nodes
still have the data (R3).
"""

_FORMAT_VERSION = NODE.newest
_INCARNATION_BYTES = 16


class _Record(TypedDict):
    """The contents of the file ``node``."""

    format: int
    grid_id: str
    role: str
    name: str
    incarnation: str
    boot_count: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DataFolder:
    """A data folder that this process has opened and locked."""

    path: str
    grid_id: str
    role: Role
    name: str
    incarnation: bytes
    """16 random bytes, generated when the folder is created."""
    boot_count: int
    """The number of times the folder has been opened, including this one."""
    unwritten: GridError | None
    """The error, if the boot count could not be stored. The next start then reuses the number."""
    _lock: Lock

    @classmethod
    def open(
        cls,
        disk: Disk,
        path: str,
        *,
        identity: Identity,
        create: bool,
        rng: random.Random,
        must_write: bool = True,
    ) -> DataFolder:
        """Open and lock a node's data folder, and durably increment its boot count. This blocks.

        :param create: create the folder if it is missing. Otherwise, a missing or empty folder is
            treated as an unmounted disk, never as lost data (R20).
        :param rng: the source of a new folder's incarnation.
        :param must_write: reject a read-only folder. Voters must do so (R2, R5), whereas a chunk
            server has replicas that others may need.
        :raises WrongGrid: if the folder belongs to another grid.
        :raises InvalidRequest: if it belongs to another node.
        :raises DuplicateName: if another process has it open.
        :raises UnsupportedVersion: if a newer release created it (R24).
        :raises IntegrityError: if the file ``node`` cannot be parsed.
        :raises DiskFailed: if the folder is missing, unreadable or unwritable.
        :raises NoSpace: if the disk is full.
        """
        with grid_errors(path):
            if create:
                disk.make_folders(path)
            elif not disk.exists(f"{path}/{NODE_FILE}"):
                raise DiskFailed(
                    "no data folder found",
                    path,
                    advice="mount its disk or, if the node is new, start it once with --create",
                )
            lock = _take_lock(disk, path)
            try:
                found = _read(disk, path)
                record = found or _Record(
                    format=_FORMAT_VERSION,
                    grid_id=identity.grid_id,
                    role=identity.role.value,
                    name=identity.name,
                    incarnation=rng.randbytes(_INCARNATION_BYTES).hex(),
                    boot_count=0,
                )
                _check_owner(record, path, identity)
                record["boot_count"] += 1
                unwritten = _write_node_file(disk, path, record)
                if unwritten is not None and (must_write or found is None):
                    raise unwritten
            except BaseException:
                lock.close()
                raise
        return cls(
            path=path,
            grid_id=identity.grid_id,
            role=identity.role,
            name=identity.name,
            incarnation=bytes.fromhex(record["incarnation"]),
            boot_count=record["boot_count"],
            unwritten=unwritten,
            _lock=lock,
        )

    def within(self, relative: str) -> str:
        """Return the path of a file in the data folder."""
        return f"{self.path}/{relative}"

    def close(self) -> None:
        """Release the lock, so that another process can open the folder."""
        self._lock.close()


def _take_lock(disk: Disk, path: str) -> Lock:
    try:
        return disk.lock(f"{path}/lock")
    except BlockingIOError:
        raise DuplicateName(
            "another process has this data folder open", path, advice="stop that process first"
        ) from None


def _write_node_file(disk: Disk, path: str, record: _Record) -> GridError | None:
    """Write the file ``node``. Return the error if the disk is full or has failed."""
    content = json.dumps(record, indent=2) + "\n"
    try:
        with grid_errors(path):
            replace_file(disk, f"{path}/{NODE_FILE}", content.encode())
    except (DiskFailed, NoSpace) as error:
        return error
    return None


def _read(disk: Disk, path: str) -> _Record | None:
    try:
        content = read_file(disk, f"{path}/{NODE_FILE}")
    except FileNotFoundError:
        return None
    try:
        found = json.loads(content)
        version = int(found["format"])
        if version > _FORMAT_VERSION:
            raise UnsupportedVersion(
                f"the data folder has format {version}, but this release reads only up to "
                f"{_FORMAT_VERSION}",
                path,
                advice="run the release that created it",
            )
        if len(bytes.fromhex(found["incarnation"])) != _INCARNATION_BYTES:
            raise ValueError("the incarnation has the wrong length")
        return _Record(
            format=version,
            grid_id=str(found["grid_id"]),
            role=str(found["role"]),
            name=str(found["name"]),
            incarnation=str(found["incarnation"]),
            boot_count=int(found["boot_count"]),
        )
    except (ValueError, KeyError, TypeError) as error:
        raise IntegrityError(
            "the node identity file cannot be parsed",
            f"{path}/{NODE_FILE}",
            advice=f"restore it from a copy or, {REJOIN_ADVICE}",
        ) from error


def _check_owner(record: _Record, path: str, identity: Identity) -> None:
    if record["grid_id"] != identity.grid_id:
        raise WrongGrid(
            f"the data folder belongs to grid {record['grid_id']}, but this node belongs to grid "
            f"{identity.grid_id}",
            path,
            advice="give the node its own data folder",
        )
    if (record["role"], record["name"]) != (identity.role.value, identity.name):
        raise InvalidRequest(
            f"the data folder belongs to {record['role']} {record['name']}, but this node is "
            f"{identity}",
            path,
            advice="give each node its own data folder",
        )
