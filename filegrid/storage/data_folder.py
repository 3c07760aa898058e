"""The folder in which a node keeps its data, and what tells it from all others.

Its file ``node`` is JSON, for people to read::

    {"format": 1, "grid_id": "…", "role": "chunk", "name": "chunk-1",
     "incarnation": "32 hexadecimal digits", "boot_count": 7}

The incarnation is made with the folder, so that a node that lost its data is a new one (R2); the
boot count rises at every start, so that one whose disk came back older is found out (R3).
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
"""In every data folder, and in no other."""

BEGIN_ANEW = (
    "if the grid goes on without this node, move its data folder aside and start it again: it joins"
    " as a new one (if not, keep the folder, which may be the only copy: see docs/backup.md)"
)
"""Advice where a head or health node has lost what it said or held: as a rule the others have it
(R3)."""

_FORMAT_VERSION = NODE.newest
_INCARNATION_BYTES = 16


class _Record(TypedDict):
    """What the file ``node`` holds."""

    format: int
    grid_id: str
    role: str
    name: str
    incarnation: str
    boot_count: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DataFolder:
    """A data folder that this process has opened, alone."""

    path: str
    grid_id: str
    role: Role
    name: str
    incarnation: bytes
    """16 random bytes, made with the folder."""
    boot_count: int
    """How often it was opened, this time included."""
    unwritten: GridError | None
    """Why this time could not be stored; the next one has the same number then."""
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
        """Open a node's data folder and count the start, durably. Blocks.

        :param create: make it where it is missing. Without that a missing or empty folder is
            taken for a disk that is not mounted, never for a node that lost its data (R20).
        :param rng: where the incarnation of a new folder comes from.
        :param must_write: refuse a folder that can only be read. Whoever votes has to (R2, R5); a
            chunk server has replicas that others may need.
        :raises WrongGrid: where it belongs to another grid.
        :raises InvalidRequest: where it belongs to another node.
        :raises DuplicateName: where another process has it open.
        :raises UnsupportedVersion: where a newer release made it (R24).
        :raises IntegrityError: where the file ``node`` cannot be understood.
        :raises DiskFailed: where it is missing, or cannot be read or written.
        :raises NoSpace: where the disk is full.
        """
        with grid_errors(path):
            if create:
                disk.make_folders(path)
            elif not disk.exists(f"{path}/{NODE_FILE}"):
                raise DiskFailed(
                    "there is no data folder here",
                    path,
                    advice="mount its disk; where the node is new, start it once with --create",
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
                unwritten = _store(disk, path, record)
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
        """The path of something in it."""
        return f"{self.path}/{relative}"

    def close(self) -> None:
        """Let another process open it."""
        self._lock.close()


def _take_lock(disk: Disk, path: str) -> Lock:
    try:
        return disk.lock(f"{path}/lock")
    except BlockingIOError:
        raise DuplicateName(
            "another process has this data folder open", path, advice="stop that one first"
        ) from None


def _store(disk: Disk, path: str, record: _Record) -> GridError | None:
    """Returns why the disk does not take it."""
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
                f"the data folder has format {version}, and this release reads up to "
                f"{_FORMAT_VERSION}",
                path,
                advice="start the release that made it",
            )
        if len(bytes.fromhex(found["incarnation"])) != _INCARNATION_BYTES:
            raise ValueError("an incarnation of another length")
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
            "the file cannot be understood",
            f"{path}/{NODE_FILE}",
            advice=f"put a copy of it back; or {BEGIN_ANEW}",
        ) from error


def _check_owner(record: _Record, path: str, identity: Identity) -> None:
    if record["grid_id"] != identity.grid_id:
        raise WrongGrid(
            f"a data folder of grid {record['grid_id']}, and this node is of {identity.grid_id}",
            path,
            advice="give the node a folder of its own",
        )
    if (record["role"], record["name"]) != (identity.role.value, identity.name):
        raise InvalidRequest(
            f"the data folder of {record['role']} {record['name']}, and this is {identity}",
            path,
            advice="give each node a folder of its own",
        )
